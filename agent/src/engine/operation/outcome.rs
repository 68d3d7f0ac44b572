//! What the engine's operations return to its loop.

use std::net::Ipv4Addr;
use std::sync::Arc;

use berth_proto::agent::v1 as wire;
use berth_proto::ecs::v1 as ecs;
use berth_types::ecs::task::step::Action;
use tokio::sync::OwnedSemaphorePermit;

use super::Failure;
use crate::ledger;
use crate::runtime::{self, ListedContainer};
use crate::task::container::Exit;

/// The result of an operation, which is returned to the engine's loop.
pub(in crate::engine) enum Outcome {
    Pulled {
        id: String,
        at: usize,
        image: runtime::Image,
    },
    Created(CreatedContainer),
    Started {
        id: String,
        at: usize,
        bindings: Vec<ecs::NetworkBinding>,
    },
    /// The task with this id now listens on all its service ports, or the engine has given up waiting for it.
    Listening(String),
    /// A look at a container has ended. There is no evidence if the container no longer runs.
    Examined {
        id: String,
        at: usize,
        evidence: Option<wire::Evidence>,
        is_well: bool,
    },
    /// The container was created and then removed, because the host ports allocated for it were already in use.
    PortsLost {
        id: String,
        at: usize,
        runtime_id: String,
    },
    Failed {
        id: String,
        at: usize,
        action: Action,
        failure: Failure,
    },
    /// A container that has exited could not be started again.
    RestartFailed {
        id: String,
        at: usize,
        reason: String,
    },
    Ended {
        runtime_id: String,
        exit: Exit,
    },
    Inspected {
        runtime_id: String,
        found: Option<runtime::Container>,
    },
    Listed(Listing),
    Resynced(Vec<(String, Option<runtime::Container>)>),
    Recorded(Vec<Arc<wire::TaskReport>>, Result<(), ledger::Error>),
    Forgotten(Result<(), ledger::Error>),
    /// The pause container and IP address of the task with this id were freed.
    Freed(String),
}

/// The result of creating a container.
pub(in crate::engine) struct CreatedContainer {
    pub(in crate::engine) id: String,
    pub(in crate::engine) index: usize,
    pub(in crate::engine) runtime_id: String,
    /// The task's IP address, in the `awsvpc` network mode.
    pub(in crate::engine) address: Option<Ipv4Addr>,
    pub(in crate::engine) permit: Option<OwnedSemaphorePermit>,
}

/// The runtime's list of containers. Also holds the ids of the containers that the engine believed to be running when
/// it requested the list.
pub(in crate::engine) struct Listing {
    pub(in crate::engine) expected_running: Vec<String>,
    pub(in crate::engine) listed: Vec<ListedContainer>,
}
