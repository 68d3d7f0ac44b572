//! Tests of container logs stored by the controllers: while the task runs, after it stops, and while agents or
//! controllers fail.

use std::time::Duration;

use anyhow::ensure;
use berth_proto::admin::v1::RemoveControllerRequest;
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::api::id_of;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::require_docker;
use berth_tests::harness::wait::{throughout, until};

use super::log_drivers::{bind_udp, receive};
use super::{LATER, SOON};

/// The `awslogs` options that the tests in this file use.
const OPTIONS: [(&str, &str); 4] = [
    ("awslogs-group", "/ecs/test"),
    ("awslogs-region", "us-east-1"),
    ("awslogs-create-group", "true"),
    ("awslogs-stream-prefix", "s"),
];

/// The memory limit for a debug build of the agent with full log buffers. With unbounded buffers, a log flood would
/// exceed it within seconds.
const AGENT_KIB: u64 = 300 << 10;

async fn register(fleet: &Fleet, family: &str, environment: &[(&str, &str)]) {
    let driver = ecs::LogDriver::Awslogs;
    fleet
        .register_logged(family, environment, driver, &OPTIONS)
        .await
        .expect("the task definition is registered");
}

/// Checks that the log contains `line 1` to `line {count}`, each once and in order. Other lines are ignored.
fn ensure_lines(log: &str, count: usize) -> anyhow::Result<()> {
    let lines: Vec<&str> = log.lines().filter(|line| line.starts_with("line ")).collect();
    ensure!(lines.len() == count, "{} lines, the last {:?}", lines.len(), lines.last());
    for (at, line) in lines.iter().enumerate() {
        ensure!(*line == format!("line {}", at + 1), "{line} is in place {at}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_stays_complete_when_the_agent_and_the_leader_are_killed() {
    const LINES: usize = 20_000;
    if !require_docker() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(3).agents(1).start().await;
    register(&fleet, "web", &[("LOG_LINES", "20000")]).await;
    let task = fleet.start_task_on("web", 0).await.expect("the task starts");
    let id = id_of(&task).to_owned();
    until("the log begins", SOON, async || {
        ensure!(fleet.berth(&["logs", &id, "--tail", "1"]).await?.contains("line"), "nothing yet");
        Ok(())
    })
    .await;
    let leader = fleet.leader().await;
    fleet.kill(Member::Agent(0));
    fleet.kill(Member::Controller(leader));
    fleet.start(Member::Agent(0)).await;
    until("nothing is lost and nothing is there twice", LATER, async || {
        ensure_lines(&fleet.berth(&["logs", &id]).await?, LINES)
    })
    .await;
    until("the task can be stopped", SOON, async || fleet.berth(&["task", "stop", &id]).await.map(drop))
        .await;
    until("its last words arrive", LATER, async || {
        let last = fleet.berth(&["logs", &id, "--tail", "1"]).await?;
        ensure!(last.trim() == "drained", "{last}");
        Ok(())
    })
    .await;
    fleet.kill(Member::Agent(0));
    // Restart the old leader, which has at most part of the log, and then kill a different controller.
    fleet.start(Member::Controller(leader)).await;
    let other = (leader + 1) % 3;
    until("a leader is there", SOON, async || fleet.find_leader().await.map(drop)).await;
    fleet.kill(Member::Controller(other));
    until("two of three controllers still have all of it", LATER, async || {
        ensure_lines(&fleet.berth(&["logs", &id]).await?, LINES)
    })
    .await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_controller_copies_existing_logs() {
    const LINES: usize = 3_000;
    if !require_docker() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(3).spare_controllers(1).agents(1).start().await;
    register(&fleet, "web", &[("LOG_LINES", "3000"), ("EXIT_CODE", "0")]).await;
    until("the three have all there is", SOON, async || {
        for controller in 0..3 {
            ensure!(
                is_archive_complete(&fleet, controller).await?,
                "controller {controller} may lack something"
            );
        }
        Ok(())
    })
    .await;
    // Only controllers 0 and 1 will store the task's log.
    fleet.kill(Member::Controller(2));
    let task = until("a task starts", LATER, async || fleet.start_task_on("web", 0).await).await;
    let id = id_of(&task).to_owned();
    let log_is_there = async |fleet: &Fleet| ensure_lines(&fleet.berth(&["logs", &id]).await?, LINES);
    until("all of the log is there", LATER, async || log_is_there(&fleet).await).await;
    fleet.start(Member::Controller(2)).await;
    // Permanently remove one of the two controllers that store the log, and replace it with a new controller.
    fleet.kill(Member::Controller(0));
    let lost = fleet.controller_address(0).to_owned();
    until("the lost one is taken out", LATER, async || {
        let known = fleet.api_of(1).controllers().await?;
        let Some(lost) = known.into_iter().find(|known| known.address == lost) else { return Ok(()) };
        let request = RemoveControllerRequest { controller_id: lost.controller_id };
        fleet.api_of(1).admin.remove_controller(request).await?;
        Ok(())
    })
    .await;
    fleet.start(Member::Controller(3)).await;
    until("the new one has copied what there is", LATER, async || {
        ensure!(is_archive_complete(&fleet, 3).await?, "it has not");
        // Until the new controller is a voter, losing another controller would lose the quorum.
        super::recovery::ensure_voters(&fleet, 3).await
    })
    .await;
    // Kill the second of the two controllers that originally stored the log.
    fleet.kill(Member::Controller(1));
    until("nothing is lost", LATER, async || log_is_there(&fleet).await).await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

async fn is_archive_complete(fleet: &Fleet, controller: usize) -> anyhow::Result<bool> {
    Ok(fleet.metric(Member::Controller(controller), "berth_log_archive_whole").await? > 0.5)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_flood_pauses_no_container_and_dropped_lines_are_reported() {
    assert_drops_lines(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn non_blocking_mode_never_pauses_and_reports_dropped_lines() {
    assert_drops_lines(&[("mode", "non-blocking"), ("max-buffer-size", "1m")]).await;
}

/// Starts a task that logs endlessly, then kills the controller, so that a backlog builds up however fast the machine
/// is. Returns the task id.
async fn flood_without_controller(fleet: &mut Fleet, family: &str) -> String {
    let id = id_of(&fleet.start_task_on(family, 0).await.expect("the task starts")).to_owned();
    until("it writes", SOON, async || {
        ensure!(fleet.berth(&["logs", &id, "--tail", "1"]).await?.contains("line"), "nothing yet");
        Ok(())
    })
    .await;
    fleet.kill(Member::Controller(0));
    id
}

/// Runs a task that floods its log. Checks that the task keeps running, the agent's memory stays bounded, and the log
/// reports the dropped lines.
async fn assert_drops_lines(options: &[(&str, &str)]) {
    if !require_docker() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(1).start().await;
    // Use long lines: buffers are limited in bytes, but the processing cost is per line.
    let lines = [("LOG_LINES", "1000000000"), ("LOG_PADDING", "500")];
    let options = [&OPTIONS[..], options].concat();
    fleet
        .register_logged("storm", &lines, ecs::LogDriver::Awslogs, &options)
        .await
        .expect("the task definition is registered");
    let id = flood_without_controller(&mut fleet, "storm").await;
    until("the agent lets lines go", LATER, async || {
        let memory = fleet.memory_kib(Member::Agent(0)).unwrap_or_default();
        assert!(memory < AGENT_KIB, "the agent takes {memory} KiB");
        let running = fleet.containers(0)?;
        assert!(running.iter().any(|one| one.task_id() == id && !one.paused), "it is held up: {running:?}");
        ensure!(
            fleet.metric(Member::Agent(0), "berth_agent_log_events_dropped_total").await? > 0.0,
            "none yet"
        );
        Ok(())
    })
    .await;
    fleet.start(Member::Controller(0)).await;
    until("it is stopped", SOON, async || fleet.berth(&["task", "stop", &id]).await.map(drop)).await;
    until("the log says so", LATER, async || {
        ensure!(fleet.berth(&["logs", &id]).await?.contains("log events were dropped"), "not yet");
        Ok(())
    })
    .await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn blocking_mode_pauses_the_container_and_loses_no_lines() {
    if !require_docker() {
        return;
    }
    let builder = Fleet::builder().controllers(1).agents(1);
    // Once the container is resumed, it is not paused again before it exits. The agent's log spool must hold everything
    // that it writes in that time, even on a busy machine.
    let mut fleet = builder.agent_flag("--log-spool-mib=128").start().await;
    fleet.allow("pausing a container in blocking mode");
    let driver = ecs::LogDriver::Awslogs;
    let lines = [("LOG_LINES", "1000000000")];
    let options = [&OPTIONS[..], &[("mode", "blocking"), ("max-buffer-size", "1m")]].concat();
    fleet
        .register_logged("blocking", &lines, driver, &options)
        .await
        .expect("the task definition is registered");
    let waits = flood_without_controller(&mut fleet, "blocking").await;
    until("it is paused", SOON, async || ensure_paused(&fleet, 1)).await;
    // Restarting the killed agent must not resume the container, because there is still no controller to take its log.
    fleet.kill(Member::Agent(0));
    fleet.start(Member::Agent(0)).await;
    throughout("it stays paused", PAUSE_CHECK_DURATION, async || ensure_paused(&fleet, 1)).await;
    fleet.start(Member::Controller(0)).await;
    until("it is stopped", SOON, async || fleet.berth(&["task", "stop", &waits]).await.map(drop)).await;
    until("its end is there", LATER, async || {
        ensure!(fleet.berth(&["logs", &waits, "--tail", "2000"]).await?.contains("drained"), "not yet");
        Ok(())
    })
    .await;
    let log = fleet.berth(&["logs", &waits]).await.expect("the log can be read");
    assert!(!log.contains("were dropped"), "something is lost");
    ensure_lines(&log, log.lines().filter(|line| line.starts_with("line ")).count())
        .expect("no line is lost or duplicated");
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_paused_for_its_log_backlog_stops_normally() {
    if !require_docker() {
        return;
    }
    let builder = Fleet::builder().controllers(1).agents(1);
    let mut fleet = builder.agent_flag("--log-spool-mib=16").start().await;
    fleet.allow("pausing a container in blocking mode");
    let options = [&OPTIONS[..], &[("mode", "blocking"), ("max-buffer-size", "1m")]].concat();
    let lines = [("LOG_LINES", "1000000000"), ("LOG_PADDING", "500")];
    fleet
        .register_logged("storm", &lines, ecs::LogDriver::Awslogs, &options)
        .await
        .expect("the task definition is registered");
    // Kill the controller, because the agent might otherwise ship the log fast enough and never pause the container.
    let id = flood_without_controller(&mut fleet, "storm").await;
    until("it is paused", SOON, async || ensure_paused(&fleet, 1)).await;
    fleet.stop(Member::Agent(0)).await;
    ensure_paused(&fleet, 0).expect("a graceful agent shutdown resumes paused containers");
    fleet.start(Member::Agent(0)).await;
    until("it is paused again", SOON, async || ensure_paused(&fleet, 1)).await;
    fleet.start(Member::Controller(0)).await;
    until("it is stopped", SOON, async || fleet.berth(&["task", "stop", &id]).await.map(drop)).await;
    until("it has ended by itself", SOON, async || {
        let described = fleet.berth(&["task", "describe", &id, "-o", "json"]).await?;
        ensure!(described.contains("\"exitCode\": 0"), "{described}");
        Ok(())
    })
    .await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

/// How long the test checks that a container stays paused while no controller is running.
const PAUSE_CHECK_DURATION: Duration = Duration::from_secs(3);

fn ensure_paused(fleet: &Fleet, expected: usize) -> anyhow::Result<()> {
    let paused = fleet.containers(0)?.iter().filter(|container| container.paused).count();
    ensure!(paused == expected, "{paused} are paused");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn other_drivers_get_their_options_and_unusable_ones_are_rejected() {
    if !require_docker() {
        return;
    }
    let (listener, address) = bind_udp();
    let fleet = Fleet::builder().controllers(1).agents(1).start().await;
    let lines = [("LOG_LINES", "1"), ("EXIT_CODE", "0")];
    for (driver, option, wanted) in
        [(ecs::LogDriver::Syslog, "syslog-address", "line 1"), (ecs::LogDriver::Gelf, "gelf-address", "")]
    {
        let name = if driver == ecs::LogDriver::Syslog { "syslog" } else { "gelf" };
        let options = [(option, address.as_str()), ("tag", "berth-test")];
        fleet
            .register_logged(name, &lines, driver, &options)
            .await
            .expect("the task definition is registered");
        fleet.start_task_on(name, 0).await.expect("the task starts");
        let received = receive(&listener);
        let text = String::from_utf8_lossy(&received);
        assert!(text.contains(wanted) && received.len() > 10, "{name}: {text}");
    }
    // `awsfirelens` is not a Docker log driver. Without a log router container, the definition is rejected with ECS's
    // error message.
    let driver = ecs::LogDriver::Awsfirelens;
    let refused = fleet
        .register_logged("fire", &lines, driver, &[])
        .await
        .expect_err("the definition has no log router");
    assert!(format!("{refused:#}").contains("firelens"), "{refused:#}");
    fleet.finish().await;
}
