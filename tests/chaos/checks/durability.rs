//! Checks that every acknowledged parameter and every acknowledged shop order still exists.
//!
//! A request that fails is retried. A response that lacks an acknowledged write is an immediate violation.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use berth_proto::ssm::v1 as ssm;
use berth_tests::harness::http;
use tokio::time::timeout;

use crate::clients::{Clients, durable_name};
use crate::cluster::{Cluster, host_name};
use crate::schedule::HOSTS;
use crate::violation::Check;

const TIMEOUT: Duration = Duration::from_secs(20);
/// The number of names per request. Source: the limit of GetParameters and DeleteParameters.
const BATCH: usize = 10;
/// The number of newest parameters that a check reads from every controller. Each check reads the full set from only
/// one controller, chosen in rotation.
const NEWEST: usize = 200;
/// The number of parameters that are retained. Older ones are deleted after a check, so that a long run stays below the
/// quota.
const RETAINED: usize = 3_000;

pub(crate) async fn check_writes(
    cluster: &mut Cluster,
    clients: &Clients,
    round: u64,
    deadline: Duration,
) -> Result<()> {
    let all: Vec<u64> = clients.records().durable.iter().copied().collect();
    for host in 0..HOSTS {
        let first = if round as usize % HOSTS == host { 0 } else { all.len().saturating_sub(NEWEST) };
        let lost = cluster
            .require(Check::Recovery, deadline, async |_| missing(clients, host, &all[first..]).await)
            .await?;
        if !lost.is_empty() {
            let details = format!("{} lacks the acknowledged parameters {lost:?}", host_name(host));
            return Err(Check::Writes.violated(details).into());
        }
    }
    for batch in all[..all.len().saturating_sub(RETAINED)].chunks(BATCH) {
        clients.records().durable.retain(|value| !batch.contains(value));
        let request =
            ssm::DeleteParametersRequest { names: batch.iter().copied().map(durable_name).collect() };
        let _ = timeout(TIMEOUT, clients.controllers[0].clone().delete_parameters(request)).await;
    }
    Ok(())
}

/// Checks that every acknowledged order is in the shop's database, and waits until the worker has shipped the orders.
pub(crate) async fn check_rows(cluster: &mut Cluster, clients: &Clients, deadline: Duration) -> Result<()> {
    let acknowledged = check_stored_rows(cluster, clients, deadline).await?;
    let is_shipped = async |cluster: &Cluster| {
        let waiting = &acknowledged - &ids(cluster, "/shipped").await?;
        anyhow::ensure!(waiting.is_empty(), "the worker has not shipped {waiting:?}");
        Ok(())
    };
    cluster.require(Check::Recovery, deadline, is_shipped).await
}

/// Checks that every acknowledged order is in the shop's database, and returns them.
pub(crate) async fn check_stored_rows(
    cluster: &mut Cluster,
    clients: &Clients,
    deadline: Duration,
) -> Result<BTreeSet<u64>> {
    let acknowledged = clients.records().orders.clone();
    let stored =
        cluster.require(Check::Recovery, deadline, async |cluster| ids(cluster, "/orders").await).await?;
    let lost = &acknowledged - &stored;
    if !lost.is_empty() {
        return Err(Check::Rows
            .violated(format!("the database lacks the acknowledged orders {lost:?}"))
            .into());
    }
    Ok(acknowledged)
}

async fn missing(clients: &Clients, host: usize, values: &[u64]) -> Result<Vec<u64>> {
    let (mut client, mut lost) = (clients.controllers[host].clone(), Vec::new());
    for batch in values.chunks(BATCH) {
        let names = batch.iter().copied().map(durable_name).collect();
        let request = ssm::GetParametersRequest { names, with_decryption: None };
        let found = timeout(TIMEOUT, client.get_parameters(request)).await??.into_inner().parameters;
        let is_stored = |value: u64| {
            found.iter().any(|it| {
                it.name() == durable_name(value) && it.value() == value.to_string() && it.version() == 1
            })
        };
        lost.extend(batch.iter().filter(|value| !is_stored(**value)));
    }
    Ok(lost)
}

async fn ids(cluster: &Cluster, path: &str) -> Result<BTreeSet<u64>> {
    Ok(serde_json::from_str(&http::request(TIMEOUT, cluster.shop(), "GET", path).await?)?)
}
