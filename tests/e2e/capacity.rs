//! Tests of Auto Scaling groups: machines are added and removed under load, across leader changes, and with a faulty
//! driver.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::client::{Client, get_ok, localhost};
use berth_tests::harness::fleet::{Fleet, Member, ServiceSpec};
use berth_tests::harness::machines::Fault;
use berth_tests::harness::require_hosts;
use berth_tests::harness::wait::until;
use serde_json::Value;

/// A long deadline, because several machines may have to start their Docker daemons on a busy host.
const LONG: Duration = Duration::from_secs(240);

/// Runs a `berth capacity` command that is safe to repeat, until it succeeds.
async fn capacity(fleet: &Fleet, line: &str) {
    let words: Vec<&str> = ["capacity"].into_iter().chain(line.split(' ')).collect();
    until(line, LONG, async || fleet.berth(&words).await).await;
}

async fn describe(fleet: &Fleet) -> Result<Value> {
    fleet.berth_json(&["capacity", "describe", "pool"]).await
}

/// Waits until the group has exactly this many machines, all in this phase. Returns their ids.
async fn machines(fleet: &Fleet, count: usize, phase: &str) -> BTreeSet<String> {
    until(&format!("{count} machines are {phase}"), LONG, async || {
        let group = describe(fleet).await?;
        let all = group["machines"].as_array().cloned().unwrap_or_default();
        ensure!(all.len() == count && all.iter().all(|machine| machine["phase"] == phase), "{group:#}");
        all.iter().map(|machine| machine["id"].as_str().map(str::to_owned).context("an id")).collect()
    })
    .await
}

/// Waits until a command's output contains this text.
async fn wait_for_output(fleet: &Fleet, command: &[&str], text: &str) {
    until(text, LONG, async || {
        let output = fleet.berth(&[command, &["-o", "json"]].concat()).await?;
        ensure!(output.contains(text), "{output}");
        Ok(())
    })
    .await;
}

async fn paused(fleet: &Fleet, verb: &str) {
    until(verb, LONG, async || fleet.test_driver().paused(verb).pop().context("no call is paused")).await;
}

async fn kill_leader(fleet: &mut Fleet) {
    let leader = Member::Controller(fleet.leader().await);
    fleet.kill(leader);
    fleet.leader().await;
    fleet.start(leader).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fleet_grows_to_four_hosts_shrinks_to_one_and_is_refreshed_without_a_failed_request() {
    if !require_hosts() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(0).local_driver().start().await;
    let proxy = fleet.start_proxy("edge").await.unwrap();
    capacity(&fleet, "create pool --max 4 --shape micro --idle 2 --settle 0 --consolidation 2").await;
    // Two tasks fit on a machine.
    fleet.register_sized("web", 700).await.unwrap();
    let (port, targets) = fleet.create_balancer("web").await.unwrap();
    let healthy = async |count: usize| {
        until("the tasks are healthy", LONG, async || {
            let states = fleet.target_states(&targets).await?;
            ensure!(states.len() == count && states.iter().all(|state| state == "healthy"), "{states:?}");
            get_ok(localhost(port), "/", &mut None)
        })
        .await;
    };
    assert!(fleet.local_machines().is_empty());
    fleet.create_balanced("web", 1, &targets).await.unwrap();
    healthy(1).await;
    machines(&fleet, 1, "IN_SERVICE").await;
    let clients = [Client::repeat_get(localhost(port), "/"), Client::repeat_post(localhost(port), "/")];

    fleet.scale("web", 7).await.unwrap();
    healthy(7).await;
    machines(&fleet, 4, "IN_SERVICE").await;
    assert_eq!(fleet.local_machines().len(), 4);

    fleet.scale("web", 2).await.unwrap();
    // Both replicas would fit on one machine, but stay apart.
    machines(&fleet, 2, "IN_SERVICE").await;
    fleet.scale("web", 1).await.unwrap();
    let old = machines(&fleet, 1, "IN_SERVICE").await;
    fleet.scale("web", 2).await.unwrap();
    healthy(2).await;

    fleet.berth(&["capacity", "refresh", "pool", "--warmup", "0"]).await.unwrap();
    until("the refresh succeeds", LONG, async || {
        let group = describe(&fleet).await?;
        ensure!(group["refresh"]["status"] == "Successful", "{group:#}");
        Ok(())
    })
    .await;
    let new = machines(&fleet, 1, "IN_SERVICE").await;
    healthy(2).await;
    assert!(new.is_disjoint(&old));
    assert_eq!(fleet.local_machines().into_iter().map(|machine| machine.token).collect::<BTreeSet<_>>(), new);
    for client in clients {
        let seen = client.finish();
        assert!(seen.failures.is_empty() && seen.successes > 0, "{seen:?}");
    }
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_machine_is_created_twice_or_forgotten_when_the_leader_dies_at_each_step() {
    let mut fleet = Fleet::builder().controllers(3).agents(0).test_driver().start().await;
    fleet.allow_disturbance();
    let driver = fleet.test_driver();
    capacity(&fleet, "create pool --max 1 --shape small --idle 1h --drain-timeout 1h").await;

    // Kill the leader during a driver call, both before and after the call has taken effect.
    for (round, fault) in [Fault::PauseBefore, Fault::PauseAfter].into_iter().enumerate() {
        for (verb, size) in [("create", 1), ("delete", 0)] {
            driver.set(verb, fault);
            capacity(&fleet, &format!("update pool --min {size} --max {size} --desired {size}")).await;
            paused(&fleet, verb).await;
            kill_leader(&mut fleet).await;
            driver.clear(verb);
            let known = machines(&fleet, size, "IN_SERVICE").await;
            assert_eq!(driver.machines().into_iter().collect::<BTreeSet<_>>(), known, "{verb} {fault:?}");
        }
        assert_eq!(driver.created().len(), round + 1, "{:?}", driver.created());
    }

    // Kill the leader while a machine has not joined yet.
    driver.set("create", Fault::NeverJoin);
    capacity(&fleet, "update pool --min 1 --max 1 --desired 1").await;
    let waiting = machines(&fleet, 1, "JOINING").await;
    kill_leader(&mut fleet).await;
    assert_eq!(machines(&fleet, 1, "JOINING").await, waiting);
    capacity(&fleet, "update pool --min 0 --max 0 --desired 0").await;
    machines(&fleet, 0, "").await;
    driver.clear("create");

    // Kill the leader while a machine drains. Its task has no other host to move to, so the drain does not finish.
    capacity(&fleet, "update pool --max 1").await;
    fleet.register_sized("web", 100).await.unwrap();
    fleet.create_service(&ServiceSpec::new("web", 1)).await.unwrap();
    until("the task runs", LONG, async || fleet.running("web", 1).await).await;
    capacity(&fleet, "update pool --max 0 --desired 0").await;
    let draining = machines(&fleet, 1, "DRAINING").await;
    kill_leader(&mut fleet).await;
    assert_eq!(machines(&fleet, 1, "DRAINING").await, draining);
    until("the service is scaled in", LONG, async || fleet.scale("web", 0).await).await;
    machines(&fleet, 0, "").await;

    assert_eq!((driver.created().len(), driver.machines().len()), (4, 0), "{:?}", driver.created());
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_faulty_driver_causes_events_and_never_a_deleted_or_leaked_machine() {
    let builder = Fleet::builder().controllers(1).agents(0).test_driver();
    let fleet = builder.driver_setting("timeouts.create = \"5s\"").start().await;
    let driver = fleet.test_driver();
    driver.set("create", Fault::PauseAfter);
    capacity(&fleet, "create pool --min 1 --max 3 --shape small --idle 1h").await;
    // The machine may join before the driver's `create` call times out, in which case the call is not retried.
    machines(&fleet, 1, "IN_SERVICE").await;

    driver.set("create", Fault::PauseBefore);
    capacity(&fleet, "update pool --min 2 --desired 2").await;
    wait_for_output(&fleet, &["events"], "group pool backs off").await;
    driver.set("create", Fault::Noise);
    let known = machines(&fleet, 2, "IN_SERVICE").await;
    assert_eq!(driver.created().len(), 2);

    driver.set("create", Fault::ErrorAfter("quota"));
    driver.set("list", Fault::Empty);
    capacity(&fleet, "update pool --min 3 --desired 3").await;
    wait_for_output(&fleet, &["capacity", "activities", "pool"], "(quota)").await;
    wait_for_output(&fleet, &["events"], "known machines, and is ignored").await;
    until("the half-made machine is deleted", LONG, async || {
        ensure!(driver.machines().into_iter().collect::<BTreeSet<_>>() == known, "{:?}", driver.machines());
        Ok(())
    })
    .await;
    assert!(driver.calls_of("delete").iter().all(|call| !known.contains(&call.token)));
    fleet.finish().await;
}
