//! Tests of the logs that projects keep by default, of reading a service's history, and of tasks that are slow to stop.

use std::process::Stdio;

use anyhow::{Result, ensure};
use berth_client::logs::{Start, open_forgotten};
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_hosts, require_shell_image};
use futures::StreamExt as _;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::{LATER, SOON};

const PROJECT: &str = "
x-base: &base
  image: berth-shell:1
  restart: always
  init: true
  command: [sh, -c, 'echo begins VERSION; sleep .1; echo runs VERSION >&2; exec sleep 9999']
x-group: &group
  driver: awslogs
  options: {awslogs-group: shared, awslogs-region: us-east-1, awslogs-create-group: 'true'}
services:
  kept: *base
  local: {<<: *base, logging: {driver: json-file}}
  grouped: {<<: *base, logging: *group}
  neighbour: {<<: *base, logging: *group}";

/// Runs the CLI, and returns its standard output and standard error.
async fn run(fleet: &Fleet, line: &str) -> Result<(String, String)> {
    let output = fleet.berth_output(&Vec::from_iter(line.split(' '))).await?;
    let (out, err) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
    ensure!(output.status.success(), "{line}: {err}");
    Ok((out, err))
}

/// Returns the printed lines without their prefixes, joined with commas.
async fn lines(fleet: &Fleet, line: &str) -> Result<String> {
    let printed = run(fleet, line).await?.0;
    Ok(Vec::from_iter(printed.lines().filter_map(|it| it.rsplit("| ").next())).join(", "))
}

async fn shows(fleet: &Fleet, line: &str, expected: &str) {
    until(line, SOON, async || {
        let found = lines(fleet, line).await?;
        ensure!(found == expected, "{found}");
        Ok(())
    })
    .await;
}

/// Deploys a Compose file, and returns what the command has said on standard error.
async fn up(fleet: &Fleet, text: &str, flags: &str) -> String {
    let file = fleet.scratch("compose.yaml");
    std::fs::write(&file, text).expect("the file is written");
    let line = format!("compose -p shop -f {} up -d --wait {flags}", file.display());
    run(fleet, line.trim_end()).await.expect("the project is deployed").1
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_of_earlier_tasks_are_shown_and_outlast_their_host() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    for version in ["1", "2"] {
        up(&fleet, &PROJECT.replace("VERSION", version), "").await;
    }
    let all = "begins 1, runs 1, begins 2, runs 2";
    for service in ["kept", "local", "grouped"] {
        shows(&fleet, &format!("logs shop-{service} --since 1h"), all).await;
    }
    shows(&fleet, "logs shop-local --since 0001-01-01T00:00:00Z", all).await;
    shows(&fleet, "logs shop-kept --tail 3", "runs 1, begins 2, runs 2").await;
    shows(&fleet, "logs shop-kept --until 1h", "").await;
    let (printed, note) = run(&fleet, "logs shop-kept --since 1h --until 2h").await.unwrap();
    assert!(printed.is_empty() && note.contains("--since is later than --until"), "{printed}{note}");
    shows(&fleet, "compose -p shop logs kept local --grep ^b.*s", "begins 1, begins 1, begins 2, begins 2")
        .await;
    shows(&fleet, "compose -p shop logs kept --grep 1$ --tail 1", "runs 1").await;
    let first = run(&fleet, "logs shop-kept --timestamps --grep runs").await.unwrap().0;
    let until_then = format!("logs shop-kept --until {}", first.split(' ').next().unwrap());
    shows(&fleet, &until_then, "begins 1, runs 1").await;

    let mut follower = fleet.berth_command(&["logs", "shop-kept", "--follow"]).unwrap();
    let mut follower = follower.stdout(Stdio::piped()).spawn().unwrap();
    let mut followed = BufReader::new(follower.stdout.take().unwrap()).lines();
    up(&fleet, &PROJECT.replace("VERSION", "3"), "").await;
    let all = format!("{all}, begins 3, runs 3");
    for expected in all.split(", ") {
        let line = tokio::time::timeout(SOON, followed.next_line()).await.unwrap().unwrap().unwrap();
        assert!(line.ends_with(expected), "{line} instead of {expected}");
    }
    drop(follower);

    fleet.kill(Member::Agent(0));
    shows(&fleet, "logs shop-kept", &all).await;
    let said = fleet.berth_output(&["logs", "shop-local"]).await.unwrap().stderr;
    let said = String::from_utf8(said).unwrap();
    assert!(said.contains("stopped tasks of shop-local are not shown"), "{said}");
    fleet.start(Member::Agent(0)).await;
    fleet.allow_disturbance();

    run(&fleet, "compose -p shop down").await.unwrap();
    up(&fleet, &PROJECT.replace("VERSION", "4"), "").await;
    let note = run(&fleet, "logs shop-kept").await.unwrap().1;
    let command = note.split('`').nth(1).expect(&note).trim_start_matches("berth ");
    shows(&fleet, command, "begins 3, runs 3").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_followed_log_misses_no_line_while_its_agent_and_controller_restart() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    fleet.allow_disturbance();
    let counting =
        PROJECT.replace("echo begins VERSION;", "for line in $$(seq 9999); do echo $$line; sleep .2; done;");
    up(&fleet, &counting, "").await;
    let mut followers = Vec::new();
    for service in ["shop-kept", "shop-local", "shop-grouped"] {
        let mut command = fleet.berth_command(&["logs", service, "--follow"]).unwrap();
        let mut process = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        followers.push((service, BufReader::new(process.stdout.take().unwrap()).lines(), 0, process));
    }
    let mut containers = fleet.containers(0).unwrap().into_iter();
    let container = containers.find(|it| it.labels.values().any(|name| name == "local")).unwrap().id;
    let written = |fleet: &Fleet| -> Result<u32> {
        Ok(fleet.engine(0).docker(&["logs", "--tail=1", &container])?.trim().parse()?)
    };
    let restarts = [(Member::Agent(0), false), (Member::Agent(0), true), (Member::Controller(0), true)];
    for restart in [None].into_iter().chain(restarts.map(Some)) {
        if let Some((member, is_killed)) = restart {
            if is_killed {
                fleet.kill(member)
            } else {
                fleet.stop(member).await
            }
            let before = written(&fleet).unwrap();
            until("more is written than a resumed log reaches back", SOON, async || {
                ensure!(written(&fleet)? > before + 30);
                Ok(())
            })
            .await;
            fleet.start(member).await;
        }
        let newest = written(&fleet).unwrap();
        for (service, followed, seen, _) in &mut followers {
            while *seen < newest + 10 {
                let line = tokio::time::timeout(SOON, followed.next_line())
                    .await
                    .expect(service)
                    .unwrap()
                    .expect(service);
                *seen += 1;
                assert!(
                    line.ends_with(&format!("| {seen}")),
                    "{service} after {restart:?}: {line} instead of {seen}"
                );
            }
        }
    }
    drop(followers);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_of_forgotten_tasks_are_shown_only_for_their_service_and_cluster() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let builder = Fleet::builder().controllers(1).agents(1).on_hosts();
    let fleet = builder.controller_flag("--stopped-task-retention=5s").start().await;
    for version in ["1", "2"] {
        up(&fleet, &PROJECT.replace("VERSION", version), "").await;
    }
    until("the old tasks are forgotten", LATER, async || {
        ensure!(fleet.berth(&["ps", "--all", "-o", "name"]).await?.lines().count() == 4);
        Ok(())
    })
    .await;
    let all = "begins 1, runs 1, begins 2, runs 2";
    shows(&fleet, "logs shop-kept", all).await;
    shows(&fleet, "logs shop-grouped", all).await;
    shows(&fleet, "logs shop-kept --tail 3", "runs 1, begins 2, runs 2").await;

    fleet.berth(&["cluster", "create", "other"]).await.unwrap();
    for (cluster, may_read) in [("default", true), ("other", false)] {
        let key =
            fleet.berth_json(&["key", "create", "--role", "viewer", "--cluster", cluster]).await.unwrap();
        let mut context = fleet.library().await;
        context.overrides.access_key_id = key["accessKey"]["accessKeyId"].as_str().map(str::to_owned);
        context.overrides.secret_access_key = key["secretAccessKey"].as_str().map(str::to_owned);
        let session = context.connect().unwrap().in_cluster("default");
        let mut chunks = open_forgotten(&session, &context.clock, "shop-kept", "", Start::default());
        match chunks.next().await.unwrap() {
            Ok(chunk) => assert!(may_read && chunk.bytes == b"begins 1\n"),
            Err(failure) => assert!(!may_read && failure.is("AccessDeniedException"), "{failure}"),
        }
    }
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_is_slow_to_stop_is_listed_and_awaited() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    // The first process of a container ignores SIGTERM unless it has a handler.
    let worker = |version: u32| {
        format!(
            "services: {{worker: {{image: 'berth-shell:1', restart: always, stop_grace_period: 70s, command: [sleep, '999{version}']}}}}"
        )
    };
    up(&fleet, &worker(1), "").await;
    let said = up(&fleet, &worker(2), "--wait-timeout 45 --rollback-on-failure").await;
    assert!(said.contains("deployed, but 1 old task is still stopping"), "{said}");
    for (line, count) in
        [("ps", 3), ("ps -o name", 1), ("compose -p shop ps", 3), ("compose -p shop ps -a -q", 2)]
    {
        let printed = run(&fleet, line).await.unwrap().0;
        assert_eq!(printed.lines().count(), count, "{line}: {printed}");
    }
    let said = up(&fleet, &worker(2), "").await;
    assert!(said.contains("the old tasks have stopped"), "{said}");
    assert_eq!(run(&fleet, "compose -p shop ps -a -q").await.unwrap().0.lines().count(), 1);
    fleet.finish().await;
}
