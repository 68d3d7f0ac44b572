//! Planted bugs, which prove that the checks work.
//!
//! Each causes a real violation in the running cluster, from outside and without telling the checks. Berth has no switch for them.

use std::time::Duration;

use anyhow::{Context as _, Result};
use berth_proto::ecs::v1 as ecs;
use berth_proto::ssm::v1::DeleteParameterRequest;
use berth_tests::harness::command::signal;
use berth_tests::harness::software::{POSTGRES, REDIS};
use tokio::task::JoinSet;

use crate::changes::job_request;
use crate::checks::recovery::Roles;
use crate::clients::{Clients, durable_name, key_name, put_request};
use crate::cluster::{Cluster, VOLUME};
use crate::kernel::{Container, is_task_address};
use crate::schedule::{HOSTS, Program};
use crate::violation::{Check, Violation};

const LEAKS: [&str; 9] =
    ["task:", "container:", "volume:", "link:", "address:", "route:", "rule:", "cgroup:", "reservation:"];

pub(crate) const PLANTS: [Plant; 9] = [
    Plant { name: "lost-write", bug: Bug::LostWrite, check: Check::Writes, evidence: &[] },
    Plant { name: "lost-row", bug: Bug::LostRow, check: Check::Rows, evidence: &[] },
    Plant { name: "replayed-write", bug: Bug::ReplayedWrite, check: Check::Linearizability, evidence: &[] },
    Plant { name: "two-writers", bug: Bug::TwoWriters, check: Check::Volume, evidence: &[] },
    Plant {
        name: "two-virtual-ips",
        bug: Bug::TwoVirtualIps,
        check: Check::Address,
        evidence: &["on host-"],
    },
    Plant {
        name: "two-task-addresses",
        bug: Bug::TwoTaskAddresses,
        check: Check::Address,
        evidence: &["the task"],
    },
    Plant { name: "leaks", bug: Bug::Leaks, check: Check::Leaks, evidence: &LEAKS },
    Plant { name: "no-recovery", bug: Bug::NoRecovery, check: Check::Recovery, evidence: &["shop-queue"] },
    Plant { name: "crash", bug: Bug::Crash, check: Check::Crash, evidence: &["proxy"] },
];

#[derive(Clone, Copy, Debug)]
pub(crate) struct Plant {
    pub(crate) name: &'static str,
    bug: Bug,
    /// The check that must fail.
    pub(crate) check: Check,
    /// What its message must contain.
    evidence: &'static [&'static str],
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
    NoRecovery,
    Crash,
}

// === impl Plant ===

impl Plant {
    pub(crate) fn explains(self, violation: &Violation) -> bool {
        violation.check == self.check && self.evidence.iter().all(|text| violation.details.contains(text))
    }

    pub(crate) async fn cause(
        self,
        cluster: &Cluster,
        clients: &Clients,
        roles: Roles,
        tasks: &mut JoinSet<()>,
    ) -> Result<()> {
        let docker = |host: usize, arguments: &[&str]| cluster.hosts.engine(host).docker(arguments).map(drop);
        match self.bug {
            Bug::LostWrite => {
                let name = clients.records().durable.first().copied().map(durable_name);
                clients.controllers[0].clone().delete_parameter(DeleteParameterRequest { name }).await?;
            }
            Bug::LostRow => {
                let id = clients.records().orders.first().copied().context("no order was acknowledged")?;
                let (database, statement) =
                    (named(cluster, "db")?, format!("DELETE FROM orders WHERE id = {id}"));
                docker(
                    database.host,
                    &["exec", &database.id, "psql", "--username", "shop", "--command", &statement],
                )?;
            }
            Bug::ReplayedWrite => drop(tasks.spawn(replay(clients.clone()))),
            Bug::TwoWriters => {
                let (mount, script) =
                    (format!("--volume={VOLUME}:/data"), "while :; do date >>/data/rogue; sleep 1; done");
                let run =
                    ["run", "--detach", "--network=none", &mount, "--entrypoint=sh", POSTGRES, "-c", script];
                docker((roles.database + 1) % HOSTS, &run)?;
            }
            Bug::TwoVirtualIps => {
                let script = format!("ip address add {}/32 dev eth0", cluster.virtual_ip());
                cluster.on_host((roles.virtual_ip + 1) % HOSTS, &script)?;
            }
            Bug::TwoTaskAddresses => copy_task_address(cluster)?,
            Bug::Leaks => leak(cluster).await?,
            Bug::NoRecovery => {
                // Every replacement gets an image without Redis, and never becomes healthy.
                (0..HOSTS).try_for_each(|host| docker(host, &["tag", "berth-app:1", REDIS]))?;
                named(cluster, "queue")?.pids().into_iter().for_each(|pid| signal(pid, "KILL"));
            }
            Bug::Crash => signal(cluster.pid(0, Program::Proxy).context("the proxy is not running")?, "KILL"),
        }
        Ok(())
    }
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

/// Gives a task of another host the address of the database.
fn copy_task_address(cluster: &Cluster) -> Result<()> {
    let database = named(cluster, "db")?;
    let (_, addresses) = database.network().context("the database has no network")?;
    let address =
        addresses.into_iter().find(|it| is_task_address(*it)).context("the database has no address")?;
    let other = cluster
        .kernel
        .containers()
        .into_iter()
        .find(|it| it.host != database.host)
        .context("no other task")?;
    let pid = other.pids().first().copied().context("the task has exited")?;
    berth_tests::harness::command::run(&format!(
        "nsenter --target {pid} --net ip address add {address}/32 dev lo"
    ))
    .map(drop)
}

/// A task that never ends holds a container, a volume, a link, a route, rules, a cgroup and a reservation.
async fn leak(cluster: &Cluster) -> Result<()> {
    let command = ["sleep", "3600"].map(str::to_owned).into();
    let container = ecs::ContainerOverride { name: Some("job".to_owned()), command, ..Default::default() };
    let overrides = Some(ecs::TaskOverride { container_overrides: vec![container], ..Default::default() });
    cluster.apis[0].tasks.clone().run_task(ecs::RunTaskRequest { overrides, ..job_request(1) }).await?;
    cluster.on_host(0, "ip address add 192.0.2.1/32 dev eth0").map(drop)
}
