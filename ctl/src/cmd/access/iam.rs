//! `berth iam`: one module for each subcommand. Users, roles and policies are managed with the AWS CLI.

use clap::Subcommand;

use crate::context::Context;
use crate::failure::{Exit, Failure};

pub(crate) mod enforce;
mod simulate;

/// Test and manage permissions
#[derive(Debug, Subcommand)]
pub(crate) enum Iam {
    /// List what the policies of roles would deny, and enforce them
    Enforce(enforce::Enforce),
    /// Show whether a key, user or role may perform actions, and which statement decides
    Simulate(simulate::Simulate),
    /// Print a least-privilege policy for what a role has called
    Suggest(super::audit::suggest::Suggest),
}

// === impl Iam ===

impl Iam {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        match self {
            Self::Enforce(enforce) => enforce.run(context).await,
            Self::Simulate(simulate) => simulate.run(context).await,
            Self::Suggest(suggest) => suggest.run(context).await,
        }
    }
}
