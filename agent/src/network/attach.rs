//! Attaches tasks to the task network and detaches them.

use std::net::Ipv4Addr;
use std::time::Duration;

use berth_types::ec2::network::Block;
use tokio::time::Instant;

use super::firewall::Recheck;
use super::fleet::Fleet;
use super::{Network, docker_resolver, link};
use crate::limits::ADDRESS_TIMEOUT;
use crate::manifest::DesiredTask;

/// Interval between attempts to find a free address.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long a task waits for a host port, which the proxy may be about to close.
const HOST_PORT_TIMEOUT: Duration = Duration::from_secs(5);
/// ECS's error message for a network interface that was not provisioned in time.
const TIMEOUT: &str = "Timeout waiting for network interface provisioning to complete.";

/// A task that is attached to the task network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attached {
    pub address: Ipv4Addr,
    /// The runtime id of the pause container whose network namespace the task's containers share.
    pub pause: String,
}

/// Why a task could not be attached to the task network.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AttachError {
    /// The kernel would not set up the interface, which counts against the host's health.
    #[error("cannot set up the task's network interface: {0}")]
    Setup(String),
    #[error("{0}")]
    Other(String),
}

// === impl Network ===

impl Network {
    /// Gives a task its IP address and network namespace. Idempotent.
    pub(crate) async fn attach(&self, task: &DesiredTask) -> Result<Attached, AttachError> {
        let address = self.reserve(task).await.map_err(AttachError::Other)?;
        self.claim_host_ports(task).await.map_err(AttachError::Other)?;
        if let Some(member) = self.state.lock().members.get_mut(&task.id) {
            // A pause container that starts again has a new, empty namespace.
            member.is_attached &= !self.pauses.has_ended(&task.id);
        }
        let is_attached = || self.state.lock().members.get(&task.id).is_some_and(|member| member.is_attached);
        // The firewall rules need no namespace, so they are written while the pause container starts.
        let write_rules = async {
            if !is_attached() {
                // What fails here is repeated and reported below.
                let _ = self.bring_up_to_date(Recheck::Always).await;
            }
        };
        let (holder, ()) =
            tokio::join!(Box::pin(self.pauses.ensure_running(task, Some(address))), Box::pin(write_rules));
        let holder = holder.map_err(AttachError::Other)?;
        if !is_attached() {
            let Some(pid) = holder.pid else {
                return Err(AttachError::Other("its network namespace is not on this host".to_owned()));
            };
            let set_up = self.reconcile_for(&link::name(&task.id)).await;
            set_up.map_err(AttachError::Setup)?;
            // Only a task that has names to resolve gets the redirect. A failure is not fatal, because most tasks work
            // without it.
            if !task.search_domain.is_empty()
                && let Err(error) = docker_resolver::redirect(pid).await
            {
                tracing::warn!(task = task.id, error, "nothing will answer at 127.0.0.11 in a task");
            }
            if let Some(member) = self.state.lock().members.get_mut(&task.id) {
                member.is_attached = true;
            }
        }
        Ok(Attached { address, pause: holder.runtime_id })
    }

    /// Returns `links` and the future links of tasks whose pause containers are starting, ordered by name.
    pub(super) fn with_starting(
        &self,
        links: &[link::TaskLink],
        state: &super::State,
    ) -> Vec<link::TaskLink> {
        let starting = state.members.iter().filter(|(id, it)| !it.is_attached && !self.pauses.has_ended(id));
        let mut all = links.to_vec();
        all.extend(starting.map(|(id, member)| member.link(id, 0)));
        all.sort_by(|one, other| one.name.cmp(&other.name));
        all.dedup_by(|one, other| one.name == other.name);
        all
    }

    /// Releases the address of a task whose network namespace has been removed.
    pub(crate) fn detach(&self, task_id: &str) {
        let mut state = self.state.lock();
        state.host_ports.release(task_id);
        let Some(member) = state.members.remove(task_id) else { return };
        state.pool.release(member.address, Instant::now());
        state.announce();
        drop(state);
        self.wanted.notify_one();
    }

    async fn claim_host_ports(&self, task: &DesiredTask) -> Result<(), String> {
        let deadline = Instant::now() + HOST_PORT_TIMEOUT;
        loop {
            let claimed = self.state.lock().host_ports.claim(task);
            if claimed.is_ok() || Instant::now() >= deadline {
                return claimed;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Allocates an address for the task, waiting up to a timeout for one to become available.
    async fn reserve(&self, task: &DesiredTask) -> Result<Ipv4Addr, String> {
        let take = async {
            let block = self.own_block(task).await;
            loop {
                let taken = self.state.lock().assign_address(task, block);
                if let Some(taken) = taken {
                    return taken;
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        let taken = tokio::time::timeout(ADDRESS_TIMEOUT, take).await;
        taken.map_err(|_| TIMEOUT.to_owned())
    }

    /// Returns this instance's address block. Waits until a controller has sent both the block and the task's subnet.
    async fn own_block(&self, task: &DesiredTask) -> Block {
        let created = task.interface.as_ref().filter(|interface| !interface.subnet_cidr.is_empty());
        let is_ready =
            |fleet: &&Fleet| created.is_none_or(|it| fleet.vpcs.subnets.contains_key(&it.subnet_id));
        let mut fleet = self.fleet.subscribe();
        loop {
            if let Some(block) =
                fleet.borrow_and_update().as_deref().filter(is_ready).and_then(|fleet| fleet.block)
            {
                return block;
            }
            if fleet.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Reconciles the kernel's state, and returns only the failures that affect this link or the firewall rules.
    async fn reconcile_for(&self, link: &str) -> Result<(), String> {
        let failures = self.bring_up_to_date(Recheck::IfChanged).await?;
        let ours: Vec<String> = failures
            .into_iter()
            .filter(|failure| failure.link.as_deref().is_none_or(|of| of == link))
            .map(|failure| failure.text)
            .collect();
        if ours.is_empty() { Ok(()) } else { Err(ours.join("; ")) }
    }
}
