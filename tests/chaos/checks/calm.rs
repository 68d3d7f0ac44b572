//! No false calm: while orders keep failing because of a host, its disk or the network, `berth status` names the cause.

use std::time::Duration;

use anyhow::Result;
use tokio::time::Instant;

use crate::clients::Clients;
use crate::cluster::{Cluster, host_name};
use crate::faults::ActiveFault;
use crate::progress::print_line;
use crate::schedule::{Cut, Kind, Part};
use crate::violation::Check;

/// Orders keep failing if some fail in each of this many periods in a row.
const PERIODS: u32 = 4;
const PERIOD: Duration = Duration::from_secs(9);

/// Lets the faults last for `hold`.
pub(crate) async fn watch(
    cluster: &mut Cluster,
    clients: &Clients,
    faults: &[ActiveFault],
    hold: Duration,
) -> Result<()> {
    let (end, mut failing_periods) = (Instant::now() + hold, 0);
    let failed = || clients.records().counts.failed_orders;
    let failed_at_first = failed();
    while Instant::now() + PERIOD <= end {
        let before = failed();
        cluster.hold(PERIOD).await?;
        failing_periods = if failed() > before { failing_periods + 1 } else { 0 };
        if failing_periods >= PERIODS && (faults.is_empty() || faults.iter().any(|it| is_of_host(it.kind))) {
            check_status(cluster, faults, true)?;
        }
    }
    // These faults need a person even if every order succeeds.
    if faults.iter().any(|it| matches!(it.kind, Kind::HalfAlive(part) if part != Part::PublicPort)) {
        check_status(cluster, faults, false)?;
    }
    print_line(&format!("  {} orders failed", failed() - failed_at_first));
    cluster.hold(end.saturating_duration_since(Instant::now())).await
}

/// Under other faults, orders may fail only because of the round's change, or because of the application.
fn is_of_host(kind: Kind) -> bool {
    match kind {
        Kind::Partition(cut) => !matches!(cut, Cut::InboundRpc | Cut::OutboundRpc),
        _ => matches!(kind, Kind::PowerCut | Kind::PowerCutOfOthers | Kind::HalfAlive(_)),
    }
}

fn check_status(cluster: &Cluster, faults: &[ActiveFault], orders_fail: bool) -> Result<()> {
    let status = cluster.berth()?.args(["status", "--output", "wide"]).output()?;
    let text = String::from_utf8_lossy(&status.stdout);
    let is_named = |fault: &ActiveFault| {
        let cause = match fault.kind {
            Kind::HalfAlive(Part::Path | Part::TaskNetwork) => "task network",
            Kind::HalfAlive(Part::LargePackets) => "bytes are lost",
            Kind::HalfAlive(Part::PublicPort) => "public port",
            Kind::HalfAlive(Part::HungDisk) => "hangs",
            Kind::HalfAlive(Part::ReadOnlyDisk) => "read-only",
            Kind::HalfAlive(Part::NewAddress) => "address",
            Kind::HalfAlive(Part::Copy) => "copy of",
            Kind::HalfAlive(Part::Rollback) if text.contains("volume-rolled-back:") => return true,
            Kind::HalfAlive(Part::Rollback) => "rolled back",
            _ => return true,
        };
        text.lines().any(|line| line.contains(cause) && line.contains(&host_name(fault.host)))
    };
    if (orders_fail && status.status.success()) || !faults.iter().all(is_named) {
        return Err(Check::FalseCalm
            .violated(format!("the cause is missing from the status:\n{text}"))
            .into());
    }
    Ok(())
}
