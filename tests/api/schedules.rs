//! EventBridge Scheduler, scheduled rules and `berth schedule`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{binary, require_aws_clients};
use serde_json::Value;

use crate::clients::Clients;

const DEADLINE: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
async fn each_fire_time_has_a_run_or_a_reason() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().start().await;
    let clients = Clients::new(&python, &fleet)
        .with("BERTH", &binary::path("berth").unwrap().display().to_string())
        .with("BERTH_ENDPOINTS", fleet.controller_address(0))
        .with("BERTH_HOME", &fleet.scratch("identity").display().to_string());
    clients.run("schedules.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_fire_time_is_lost_or_run_twice_when_the_leader_is_killed() {
    let mut fleet = Fleet::builder().controllers(3).agents(1).simulated().start().await;
    fleet.allow_disturbance();
    fleet.register_image("tick", "sim/exit:0").await.unwrap();
    let create =
        ["schedule", "create", "tick", "-t", "tick", "--overlap", "allow", "--cron", "* * * * * ? *"];
    let create = [&create[..], &["--replace", "--", "<aws.scheduler.scheduled-time>"]].concat();
    until("the schedule exists", DEADLINE, async || fleet.berth(&create).await).await;
    let before = until("some runs have succeeded", DEADLINE, async || succeeded_after(&fleet, 2).await).await;
    fleet.kill(Member::Controller(fleet.leader().await));
    until("the next leader fires too", DEADLINE, async || succeeded_after(&fleet, before + 4).await).await;
    until("it is disabled", DEADLINE, async || {
        fleet.berth(&["schedule", "update", "tick", "--disable"]).await
    })
    .await;
    let (runs, tasks) = until("all runs have ended", DEADLINE, async || {
        let runs = runs(&fleet).await?;
        ensure!(runs.iter().all(|run| !run["endedAt"].is_null()), "{runs:?}");
        Ok((runs, tasks_by_fire_time(&fleet).await?))
    })
    .await;
    assert!(tasks.values().all(|arns| arns.len() == 1), "{tasks:?}");
    let mut next = None;
    for run in runs.iter().rev() {
        let text = run["scheduledAt"].as_str().unwrap();
        let seconds = second_of_day(text);
        assert_eq!(next.unwrap_or(seconds), seconds, "{runs:?}");
        next = Some((seconds + number(&run["fireTimes"])) % 86_400);
        let recorded: Vec<String> = serde_json::from_value(run["taskArns"].clone()).unwrap_or_default();
        assert_eq!(tasks.get(text).cloned().unwrap_or_default(), recorded, "{run}");
        // A very slow machine can miss fire times, and disabling ends a run that has not started.
        assert!(run["status"] == "SUCCEEDED" || (recorded.is_empty() && !run["reason"].is_null()), "{run}");
    }
    fleet.finish().await;
}

/// Newest first.
async fn runs(fleet: &Fleet) -> Result<Vec<Value>> {
    Ok(fleet.berth_json(&["schedule", "history", "tick"]).await?["runs"]
        .as_array()
        .cloned()
        .unwrap_or_default())
}

/// The id of the newest run, once one after `id` has succeeded.
async fn succeeded_after(fleet: &Fleet, id: i64) -> Result<i64> {
    let runs = runs(fleet).await?;
    ensure!(runs.iter().any(|run| run["status"] == "SUCCEEDED" && number(&run["id"]) > id), "{runs:?}");
    Ok(number(&runs[0]["id"]))
}

/// Of a time such as `2027-01-05T08:00:00Z`.
fn second_of_day(time: &str) -> i64 {
    time[11..19].split(':').fold(0, |total, part| total * 60 + part.parse::<i64>().expect("a time"))
}

fn number(value: &Value) -> i64 {
    value.to_string().trim_matches('"').parse().expect("a number")
}

/// The ARNs of all tasks, by the fire time in their command.
async fn tasks_by_fire_time(fleet: &Fleet) -> Result<BTreeMap<String, Vec<String>>> {
    let mut tasks = BTreeMap::<String, Vec<String>>::new();
    for status in [ecs::DesiredStatus::Running, ecs::DesiredStatus::Stopped] {
        let mut request = ecs::ListTasksRequest { desired_status: Some(status.into()), ..Default::default() };
        loop {
            let page = fleet.api().tasks.list_tasks(request.clone()).await?.into_inner();
            for arns in page.task_arns.chunks(100) {
                let describe = ecs::DescribeTasksRequest { tasks: arns.to_vec(), ..Default::default() };
                for task in fleet.api().tasks.describe_tasks(describe).await?.into_inner().tasks {
                    let overrides = task.overrides.as_ref().context("the task has overrides")?;
                    let time = overrides.container_overrides[0].command.concat();
                    tasks.entry(time).or_default().push(task.task_arn().to_owned());
                }
            }
            request.next_token = page.next_token;
            if request.next_token.is_none() {
                break;
            }
        }
    }
    Ok(tasks)
}
