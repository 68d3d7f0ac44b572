//! Plans and carries out the releases of projects, in the controllers (ADR 104).
//!
//! `observe` reads the cluster, `plan` is a pure function of what was read, and `execute` makes the changes. Every read and
//! write is an API call of the release's caller, so a release can do nothing that its caller could not.
#![forbid(unsafe_code)]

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
mod secret;
mod service;
mod stacks;
mod volume;

use berth_client::{Failure, Session};

pub use self::desired::Desired;
pub use self::journal::{Committed, Entry, Journal, Progress, Run, Transaction, Wait};
pub use self::plan::Plan;

/// Completes content that names only changes with what they apply to. Call this before a release is stored.
pub async fn complete(session: &Session, desired: &mut Desired) -> Result<(), Failure> {
    if let Some(part) = &mut desired.content.express {
        part.previous = express::read(session, &part.name).await?;
    }
    Ok(())
}

/// Compares a desired state with the cluster. `is_resumed` says that the release has made changes already.
pub async fn plan(session: &Session, desired: &Desired, is_resumed: bool) -> Result<Plan, Failure> {
    if let Some(part) = &desired.content.express {
        Box::pin(express::plan(session, part, &desired.options)).await
    } else if let Some(part) = &desired.content.stacks {
        Box::pin(stacks::plan(session, part, &desired.options)).await
    } else {
        plan::of(desired, &Box::pin(observe::read(session, desired, is_resumed)).await?)
    }
}

/// Makes the changes of a plan. After an interruption, call this again with a new plan.
pub async fn execute(run: &Run<'_>, desired: &Desired, plan: Plan) -> Result<(), Failure> {
    if let Some(part) = &desired.content.express {
        Box::pin(express::run(run, part)).await
    } else if let Some(part) = &desired.content.stacks {
        Box::pin(stacks::run(run, part, &desired.options)).await
    } else {
        Box::pin(execute::run(run, desired, plan)).await
    }
}
