//! Runtime Monitoring must cover every host, and find nothing: no fault makes a container misbehave.

use std::time::Duration;

use anyhow::{Result, ensure};
use berth_tests::harness::command::output;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::schedule::HOSTS;
use crate::violation::Check;

pub(crate) async fn check(cluster: &mut Cluster, deadline: Duration) -> Result<()> {
    let read = async |cluster: &Cluster| {
        let status = cluster.berth()?.args(["monitor", "status", "-o", "json"]).output()?;
        let status: Value = serde_json::from_slice(&status.stdout)?;
        let resources = status["coverage"].as_array().into_iter().flatten();
        let hosts = resources.filter(|it| it["resourceDetails"]["resourceType"] == "EC2").count();
        ensure!(status["healthy"] == true && hosts == HOSTS, "not all sensors are healthy: {status}");
        let describe = |id: &str| output(cluster.berth()?.args(["finding", "describe", id]));
        finding_ids(cluster)?.lines().map(describe).collect::<Result<Vec<_>>>()
    };
    let findings = cluster.require(Check::Monitoring, deadline, read).await?;
    if findings.is_empty() { Ok(()) } else { Err(Check::Monitoring.violated(findings.join("\n")).into()) }
}

/// Returns the ids of the findings that are not archived, one on each line.
pub(crate) fn finding_ids(cluster: &Cluster) -> Result<String> {
    output(cluster.berth()?.args(["finding", "list", "-o", "name"]))
}
