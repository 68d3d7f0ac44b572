//! Scenarios with leader elections and membership changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::agent::{Agent, EXITING_IMAGE};
use crate::api::{Api, items, unix_ms};
use crate::workload::resources;
use crate::world::{ACCOUNT, HOME, scenario, until};

#[test]
fn the_default_election_timeout_tolerates_stalls_and_fails_over_quickly() {
    scenario(3, async |world| {
        let (api, leader) = (world.api(), world.leader().await);
        world.others(leader).for_each(|other| world.delay(leader, other));
        sleep(Duration::from_millis(300)).await;
        world.repair_network();
        sleep(Duration::from_secs(2)).await;
        assert_eq!(world.leader().await, leader);
        world.crash(leader);
        let began = Instant::now();
        api.at((leader + 1) % 3).must_call("ecs.CreateCluster", json!({"cluster_name": "after"})).await;
        // One election takes less than a second, so a two-second limit leaves room for a split vote.
        assert!(began.elapsed() < Duration::from_secs(2), "the first write took {:?}", began.elapsed());
    });
}

#[test]
fn a_controller_below_the_feature_level_cannot_join() {
    scenario(1, async |world| {
        let peer = Api::new(&world, world.signer(&world.identity().peer_key));
        let request =
            json!({"controller_id": 7, "address": "test:7400", "level": berth_state::level::SUPPORTED - 1});
        let status = peer.call("peer.Join", request).await.unwrap_err();
        assert!(status.message().contains("upgrade this controller"), "{status}");
        let listed = world.api().must_call("admin.ListControllers", json!({})).await;
        assert_eq!(items(&listed["controllers"]).len(), 1, "{listed}");
    });
}

#[test]
fn leader_crashes_during_a_scale_up_start_no_extra_tasks() {
    scenario(3, async |world| {
        let api = world.api();
        let agents = [1, 2].map(|number| Agent::new(&world, HOME, number).start(number.into()));
        resources::definition(&api, "web", "web").await;
        api.must_call(
            "ecs.CreateService",
            json!({"service_name": "web", "task_definition": "web", "desired_count": 0}),
        )
        .await;
        // Each successive leader gets a little further with the scale-up before it crashes.
        for (count, ticks) in [(20, 0), (40, 2), (60, 5)] {
            let leader = world.leader().await;
            api.at(leader)
                .must_call("ecs.UpdateService", json!({"service": "web", "desired_count": count}))
                .await;
            sleep(Duration::from_millis(ticks * 10)).await;
            world.crash(leader);
            until("the tasks run", async || {
                let read = api.must_call("ecs.DescribeServices", json!({"services": ["web"]})).await;
                ensure!(read["services"][0]["running_count"] == count, "{read}");
                Ok(())
            })
            .await;
            world.heal();
            world.await_voters().await;
        }
        assert_eq!(agents.iter().map(|agent| agent.running("service:web")).sum::<usize>(), 60);
        let stopped =
            api.must_call("ecs.ListTasks", json!({"desired_status": "DESIRED_STATUS_STOPPED"})).await;
        assert!(items(&stopped["task_arns"]).is_empty(), "{stopped}");
    });
}

#[test]
fn a_controller_that_starts_alone_waits_for_a_quorum() {
    scenario(3, async |world| {
        (0..3).for_each(|controller| world.crash(controller));
        // Restart only controller 0, which has `--bootstrap`, and wait longer than the proposal timeout. The test fails
        // if the controller exits meanwhile.
        world.restart(0);
        sleep(Duration::from_secs(30)).await;
        world.heal();
        world.api().at(0).must_call("ecs.CreateCluster", json!({"cluster_name": "after"})).await;
    });
}

#[test]
fn no_fire_time_is_lost_or_run_twice_when_the_leader_crashes() {
    scenario(3, async |world| {
        let api = world.api();
        Agent::new(&world, HOME, 1).start(0);
        resources::schedule(&api, "* * * * * ? *").await;
        for _ in 0..2 {
            sleep(Duration::from_millis(2_000 + world.entropy().below(1_000))).await;
            world.crash(world.leader().await);
            sleep(Duration::from_secs(3)).await;
            world.heal();
        }
        api.must_call("jobs.UpdateJob", json!({"name": "tick", "is_enabled": false})).await;
        let job = until("all runs have ended", async || {
            let job = api.must_call("jobs.DescribeJob", json!({"name": "tick"})).await;
            ensure!(items(&job["runs"]).iter().all(|run| !run["ended_at"].is_null()), "{job}");
            Ok(job)
        })
        .await;
        let (mut tasks, mut next_ms) = (tasks_by_command(&api).await, None);
        assert!(tasks.len() >= 8 && tasks.values().all(|arns| arns.len() == 1), "{tasks:?}");
        for run in items(&job["runs"]).iter().rev() {
            let scheduled_ms = unix_ms(&run["scheduled_at"]);
            assert_eq!(next_ms.unwrap_or(scheduled_ms), scheduled_ms, "{job}");
            next_ms = Some(scheduled_ms + run["fire_times"].as_i64().unwrap() * 1_000);
            let started = tasks.remove(run["scheduled_at"].as_str().unwrap()).unwrap_or_default();
            assert_eq!(started, items(&run["task_arns"]), "{run}");
            // Disabling the schedule cancels a run that has not started yet.
            assert!(
                run["status"] == "SUCCEEDED" || (started.is_empty() && run["reason"].is_string()),
                "{run}"
            );
        }
        assert_eq!(tasks, BTreeMap::new(), "tasks without a run");
    });
}

#[test]
fn each_event_starts_one_task_when_the_leader_crashes() {
    scenario(3, async |world| {
        let (api, leader) = (world.api(), world.leader().await);
        Agent::new(&world, HOME, 1).start(leader);
        let target = json!({
            "id": "task",
            "arn": format!("arn:aws:ecs:{HOME}:{ACCOUNT}:cluster/default"),
            "role_arn": resources::role(&api, "events").await,
            "ecs_parameters": {"task_definition_arn": resources::definition(&api, "job", EXITING_IMAGE).await},
            "input_transformer": {
                "input_paths_map": {"id": "$.id"},
                "input_template": r#"{"containerOverrides": [{"name": "main", "command": [<id>]}]}"#,
            },
        });
        api.must_call("events.PutRule", json!({"name": "start", "event_pattern": r#"{"source": ["shop"]}"#}))
            .await;
        api.must_call("events.PutTargets", json!({"rule": "start", "targets": [target]})).await;
        let (entry, mut accepted) =
            (json!({"source": "shop", "detail_type": "order", "detail": "{}"}), BTreeSet::new());
        while accepted.len() < 24 {
            if accepted.len() >= 15 {
                world.crash(leader);
            }
            let response = api.try_call("events.PutEvents", json!({"entries": [entry, entry, entry]})).await;
            let entries = response.iter().flat_map(|response| items(&response["entries"]));
            accepted.extend(entries.filter_map(|entry| entry["event_id"].as_str().map(str::to_owned)));
        }
        until("no delivery is pending, and each event has a task", async || {
            let rule = api.must_call("events.DescribeRule", json!({"name": "start"})).await;
            let tasks = tasks_by_command(&api).await;
            assert!(tasks.values().all(|arns| arns.len() == 1), "{tasks:?}");
            ensure!(accepted.iter().all(|id| tasks.contains_key(id)), "{rule}");
            ensure!(rule["deliveries"]["delivered"] == tasks.len(), "{rule}");
            Ok(())
        })
        .await;
    });
}

#[test]
fn a_new_leader_continues_the_queue_and_its_timeouts() {
    scenario(3, async |world| {
        let (api, leader) = (world.api(), world.leader().await);
        Agent::new(&world, HOME, 1).start(leader);
        let container = json!({"name": "main", "image": "job", "memory": 6_000});
        api.must_call(
            "ecs.RegisterTaskDefinition",
            json!({"family": "large", "container_definitions": [container]}),
        )
        .await;
        let run = async |timeout_seconds: u32| {
            let request = json!({"task_definition": "large", "queue": {"timeout_seconds": timeout_seconds}});
            api.must_call("ecs.RunTask", request).await["tasks"][0]["task_arn"].take()
        };
        let await_status = async |task: &Value, status: &str| {
            until("the task has its status", async || {
                let read = api.must_call("ecs.DescribeTasks", json!({"tasks": [task]})).await;
                ensure!(read["tasks"][0]["last_status"] == status, "{read}");
                Ok(())
            })
            .await;
        };
        let first = run(600).await;
        await_status(&first, "RUNNING").await;
        let (expiring, waiting, began) = (run(20).await, run(600).await, Instant::now());
        world.crash(leader);
        await_status(&expiring, "STOPPED").await;
        assert!((19..23).contains(&began.elapsed().as_secs()), "expired after {:?}", began.elapsed());
        await_status(&waiting, "PROVISIONING").await;
        api.must_call("ecs.StopTask", json!({"task": first})).await;
        await_status(&waiting, "RUNNING").await;
    });
}

/// Returns the ARNs of all tasks, grouped by the command that they were started with.
async fn tasks_by_command(api: &Api) -> BTreeMap<String, Vec<Value>> {
    let mut arns = Vec::new();
    for status in ["DESIRED_STATUS_RUNNING", "DESIRED_STATUS_STOPPED"] {
        let listed = api.must_call("ecs.ListTasks", json!({"desired_status": status})).await;
        let new: Vec<_> =
            items(&listed["task_arns"]).iter().filter(|arn| !arns.contains(*arn)).cloned().collect();
        arns.extend(new);
    }
    let mut tasks = BTreeMap::<_, Vec<_>>::new();
    for chunk in arns.chunks(100) {
        for task in items(&api.must_call("ecs.DescribeTasks", json!({"tasks": chunk})).await["tasks"]) {
            let command = task["overrides"]["container_overrides"][0]["command"][0].as_str().unwrap();
            tasks.entry(command.to_owned()).or_default().push(task["task_arn"].clone());
        }
    }
    tasks
}
