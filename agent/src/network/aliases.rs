//! Tracks the security groups in which services have network aliases.

use std::time::Duration;

use berth_proto::agent::v1 as wire;
use berth_types::ec2::network::Block;
use berth_types::servicediscovery::name_update::merge_networks;

use super::virtual_ip::VirtualIps;
use super::{Member, Network, State};

/// How long a container's start waits for the controllers to list its task as a member of the networks in which it can
/// use DNS aliases. After that, the container starts anyway.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(5);

// === impl Network ===

impl Network {
    /// Applies a controller's update of the network aliases.
    pub(crate) fn follow_aliases(&self, update: &wire::Names) {
        if !update.is_whole && update.networks.is_empty() && update.gone_networks.is_empty() {
            return;
        }
        let state = self.state.lock();
        let before = self.virtual_ips(&state);
        self.aliases.send_modify(|known| merge_networks(known, update));
        if self.virtual_ips(&state) != before {
            self.wanted.notify_one();
        }
    }

    /// Waits until a task is listed as a member of the networks in which it can use DNS aliases, so that its first DNS
    /// query and its first connection succeed.
    pub(crate) async fn await_membership(&self, task_id: &str) {
        let Some(member) = self.state.lock().members.get(task_id).cloned() else { return };
        let (address, mut networks) = (member.address.to_string(), self.aliases.subscribe());
        let listed = networks
            .wait_for(|all| all.iter().all(|one| !is_in(&member, one) || one.members.contains_key(&address)));
        let _ = tokio::time::timeout(MEMBERSHIP_TIMEOUT, listed).await;
    }

    /// Sends no connections to the tasks in these blocks, if their services have others.
    pub(crate) fn avoid(&self, unreachable: Vec<Block>) {
        let mut state = self.state.lock();
        if state.unreachable != unreachable {
            state.unreachable = unreachable;
            self.wanted.notify_one();
        }
    }

    /// The virtual IP addresses that tasks of this host may use.
    pub(super) fn virtual_ips(&self, state: &State) -> VirtualIps {
        let networks = self.aliases.borrow();
        let used = networks.iter().filter(|one| state.members.values().any(|member| is_in(member, one)));
        VirtualIps::new(used.flat_map(|network| &network.services)).without(&state.unreachable)
    }
}

fn is_in(member: &Member, network: &wire::AliasNetwork) -> bool {
    member.groups.contains(&network.group_id) || member.groups.contains(&network.group_name)
}
