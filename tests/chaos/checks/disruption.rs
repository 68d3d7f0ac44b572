//! Checks that a host reboots only after its tasks have stopped, and that a service group keeps a member running.

use std::time::Duration;

use anyhow::{Result, ensure};
use berth_tests::harness::command::output;

use crate::changes;
use crate::cluster::{Cluster, host_name};
use crate::kernel::Container;
use crate::progress::print_line;
use crate::schedule::{Change, HOSTS};
use crate::violation::Check;

/// An override for the shop's Compose file.
pub(crate) const GROUP: &str = "services:
  db: {x-berth: {group: stores}}
  queue: {x-berth: {group: stores}, deploy: {update_config: {order: stop-first}}}";
/// The agents' reboot command creates this file. Each boot of a host has its own folder.
pub(crate) const REBOOT_MARK: &str = "/dev/shm/reboot";
const INTERVAL: Duration = Duration::from_millis(100);

/// Restarts each host whose agent asks for it, until no reboot is left. A reboot that has failed stays listed.
pub(crate) async fn finish_reboots(cluster: &mut Cluster, deadline: Duration) -> Result<()> {
    let next = async |cluster: &Cluster| {
        let asking =
            (0..HOSTS).find(|host| cluster.on_host(*host, &format!("test -e {REBOOT_MARK}")).is_ok());
        let status = output(cluster.berth()?.args(["reboot", "status"]))?;
        // The hosts share this machine's /run/reboot-required, if it has one.
        let is_open = |line: &str| line.contains("host-") && !line.contains("REQUIRED");
        ensure!(asking.is_some() || !status.lines().any(is_open), "{status}");
        Ok(asking)
    };
    while let Some(host) = cluster.require(Check::Recovery, deadline, next).await? {
        let is_left = |it: &Container| it.host == host && it.task_id().is_some() && it.name() != "pause";
        if let Some(left) = cluster.kernel.containers().into_iter().find(is_left) {
            return Err(Check::Disruption
                .violated(format!("{} reboots while {} runs", host_name(host), left.name()))
                .into());
        }
        print_line(&format!("  {} reboots", host_name(host)));
        cluster.power_off(host)?;
        cluster.power_on(host).await?;
    }
    Ok(())
}

/// Deploys both members at once. This needs a time without faults, because those stop members too.
pub(crate) async fn deploy_group(cluster: &mut Cluster, deadline: Duration) -> Result<()> {
    let old: Vec<String> = members(cluster).into_iter().map(|it| it.id).collect();
    let deploy = |name| changes::request(cluster, Change::Deploy(name), 0);
    tokio::join!(deploy("shop-db"), deploy("shop-queue"));
    for _ in 0..deadline.as_millis() / INTERVAL.as_millis() {
        match &members(cluster)[..] {
            [] => return Err(Check::Disruption.violated("both members of the group are down").into()),
            [one, other] if !old.contains(&one.id) && !old.contains(&other.id) => return Ok(()),
            _ => cluster.hold(INTERVAL).await?,
        }
    }
    Err(Check::Recovery.violated("the group is not deployed").into())
}

pub(crate) fn check_hosts(cluster: &Cluster) -> Result<()> {
    match &members(cluster)[..] {
        [one, other] if one.host == other.host => Err(Check::Disruption
            .violated(format!("both members of the group are on {}", host_name(one.host)))
            .into()),
        _ => Ok(()),
    }
}

fn members(cluster: &Cluster) -> Vec<Container> {
    cluster
        .kernel
        .containers()
        .into_iter()
        .filter(|it| ["db", "queue"].contains(&it.name().as_str()))
        .collect()
}
