//! Measures how long the replacement of a lost zone takes, and what it costs the leader on a fleet that is 90 % reserved.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_process::clock::Clock;
use berth_tests::harness::fleet::{Fleet, Member, ServiceSpec};
use berth_tests::harness::wait::until;
use berth_types::core::time::Timestamp;
use futures::{StreamExt as _, stream};

use crate::gauge::Gauge;
use crate::scale::meter::cpu_seconds;
use crate::scale::pause;

const DEADLINE: Duration = Duration::from_secs(600);

/// The leader's CPU time is measured for this long from the loss, and then for as long again.
const WINDOW: Duration = Duration::from_secs(30);

/// A host has 4,096 CPU units, so ten such tasks reserve 90 % of it.
const TASK_CPU_UNITS: i32 = 368;

/// The agents of zone `c`. The first has one host, and the second has the others.
const FIRST_HOST: Member = Member::Agent(2);
const OTHER_HOSTS: Member = Member::Agent(3);

pub(crate) async fn measure(gauge: &mut Gauge) -> Result<()> {
    for build in gauge.builds() {
        let host = Box::pin(replacement_time(&[FIRST_HOST], 1)).await?;
        let zone = Box::pin(replacement_time(&[FIRST_HOST, OTHER_HOSTS], 20)).await?;
        gauge.record("one host of 60 is replaced, s", build, host);
        gauge.record("a zone of 20 hosts is replaced, s", build, zone);

        let small = Box::pin(leader_cpu(7, 210)).await?;
        let large = Box::pin(leader_cpu(70, 2_100)).await?;
        for (at, period) in ["during the loss of a zone", "afterwards"].into_iter().enumerate() {
            gauge.record(&format!("CPU of the leader {period}, 210 services, s"), build, small[at]);
            gauge.record(&format!("CPU of the leader {period}, 2,100 services, s"), build, large[at]);
        }
    }
    Ok(())
}

/// Returns the seconds from the loss of these agents until the last replacement has started.
async fn replacement_time(agents: &[Member], hosts: usize) -> Result<f64> {
    const SERVICES: usize = 180;
    let mut fleet = start(20, SERVICES).await?;
    let lost_at_ms = Clock::system().unix_ms();
    agents.iter().for_each(|agent| fleet.signal(*agent, "STOP"));
    until("the hosts are declared lost", DEADLINE, async || {
        ensure!(fleet.instances_declared_lost() == hosts, "some are not");
        Ok(())
    })
    .await;
    let last_ms = until("their tasks are replaced", DEADLINE, async || {
        // The tasks of a lost host are still listed.
        let mut lost = fleet.api().instances().await?;
        lost.retain(|host| !host.agent_connected());
        let mut tasks = fleet.api().tasks(None).await?;
        tasks.retain(|task| {
            lost.iter().all(|host| host.container_instance_arn != task.container_instance_arn)
        });
        let starts = tasks.iter().filter_map(|task| task.started_at.as_ref());
        let starts_ms: Vec<i64> = starts.map(|at| Timestamp::from_message(at).unix_ms()).collect();
        ensure!(starts_ms.len() == SERVICES, "{} tasks have started", starts_ms.len());
        starts_ms.into_iter().max().filter(|last_ms| *last_ms > lost_at_ms).context("no task is new")
    })
    .await;
    Ok((last_ms - lost_at_ms) as f64 / 1e3)
}

async fn leader_cpu(hosts_per_zone: usize, services: usize) -> Result<[f64; 2]> {
    let mut fleet = start(hosts_per_zone, services).await?;
    let leader = fleet.pid(Member::Controller(fleet.leader().await));
    let before = cpu_seconds(leader)?;
    fleet.signal(FIRST_HOST, "STOP");
    fleet.signal(OTHER_HOSTS, "STOP");
    pause(WINDOW).await;
    let after_loss = cpu_seconds(leader)?;
    pause(WINDOW).await;
    Ok([after_loss - before, cpu_seconds(leader)? - after_loss])
}

/// Starts three zones, and services of one task each.
async fn start(hosts_per_zone: usize, services: usize) -> Result<Fleet> {
    let builder = Fleet::builder().agents(0).spare_agents(4).zones(&["a", "b", "c", "c"]);
    let mut fleet = builder.simulated().shipped_timings().limit(3 * DEADLINE).start().await;
    // Placements that are planned together can leave a host empty, so this one gets a task before the others exist.
    fleet.start_with(FIRST_HOST, &[]).await;
    create_service(&fleet, 0).await?;
    until("the first task runs", DEADLINE, async || fleet.running("app-0", 1).await).await;
    for (agent, hosts) in [(0, hosts_per_zone), (1, hosts_per_zone), (3, hosts_per_zone - 1)] {
        fleet.start_with(Member::Agent(agent), &["--sim-count", &hosts.to_string()]).await;
    }
    until("all hosts are registered", DEADLINE, async || {
        let count = fleet.api().cluster().await?.registered_container_instances_count();
        ensure!(usize::try_from(count)? == 3 * hosts_per_zone, "{count} hosts");
        Ok(())
    })
    .await;
    let create = |number| create_service(&fleet, number);
    let results: Vec<Result<()>> = stream::iter(1..services).map(create).buffered(8).collect().await;
    results.into_iter().collect::<Result<()>>()?;
    until("all tasks run", DEADLINE, async || {
        let count = fleet.api().cluster().await?.running_tasks_count();
        ensure!(usize::try_from(count)? == services, "{count} tasks");
        Ok(())
    })
    .await;
    // The deployments complete meanwhile.
    pause(Duration::from_secs(10)).await;
    Ok(fleet)
}

async fn create_service(fleet: &Fleet, number: usize) -> Result<()> {
    let name = format!("app-{number}");
    fleet.register_sized(&name, TASK_CPU_UNITS).await?;
    fleet.create_service(&ServiceSpec::new(&name, 1)).await
}
