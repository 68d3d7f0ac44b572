//! Planted bugs: violations that are caused on purpose, to prove that the checks detect them.
//!
//! Each causes a real violation in the running cluster from outside, without notifying the checks. Berth itself has no
//! switch for these bugs.

use std::time::Duration;

use anyhow::{Context as _, Result};
use berth_proto::ecs::v1 as ecs;
use berth_proto::ssm::v1::DeleteParameterRequest;
use berth_tests::harness::command::{output, signal};
use berth_tests::harness::software::{POSTGRES, REDIS};
use tokio::task::JoinSet;

use crate::changes::job_request;
use crate::checks::monitoring::finding_ids;
use crate::checks::recovery::Roles;
use crate::clients::{Clients, durable_name, key_name, put_request};
use crate::cluster::{Cluster, VOLUME};
use crate::kernel::{Container, is_task_address};
use crate::schedule::{HOSTS, Program};
use crate::violation::{Check, Violation};

const LEAKS: [&str; 9] =
    ["task:", "container:", "volume:", "link:", "address:", "route:", "rule:", "cgroup:", "reservation:"];

pub(crate) const PLANTED_BUGS: [PlantedBug; 12] = [
    PlantedBug {
        name: "false-calm",
        bug: Bug::FalseCalm,
        check: Check::FalseCalm,
        evidence: &["3 of 3 connected"],
    },
    PlantedBug { name: "lost-write", bug: Bug::LostWrite, check: Check::Writes, evidence: &[] },
    PlantedBug { name: "lost-row", bug: Bug::LostRow, check: Check::Rows, evidence: &[] },
    PlantedBug {
        name: "replayed-write",
        bug: Bug::ReplayedWrite,
        check: Check::Linearizability,
        evidence: &[],
    },
    PlantedBug { name: "two-writers", bug: Bug::TwoWriters, check: Check::Volume, evidence: &[] },
    PlantedBug {
        name: "two-virtual-ips",
        bug: Bug::TwoVirtualIps,
        check: Check::Address,
        evidence: &[".200 has been on host-"],
    },
    PlantedBug {
        name: "two-task-addresses",
        bug: Bug::TwoTaskAddresses,
        check: Check::Address,
        evidence: &["the task"],
    },
    PlantedBug { name: "leaks", bug: Bug::Leaks, check: Check::Leaks, evidence: &LEAKS },
    PlantedBug { name: "lost-backup", bug: Bug::LostBackup, check: Check::Backups, evidence: &["damaged"] },
    PlantedBug {
        name: "intruder",
        bug: Bug::Intruder,
        check: Check::Monitoring,
        evidence: &["UnauthorizedExec"],
    },
    PlantedBug { name: "crash", bug: Bug::Crash, check: Check::Crash, evidence: &["proxy"] },
    PlantedBug {
        name: "no-recovery",
        bug: Bug::NoRecovery,
        check: Check::Recovery,
        evidence: &["shop-queue"],
    },
];

#[derive(Clone, Copy, Debug)]
pub(crate) struct PlantedBug {
    pub(crate) name: &'static str,
    bug: Bug,
    /// The check that must detect this planted bug.
    pub(crate) check: Check,
    /// The strings that the violation's message must contain.
    evidence: &'static [&'static str],
}

/// The steps that undo a bug that the test injected on purpose.
#[derive(Default)]
pub(crate) struct Undo {
    /// The shell scripts to run, each with the index of its host.
    scripts: Vec<(usize, String)>,
    parameter: Option<u64>,
    statement: Option<String>,
    has_findings: bool,
    task: Option<String>,
    replays: JoinSet<()>,
}

#[derive(Clone, Copy, Debug)]
enum Bug {
    LostWrite,
    LostRow,
    ReplayedWrite,
    TwoWriters,
    TwoVirtualIps,
    TwoTaskAddresses,
    Leaks,
    LostBackup,
    NoRecovery,
    Intruder,
    Crash,
    FalseCalm,
}

// === impl PlantedBug ===

impl PlantedBug {
    pub(crate) fn explains(self, violation: &Violation) -> bool {
        violation.check == self.check && self.evidence.iter().all(|text| violation.details.contains(text))
    }

    pub(crate) async fn cause(self, cluster: &Cluster, clients: &Clients, roles: Roles) -> Result<Undo> {
        let mut undo = Undo::default();
        let mut script = |host: usize, cause: &str, repair: &str| {
            undo.scripts.push((host, repair.to_owned()));
            with_docker(cluster, host, cause)
        };
        match self.bug {
            Bug::LostWrite => {
                undo.parameter = clients.records().durable.first().copied();
                let name = undo.parameter.map(durable_name);
                clients.controllers[0].clone().delete_parameter(DeleteParameterRequest { name }).await?;
            }
            Bug::LostRow => {
                let id = clients.records().orders.first().copied().context("no order was acknowledged")?;
                run_sql(cluster, &format!("DELETE FROM orders WHERE id = {id}"))?;
                undo.statement = Some(format!("INSERT INTO orders VALUES ({id})"));
            }
            Bug::Intruder => {
                let queue = named(cluster, "queue")?;
                with_docker(cluster, queue.host, &format!("docker exec {} redis-cli --version", queue.id))?;
                undo.has_findings = true;
            }
            Bug::ReplayedWrite => drop(undo.replays.spawn(replay(clients.clone()))),
            Bug::TwoWriters => {
                // Simulate a replacement database that starts on another host while the original still runs.
                let run = format!(
                    "docker run --detach --name rogue --network none --volume {VOLUME}:/data --entrypoint sh {POSTGRES} \
                     -c 'while :; do date >>/data/rogue; sleep 1; done'"
                );
                let remove = format!("docker rm --force --volumes rogue; docker volume rm {VOLUME}");
                script((roles.database + 1) % HOSTS, &run, &remove)?;
            }
            Bug::TwoVirtualIps => {
                let change = |verb| format!("ip address {verb} {}/32 dev lo", cluster.virtual_ip());
                script((roles.virtual_ip + 1) % HOSTS, &change("add"), &change("delete"))?;
            }
            Bug::TwoTaskAddresses => {
                let queue = named(cluster, "queue")?;
                let (_, addresses) = queue.network().context("the queue has no network")?;
                let address = addresses
                    .into_iter()
                    .find(|it| is_task_address(*it))
                    .context("the queue has no address")?;
                let other = cluster
                    .kernel
                    .containers()
                    .into_iter()
                    .find(|it| it.host != queue.host)
                    .context("no other task")?;
                let enter = format!(
                    "nsenter --net --target $(docker inspect --format '{{{{.State.Pid}}}}' {})",
                    other.id
                );
                let change = |verb| format!("{enter} ip address {verb} {address}/32 dev lo");
                script(other.host, &change("add"), &change("delete"))?;
            }
            Bug::Leaks => {
                script(0, "ip address add 192.0.2.1/32 dev lo", "ip address delete 192.0.2.1/32 dev lo")?;
                undo.task = Some(run_endless_task(cluster).await?);
            }
            Bug::LostBackup => {
                output(cluster.berth()?.args(["backup", "run"]))?;
                let data =
                    format!("{}/volumes/us-east-1/default/{VOLUME}/data", cluster.backup_store().display());
                script(0, &format!("mv {data} {data}.lost"), &format!("cp -rlT {data}.lost {data}"))?;
            }
            Bug::NoRecovery => {
                // Retag the Redis image, so that every replacement task runs without Redis and never becomes healthy.
                let replace = format!("docker tag {REDIS} original; docker tag berth-app:1 {REDIS}");
                (0..HOSTS)
                    .try_for_each(|host| script(host, &replace, &format!("docker tag original {REDIS}")))?;
                named(cluster, "queue")?.pids().into_iter().for_each(|pid| signal(pid, "KILL"));
            }
            Bug::FalseCalm => {
                // The port is closed to clients and open to the other hosts, as if their checks always passed.
                let hosts =
                    Vec::from_iter((0..HOSTS).map(|host| cluster.hosts.address(host).to_string())).join(",");
                let close = format!(
                    "nft 'table ip calm {{ chain closed {{ type filter hook input priority 0; \
                     ip daddr {} ip saddr != {{ {hosts} }} tcp dport 8000 drop; }}; }}'",
                    cluster.virtual_ip()
                );
                script(roles.virtual_ip, &close, "nft delete table ip calm")?;
            }
            Bug::Crash => signal(cluster.pid(0, Program::Proxy).context("the proxy is not running")?, "KILL"),
        }
        Ok(undo)
    }
}

// === impl Undo ===

impl Undo {
    pub(crate) async fn apply(mut self, cluster: &Cluster, clients: &Clients) -> Result<()> {
        self.replays.shutdown().await;
        self.scripts.iter().try_for_each(|(host, script)| with_docker(cluster, *host, script))?;
        self.statement.iter().try_for_each(|statement| run_sql(cluster, statement))?;
        if self.has_findings {
            output(cluster.berth()?.args(["finding", "archive"]).args(finding_ids(cluster)?.lines()))?;
        }
        if let Some(value) = self.parameter {
            clients.controllers[0]
                .clone()
                .put_parameter(put_request(durable_name(value), value, false))
                .await?;
        }
        if self.task.is_some() {
            let request = ecs::StopTaskRequest { task: self.task, ..Default::default() };
            cluster.apis[0].tasks.clone().stop_task(request).await?;
        }
        Ok(())
    }
}

/// Uses `berth exec`, because `docker exec` would also raise a finding.
fn run_sql(cluster: &Cluster, statement: &str) -> Result<()> {
    let psql = "exec --force shop-db -- psql --username shop --command".split(' ');
    output(cluster.berth()?.args(psql).arg(statement)).map(drop)
}

fn with_docker(cluster: &Cluster, host: usize, script: &str) -> Result<()> {
    cluster
        .on_host(host, &format!("export DOCKER_HOST={}; {script}", cluster.hosts.engine(host).address()))
        .map(drop)
}

fn named(cluster: &Cluster, name: &str) -> Result<Container> {
    cluster
        .kernel
        .containers()
        .into_iter()
        .find(|it| it.name() == name)
        .with_context(|| format!("{name} is not running"))
}

/// Applies an old write again and again, as a faulty retry would.
async fn replay(clients: Clients) {
    let mut ticks = clients.ticks(Duration::from_millis(2_500));
    loop {
        ticks.tick().await;
        let request = put_request(key_name(clients.current_key()), 1, true);
        let _ = clients.controllers[0].clone().put_parameter(request).await;
    }
}

/// Runs a task that never exits, and so holds a container, a volume, a network interface, a route, firewall rules, a
/// cgroup and a reservation. Returns its ARN.
async fn run_endless_task(cluster: &Cluster) -> Result<String> {
    let command = ["sh", "-c", "trap exit TERM; sleep 3600 & wait"].map(str::to_owned).into();
    let container = ecs::ContainerOverride { name: Some("job".to_owned()), command, ..Default::default() };
    let overrides = Some(ecs::TaskOverride { container_overrides: vec![container], ..Default::default() });
    let started =
        cluster.apis[0].tasks.clone().run_task(ecs::RunTaskRequest { overrides, ..job_request(1) }).await?;
    started.into_inner().tasks.pop().and_then(|task| task.task_arn).context("the task was not placed")
}
