//! A task on its way into the network, and out of it.

use std::net::Ipv4Addr;
use std::time::Duration;

use berth_model::ec2::network::Block;
use tokio::time::Instant;

use super::fleet::Fleet;
use super::{Network, link};
use crate::limits::ADDRESS_PATIENCE;
use crate::manifest::DesiredTask;

/// Between two looks for an address that is free.
const LOOK_PERIOD: Duration = Duration::from_millis(500);
/// What ECS says of an interface that did not come in time.
const TIMEOUT: &str = "Timeout waiting for network interface provisioning to complete.";

/// A task that is in the network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attached {
    /// Its address.
    pub address: Ipv4Addr,
    /// The container whose network its containers share.
    pub pause: String,
}

// === impl Network ===

impl Network {
    /// Gives a task its address and its namespace; the same again when it has them.
    pub(crate) async fn attach(&self, task: &DesiredTask) -> Result<Attached, String> {
        let address = self.reserve(task).await?;
        let holder = self.pauses.hold(task, Some(address)).await?;
        if !self.state.lock().members.get(&task.id).is_some_and(|member| member.is_attached) {
            holder.pid.ok_or("its network namespace is not on this host")?;
            self.reconcile_for(&link::name(&task.id)).await?;
            if let Some(member) = self.state.lock().members.get_mut(&task.id) {
                member.is_attached = true;
            }
        }
        Ok(Attached { address, pause: holder.runtime_id })
    }

    /// Gives back the address of a task whose namespace was taken away.
    pub(crate) fn leave(&self, task_id: &str) {
        let mut state = self.state.lock();
        let Some(member) = state.members.remove(task_id) else { return };
        state.pool.give_back(member.address, Instant::now());
        state.announce();
        drop(state);
        self.wanted.notify_one();
    }

    /// An address for the task.
    async fn reserve(&self, task: &DesiredTask) -> Result<Ipv4Addr, String> {
        let take = async {
            let block = self.own_block(task).await;
            loop {
                let taken = self.state.lock().enter(task, block);
                if let Some(taken) = taken {
                    return taken;
                }
                tokio::time::sleep(LOOK_PERIOD).await;
            }
        };
        let taken = tokio::time::timeout(ADDRESS_PATIENCE, take).await;
        taken.map_err(|_| TIMEOUT.to_owned())
    }

    /// The block of this instance, as soon as a controller has told it and the task's subnet.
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

    /// Brings the kernel up to date; only what concerns this link, or the rules, is in the way.
    async fn reconcile_for(&self, link: &str) -> Result<(), String> {
        let failures = self.bring_up_to_date().await?;
        let ours: Vec<String> = failures
            .into_iter()
            .filter(|failure| failure.link.as_deref().is_none_or(|of| of == link))
            .map(|failure| failure.text)
            .collect();
        if ours.is_empty() { Ok(()) } else { Err(ours.join("; ")) }
    }
}
