//! IPv6 for tasks in dual-stack subnets, over the links of the IPv4 task network. See docs/design/task-network.md.
//!
//! A host is set up only while it runs such a task or must reach one. The firewall rules are written first and removed
//! last, and a failure here affects no task that has only IPv4.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;

use berth_proto::agent::v1 as wire;
use berth_types::ec2::ipv6::{HOSTS, address, embedded, host_address};
use berth_types::ec2::network::Block;
use berth_types::ec2::security_group::Ipv6Block;
use berth_types::servicediscovery::connect_network;

use super::filter::TABLE;
use super::fleet::Fleet;
use super::kernel::Kernel;
use super::link::TaskLink;
use super::plan::{self, Desired, Observed};
use super::{Failure, Member, Network, State};

pub(super) mod routes;
pub(super) mod sysctl;

/// The address at which tasks reach the load balancers of their own host's proxy.
pub(super) const PROXY: Ipv6Addr = address(HOSTS, connect_network::PROXY);

/// The IPv6 parts of the region's VPC configuration.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Layout {
    /// The dual-stack subnets, by id.
    pub(super) subnets: BTreeMap<String, Subnet>,
    /// The addresses of tasks, each with its host's block unless that contains the task's IPv4 address.
    pub(super) tasks: BTreeMap<Ipv6Addr, Option<Block>>,
    /// The listeners of dual-stack load balancers, each with its parsed address.
    pub(super) listeners: Vec<(Ipv6Addr, wire::VpcListener)>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Subnet {
    pub(super) vpc_id: String,
    pub(super) cidr: Ipv6Block,
    pub(super) has_default_route: bool,
    pub(super) has_balancer: bool,
}

// === impl Layout ===

impl Layout {
    /// Parses the configuration. Invalid entries are skipped, which can only block traffic.
    pub(super) fn from_message(message: &wire::FleetNetwork) -> Self {
        let subnet = |it: &wire::VpcSubnet| {
            let subnet = Subnet {
                cidr: it.ipv6_cidr.parse().ok()?,
                vpc_id: it.vpc_id.clone(),
                has_default_route: it.has_ipv6_default_route,
                has_balancer: it.has_balancer,
            };
            Some((it.subnet_id.clone(), subnet))
        };
        let task = |it: &wire::VpcTask| Some((it.ipv6_address.parse().ok()?, it.via_block.parse().ok()));
        let listeners = message.vpcs.iter().flat_map(|layout| &layout.ipv6_listeners);
        Self {
            listeners: listeners.filter_map(|it| Some((it.address.parse().ok()?, it.clone()))).collect(),
            subnets: message.vpcs.iter().flat_map(|layout| &layout.subnets).filter_map(subnet).collect(),
            tasks: message.vpc_tasks.iter().filter_map(task).collect(),
        }
    }
}

// === impl Member ===

impl Member {
    pub(super) fn link(&self, task_id: &str, pid: u32) -> TaskLink {
        TaskLink { ipv6: self.ipv6(), ..TaskLink::new(task_id, self.address, pid) }
    }

    fn ipv6(&self) -> Option<Ipv6Addr> {
        Some(address(self.interface.as_ref()?.ipv6_cidr.parse().ok()?, self.address))
    }
}

// === impl Network ===

impl Network {
    /// Returns whether IPv6 was enabled on this host when the agent started.
    pub(crate) fn has_ipv6(&self) -> bool {
        self.has_ipv6
    }

    /// Computes [`Desired::ipv6`].
    pub(super) fn ipv6_routes(
        &self,
        state: &State,
        fleet: Option<&Fleet>,
    ) -> Option<BTreeMap<Block, BTreeSet<Ipv6Addr>>> {
        let own: BTreeSet<Ipv6Addr> = state.members.values().filter_map(Member::ipv6).collect();
        let fleet =
            fleet.filter(|fleet| !own.is_empty() || (self.has_ipv6 && !fleet.vpcs.ipv6.tasks.is_empty()))?;
        let mut routes: BTreeMap<Block, BTreeSet<Ipv6Addr>> =
            fleet.peers.iter().map(|peer| (peer.block, BTreeSet::from([host_address(peer.block)]))).collect();
        for (task, via) in fleet.vpcs.ipv6.tasks.iter().filter(|(task, _)| !own.contains(*task)) {
            let Some(inside) = via.map(Block::first).or_else(|| embedded(*task)) else { continue };
            let nearest = routes.range_mut(..=Block::containing(inside, 32)).next_back();
            if let Some((_, addresses)) = nearest.filter(|(block, _)| block.contains(inside)) {
                addresses.insert(*task);
            }
        }
        Some(routes)
    }
}

// === impl Kernel ===

impl Kernel {
    /// Sets up or removes IPv6, once the links exist. `script` has the firewall rules, if this host needs IPv6.
    pub(super) async fn apply_ipv6(
        &mut self,
        desired: &Desired,
        observed: &Observed,
        script: Option<String>,
    ) -> Vec<Failure> {
        // Until a controller has sent the configuration, that of the previous process stays.
        let Some(block) = desired.block else { return Vec::new() };
        // An older agent left IPv6 enabled on these links, and a write to `all/disable_ipv6` enables it again.
        let without = desired.tasks.iter().filter(|task| task.ipv6.is_none());
        let mut failures: Vec<Failure> = without
            .filter_map(|task| sysctl::disable(&task.name).err().map(|error| failure(&task.name, &error)))
            .collect();
        let outcome = match script {
            Some(script) => Box::pin(self.set_up_ipv6(desired, observed, block, script)).await,
            None => Box::pin(self.remove_ipv6()).await.map(|()| Vec::new()),
        };
        failures.extend(outcome.unwrap_or_else(|error| {
            let tasks = desired.tasks.iter().filter(|task| task.ipv6.is_some());
            let mut links: Vec<&str> = tasks.map(|task| task.name.as_str()).collect();
            if links.is_empty() {
                links.push(routes::LOOPBACK);
            }
            links.into_iter().map(|link| failure(link, &error)).collect()
        }));
        failures
    }

    pub(super) async fn remove_ipv6(&mut self) -> Result<(), String> {
        // A firewall reload may have deleted the table while no agent ran.
        if !self.firewall.has_ipv6().await && !sysctl::forwards_for_tasks() {
            return Ok(());
        }
        sysctl::stop_forwarding()?;
        sysctl::disable_task_links()?;
        routes::remove(&self.handle).await?;
        self.firewall.remove_ipv6().await
    }

    async fn set_up_ipv6(
        &mut self,
        desired: &Desired,
        observed: &Observed,
        block: Block,
        mut script: String,
    ) -> Result<Vec<Failure>, String> {
        if !sysctl::forwards_for_others()? {
            // The host must not become a router between its other networks. With `br_netfilter`, frames that a bridge
            // only switches pass this chain too.
            for rule in ["meta iifkind \"bridge\" meta oifkind \"bridge\" accept", "drop"] {
                script += &format!("add rule ip6 {TABLE} transit {rule}\n");
            }
        }
        self.firewall.apply_ipv6(script).await?;
        if !sysctl::is_enabled() {
            return Err(
                "disabled on this host; enable it, or restart the agent and replace its dual-stack tasks"
                    .to_owned(),
            );
        }
        if desired.tasks.iter().any(|task| task.ipv6.is_some()) {
            sysctl::start_forwarding()?;
        }
        routes::apply(&self.handle, host_address(block), desired, plan::outward(desired, observed)).await
    }
}

fn failure(link: &str, error: &str) -> Failure {
    Failure { link: Some(link.to_owned()), text: format!("IPv6 on {link}: {error}") }
}
