//! Each occurrence is counted once: in short tasks, in a loop, and across outages.

use std::time::Duration;

use anyhow::{Result, ensure};
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::monitoring::{NEW_BINARY, RUN_COPY, facts, is_of, require_sensor};
use berth_tests::harness::wait::until;
use serde_json::json;
use tokio::time::Instant;

use super::coverage::{events_with, gaps, record_events};
use super::{IDLE, LATER, MARKER, details, expect, run};

#[tokio::test(flavor = "multi_thread")]
async fn the_first_action_of_each_short_task_is_counted_and_starting_containers_is_not() -> Result<()> {
    if !require_sensor() {
        return Ok(());
    }
    // Both agents share one Docker, and each must report only its own containers.
    let fleet = Fleet::builder().controllers(1).agents(2).limit(Duration::from_secs(900)).start().await;
    fleet.enable_monitoring().await;
    for (family, script) in [("quiet", "true"), ("job", RUN_COPY)] {
        fleet.register_script(family, script, json!({})).await?;
        let line = ["run", family];
        for _ in 0..10 {
            futures::future::try_join_all((0..5).map(|_| fleet.berth(&line))).await?;
        }
    }
    let found = expect(&fleet, &["NewBinaryExecuted /tmp/true ENTRY_POINT 50"]).await.remove(0);
    assert!(is_of(&found, "job") && details(&found)["process"]["executableSha256"].is_string(), "{found}");
    fleet.finish().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loop_is_one_finding_and_neither_floods_the_log_nor_hides_another_task() -> Result<()> {
    if !require_sensor() {
        return Ok(());
    }
    let fleet = Fleet::builder().controllers(1).agents(1).start().await;
    record_events(&fleet).await?;
    fleet.enable_monitoring().await;
    fleet
        .register_script(
            "loud",
            &format!("cp /act /tmp/loud; /act repeat 10000 /tmp/loud nothing {MARKER}"),
            json!({}),
        )
        .await?;
    fleet
        .register_script("many", "for n in $(seq 30); do cp /act /tmp/$n; /tmp/$n nothing; done", json!({}))
        .await?;
    let entries = async || fleet.metric(Member::Controller(0), "berth_raft_applied_index").await;
    let (before, began_at) = (entries().await?, Instant::now());
    tokio::try_join!(fleet.berth(&["run", "loud"]), fleet.berth(&["run", "many"]))?;
    let count = until("each run is counted or reported as lost", LATER, async || {
        let count = fleet.finding(NEW_BINARY, "loud").await["service"]["count"].as_i64().unwrap_or(0);
        let gaps = gaps(&fleet).await?;
        ensure!(
            count == 10_000 || gaps.contains(&format!("lost {} event", 10_000 - count)),
            "{count}: {gaps}"
        );
        Ok(count)
    })
    .await;
    let added = entries().await? - before;
    assert!(added < 60.0 + began_at.elapsed().as_secs_f64(), "{added} Raft entries");
    let mut expected: Vec<_> =
        (1..=8).map(|name| format!("NewBinaryExecuted /tmp/{name} ENTRY_POINT 1")).collect();
    expected.push("NewBinaryExecuted (other programs) ENTRY_POINT 22".to_owned());
    expected.push(format!("NewBinaryExecuted /tmp/loud ENTRY_POINT {count}"));
    expect(&fleet, &expected.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let events = events_with(&fleet, "/tmp/loud").await;
    assert!(events.len() == 1 && !events[0].contains(MARKER), "{events:?}");
    fleet.finish().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn findings_outlast_an_outage_of_the_controllers_and_a_restart_of_the_agent() -> Result<()> {
    if !require_sensor() {
        return Ok(());
    }
    let mut fleet = Fleet::builder().controllers(1).agents(2).on_hosts().start().await;
    fleet.allow_disturbance();
    fleet.enable_monitoring().await;
    let mut containers = Vec::new();
    for agent in 0..2 {
        // Signals trigger the actions, because there are no sessions without a controller.
        let script = format!(
            "act() {{ cp /act $1; $1 nothing; }}; trap 'act /tmp/first{agent}' USR1; trap 'act /tmp/second' USR2
             echo ready; while :; do sleep 3600 & wait; done"
        );
        let check = json!({"healthCheck": {"command": ["CMD", "bash", "-c", "true"], "interval": 5}});
        fleet.register_script("web", &script, check).await?;
        containers.push(run(&fleet, "web", agent).await.container);
    }
    let trigger = async |fleet: &Fleet, agent: usize, signal: &str, program: &str| {
        let (engine, container) = (fleet.engine(agent), containers[agent].as_str());
        until("the script takes the signal", LATER, async || {
            ensure!(engine.docker(&["logs", container])?.contains("ready"));
            engine.docker(&["kill", "--signal", signal, container])
        })
        .await;
        until("the agent has stored the detection", LATER, async || {
            let stored = std::fs::read(fleet.data_dir(Member::Agent(agent)).join("monitoring"))?;
            ensure!(String::from_utf8_lossy(&stored).contains(program));
            Ok(())
        })
        .await;
    };
    fleet.kill(Member::Controller(0));
    for agent in 0..2 {
        trigger(&fleet, agent, "USR1", "/tmp/first").await;
    }
    fleet.kill(Member::Agent(0));
    fleet.start(Member::Agent(0)).await;
    fleet.wait_for_sensor(0, 2).await;
    trigger(&fleet, 0, "USR2", "/tmp/second").await;
    fleet.start(Member::Controller(0)).await;
    let expected = [
        "NewBinaryExecuted /tmp/first0 ENTRY_POINT 1",
        "NewBinaryExecuted /tmp/first1 ENTRY_POINT 1",
        "NewBinaryExecuted /tmp/second - 1",
    ];
    for (finding, agent) in expect(&fleet, &expected).await.iter().zip([0, 1, 0]) {
        assert_eq!(facts(finding)["containerInstance"], fleet.instance(agent));
    }
    fleet.register_script("later", &format!("{RUN_COPY}; {IDLE}"), json!({})).await?;
    run(&fleet, "later", 0).await;
    expect(&fleet, &[&expected[..], &["NewBinaryExecuted /tmp/true ENTRY_POINT 1"]].concat()).await;
    fleet.finish().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scripts_of_a_volume_are_one_finding_that_can_be_allowed() -> Result<()> {
    if !require_sensor() {
        return Ok(());
    }
    let fleet = Fleet::builder().controllers(1).agents(1).start().await;
    fleet.enable_monitoring().await;
    let script = r"for i in $(seq 12); do f=/data/$RANDOM$i; printf '#!/bin/sh\n' >$f; chmod +x $f; $f; done
        cp /bin/busybox /tmp; /tmp/busybox true; exec sleep 3600";
    let container = json!({
        "name": "forge", "image": "berth-shell:1", "memory": 64, "command": ["sh", "-c", script], "stopTimeout": 2,
        "mountPoints": [{"sourceVolume": "data", "containerPath": "/data"}],
    });
    let file = fleet.scratch("forge.json");
    std::fs::write(
        &file,
        json!({"family": "forge", "volumes": [{"name": "data"}], "containerDefinitions": [container]})
            .to_string(),
    )?;
    fleet.berth(&["task-definition", "register", "-f", file.to_str().unwrap()]).await?;
    // Returns the ID of the finding with the highest count.
    let counts = async |flags: &[&str], expected: &[u64]| {
        until("the findings have these counts", LATER, async || {
            let listed = fleet.berth_json(&[&["finding", "list"], flags].concat()).await?;
            let all = listed["findings"].as_array().unwrap().iter();
            let mut found = Vec::from_iter(
                all.map(|it| (it["service"]["count"].as_f64().unwrap() as u64, it["id"].as_str())),
            );
            found.sort_unstable();
            ensure!(found.iter().map(|it| &it.0).eq(expected), "{listed}");
            Ok(found.pop().unwrap().1.unwrap().to_owned())
        })
        .await
    };
    run(&fleet, "forge", 0).await;
    let scripts = counts(&[], &[1, 12]).await;
    fleet.berth(&["finding", "allow", &scripts]).await?;
    run(&fleet, "forge", 0).await;
    counts(&["--archived"], &[12, 12]).await;
    counts(&[], &[2]).await;
    fleet.berth(&["finding", "allow", "--undo", &scripts]).await?;
    run(&fleet, "forge", 0).await;
    counts(&[], &[3, 24]).await;
    fleet.finish().await;
    Ok(())
}
