//! The last step of `berth install`: runs an `awsvpc` task on each host, and sends data between the tasks.
//!
//! Each host makes the image from its own `sleep`, so no registry is needed. The host's `berth` does the transfers,
//! inside the task's network namespace.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::ecs::v1::{
    AwsVpcConfiguration, ContainerDefinition, DeleteTaskDefinitionsRequest, DeregisterTaskDefinitionRequest,
    DockerOptions, DockerPullPolicy, NetworkConfiguration, NetworkMode, RegisterTaskDefinitionRequest,
    StartTaskRequest, StopTaskRequest, Task,
};

use super::cluster::{self, START_TIMEOUT, until};
use super::host::{Host, all, each};
use super::steps::Work;
use crate::api;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::progress::Progress;

const FAMILY: &str = "berth-install-check";
/// As in `host.sh`.
const IMAGE: &str = "berth-install-check:1";
/// How many other hosts each host sends to. Up to one more host than this, every pair is tried.
const PEERS: usize = 8;
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// A host that takes part.
struct Party<'a> {
    host: &'a Host,
    behind_nat: bool,
    session: Session,
    instance: String,
}

/// A task that runs and serves.
struct Running {
    container: String,
    address: String,
}

/// `host_ids` has the ID of each host of `work`.
pub(super) async fn run(
    context: &Context,
    session: &Session,
    work: &[Work<'_>],
    host_ids: &[String],
) -> Result<(), Failure> {
    let progress = Progress::start(&context.output, "checking that tasks reach each other");
    let regions = parties(context, session, work, host_ids).await?;
    for parties in regions.values() {
        Box::pin(check(parties)).await?;
    }
    let has_pairs = regions.values().any(|parties| parties.len() > 1);
    progress.done(if has_pairs { "a task on each host reaches the others" } else { "a task runs" });
    Ok(())
}

/// Checks the hosts of one region. Each region has its own task definitions and its own task network.
async fn check(parties: &[Party<'_>]) -> Result<(), Failure> {
    let Some(Party { session, .. }) = parties.first() else { return Ok(()) };
    all(each(parties.iter().map(|party| party.host.act("making the image of the check", &["probe_image"])))
        .await)?;
    // If an attempt's outcome is unknown, the retry may leave an unused revision, which does no harm.
    let registered = until(START_TIMEOUT, || session.client.call(definition())).await?;
    let registered = registered.task_definition.unwrap_or_default();
    let arn = registered.task_definition_arn();
    let started = each(parties.iter().map(|party| party.start(arn))).await;
    let tasks: Vec<Option<String>> = started.iter().map(|task| task.as_ref().ok().cloned()).collect();
    let outcome = match all(started) {
        Ok(tasks) => Box::pin(transfer(parties, &tasks)).await,
        Err(failure) => Err(failure),
    };
    // What is left if these fail does no harm: the tasks end by themselves.
    each(parties.iter().zip(&tasks).map(|(party, task)| party.clean(task.as_deref()))).await;
    let _ =
        session.client.call(DeregisterTaskDefinitionRequest { task_definition: Some(arn.to_owned()) }).await;
    let _ =
        session.client.call(DeleteTaskDefinitionsRequest { task_definitions: vec![arn.to_owned()] }).await;
    outcome.map_err(|failure| {
        Failure::wait_failed(format!("Berth is installed, but its check failed:\n{}", failure.message)).hint(
            "`berth doctor` names the cause. The provider's firewall must pass UDP 4789 and 7412 between the hosts",
        )
    })
}

/// Returns the hosts by region, except those that are drained or have no credential of their own.
async fn parties<'a>(
    context: &Context,
    session: &Session,
    work: &[Work<'a>],
    host_ids: &[String],
) -> Result<BTreeMap<String, Vec<Party<'a>>>, Failure> {
    let joined = cluster::joined(session).await?;
    let mut parties = BTreeMap::<String, Vec<Party<'a>>>::new();
    for (one, id) in work.iter().zip(host_ids) {
        let Some(record) =
            joined.iter().find(|record| record.host_id == *id && !record.container_instance_id.is_empty())
        else {
            if one.joins {
                return Err(Failure::wait_failed(format!(
                    "{}: the agent has not registered",
                    one.host.destination()
                )));
            }
            continue;
        };
        let session = match parties.get(&record.region).and_then(|same| same.first()) {
            Some(other) => other.session.in_cluster(&record.cluster),
            None => context.connect_in(&record.region)?.for_waits().in_cluster(&record.cluster),
        };
        let instance = record.container_instance_id.clone();
        let described = api::instances(&session, std::slice::from_ref(&instance)).await?;
        if !described.container_instances.iter().any(|instance| instance.status() == "DRAINING") {
            parties.entry(record.region.clone()).or_default().push(Party {
                host: one.host,
                behind_nat: one.changes.place.behind_nat,
                session,
                instance,
            });
        }
    }
    Ok(parties)
}

fn definition() -> RegisterTaskDefinitionRequest {
    let options = DockerOptions {
        pull_policy: Some(DockerPullPolicy::Never.into()),
        // As the first process of its container, `sleep` would ignore SIGTERM.
        stop_signal: Some("SIGKILL".to_owned()),
        ..DockerOptions::default()
    };
    let container = ContainerDefinition {
        name: Some("check".to_owned()),
        image: Some(IMAGE.to_owned()),
        essential: Some(true),
        memory_reservation: Some(16),
        command: vec!["/sleep".to_owned(), "900".to_owned()],
        docker_options: Some(options),
        ..ContainerDefinition::default()
    };
    RegisterTaskDefinitionRequest {
        family: Some(FAMILY.to_owned()),
        network_mode: Some(NetworkMode::Awsvpc.into()),
        container_definitions: vec![container],
        ..RegisterTaskDefinitionRequest::default()
    }
}

async fn transfer(parties: &[Party<'_>], tasks: &[String]) -> Result<(), Failure> {
    let running = all(each(parties.iter().zip(tasks).map(|(party, task)| party.serve(task))).await)?;
    let behind_nat: Vec<bool> = parties.iter().map(|party| party.behind_nat).collect();
    let mut sends = Vec::new();
    for (from, party) in parties.iter().enumerate() {
        let name = |to: usize| format!("{}={}", parties[to].host.facts.name, running[to].address);
        let peers: Vec<String> = peers(from, &behind_nat).into_iter().map(name).collect();
        if !peers.is_empty() {
            sends.push(party.send(&running[from].container, peers));
        }
    }
    all(each(sends).await).map(drop)
}

/// Returns the hosts that `from` sends to: the next ones in a ring. Two hosts behind NAT cannot reach each other.
fn peers(from: usize, behind_nat: &[bool]) -> Vec<usize> {
    let ring = (1..behind_nat.len()).map(|step| (from + step) % behind_nat.len());
    ring.filter(|to| !behind_nat[from] || !behind_nat[*to]).take(PEERS).collect()
}

// === impl Party ===

impl Party<'_> {
    /// Starts the task, and returns its ARN. An agent that has just connected may not offer its task network yet.
    async fn start(&self, definition: &str) -> Result<String, Failure> {
        until(START_TIMEOUT, || self.try_start(definition)).await
    }

    async fn try_start(&self, definition: &str) -> Result<String, Failure> {
        let subnet = AwsVpcConfiguration { subnets: vec!["default".to_owned()], ..Default::default() };
        let request = StartTaskRequest {
            network_configuration: Some(NetworkConfiguration { awsvpc_configuration: Some(subnet) }),
            cluster: self.session.cluster(),
            container_instances: vec![self.instance.clone()],
            task_definition: Some(definition.to_owned()),
            started_by: Some("berth-install".to_owned()),
            ..StartTaskRequest::default()
        };
        let response = self.session.client.call(request).await?;
        response.tasks.first().map(|task| task.task_arn().to_owned()).ok_or_else(|| {
            let why = response.failures.first().cloned().unwrap_or_default();
            let text =
                format!("{}: no task can start: {} {}", self.host.destination(), why.reason(), why.detail());
            Failure::rejected(text)
        })
    }

    /// Returns the task if it has one of these statuses.
    async fn task_in(&self, arn: &str, statuses: &[&str]) -> Result<Task, Failure> {
        let task = api::tasks(&self.session, &[arn.to_owned()]).await?.tasks.pop().unwrap_or_default();
        if statuses.contains(&task.last_status()) {
            return Ok(task);
        }
        Err(Failure::rejected(format!("{}: the task is {}", self.host.destination(), task.last_status())))
    }

    async fn serve(&self, arn: &str) -> Result<Running, Failure> {
        let task = until(START_TIMEOUT, || self.task_in(arn, &["RUNNING", "STOPPED"])).await?;
        let container = task.containers.first().cloned().unwrap_or_default();
        if task.last_status() != "RUNNING" {
            let why = format!("{} {}", task.stopped_reason(), container.reason());
            return Err(Failure::wait_failed(format!(
                "{}: the task stopped: {why}",
                self.host.destination()
            )));
        }
        let address =
            container.network_interfaces.first().map(|interface| interface.private_ipv4_address().to_owned());
        self.host.act("serving in a task", &["probe_serve", container.runtime_id()]).await?;
        Ok(Running { container: container.runtime_id().to_owned(), address: address.unwrap_or_default() })
    }

    async fn send(&self, container: &str, peers: Vec<String>) -> Result<(), Failure> {
        let mut words = vec!["probe_send", container, "--"];
        words.extend(peers.iter().map(String::as_str));
        self.host.act("reaching the tasks of other hosts", &words).await.map(drop)
    }

    async fn clean(&self, task: Option<&str>) {
        if let Some(arn) = task {
            let request = StopTaskRequest {
                cluster: self.session.cluster(),
                task: Some(arn.to_owned()),
                reason: Some("The check of berth install is complete".to_owned()),
            };
            let _ = self.session.client.call(request).await;
            let _ = until(STOP_TIMEOUT, || self.task_in(arn, &["STOPPED"])).await;
        }
        let _ = self.host.act("removing the image of the check", &["probe_clean"]).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_host_sends_to_a_bounded_number_of_hosts_that_it_can_reach() {
        assert_eq!(peers(1, &[false; 3]), [2, 0]);
        assert_eq!(peers(0, &[true, true, false]), [2]);
        assert_eq!(peers(0, &[false; 1000]).len(), PEERS);
        assert!(peers(0, &[false]).is_empty());
    }
}
