//! Plans and carries out the releases of projects, in the controllers (docs/design/releases.md).
//!
//! | Module | Job |
//! |---|---|
//! | `observe` | Reads what runs |
//! | `compare` | Finds what differs from the desired state. A pure function |
//! | `plan` | Puts the changes into their order, as a list of steps. A pure function, and the place to start reading |
//! | `execute` | Makes the calls of each step, and decides nothing |
//! | `rollback` | Derives the desired state of a rollback from what a release has recorded. A pure function |
//!
//! Every read and write is an API call of the release's caller, so a release can do nothing that its caller could not.
#![forbid(unsafe_code)]

mod compare;
pub mod content;
mod desired;
mod differences;
mod domain;
mod execute;
mod express;
mod forecast;
mod journal;
mod network;
mod observe;
mod placement;
mod plan;
pub mod rehearsal;
pub mod rollback;
mod secret;
mod service;
mod stacks;
mod step;
mod volume;

use berth_client::{Failure, Session};

pub use self::compare::Changes;
pub use self::desired::{Desired, Revision};
pub use self::execute::run as execute;
pub use self::journal::{Committed, Journal, Missing, Progress, Purpose, Run, Transaction, Wait};
pub use self::observe::{Facts, Records};
pub use self::plan::Plan;
pub use self::step::{Phase, Rollout, Step};

/// Completes content that names only changes with what they apply to. Call this before a release is stored.
pub async fn complete(session: &Session, desired: &mut Desired) -> Result<(), Failure> {
    if let Some(part) = &mut desired.content.express {
        part.previous = express::read(session, &part.name).await?;
    }
    Ok(())
}

/// Returns the steps that make the cluster match a desired state. After an interruption, it returns those that remain.
pub async fn plan(session: &Session, desired: &Desired, records: &Records<'_>) -> Result<Plan, Failure> {
    if let Some(part) = &desired.content.express {
        Box::pin(express::plan(session, desired, part, records)).await
    } else if let Some(part) = &desired.content.stacks {
        Box::pin(stacks::plan(session, part, &desired.options)).await
    } else {
        let observed = Box::pin(observe::read(session, desired, records)).await?;
        plan::of(desired, &observed, records.progress.as_ref())
    }
}
