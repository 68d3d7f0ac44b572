//! Scenarios in which a controller's clock is wrong for a while, and is then corrected.

use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use tokio::time::sleep;

use crate::agent::Agent;
use crate::api::{Api, items, unix_ms};
use crate::workload::Workload;
use crate::world::{HOME, World, scenario, until};

#[test]
fn clock_jumps_leave_cluster_time_schedules_and_secrets_intact() {
    scenario(3, async |world| {
        let mut workload = Box::pin(Workload::create(&world)).await;
        for hours in [2, 30 * 24, -30 * 24] {
            world.step_clock(world.leader().await, hours * 3_600);
            workload.run(Duration::from_secs(5)).await;
            world.heal();
            world.await_voters().await;
        }
        workload.check_recovery().await;
    });
}

#[test]
fn a_stack_continues_while_the_leaders_clock_is_weeks_ahead() {
    scenario(3, async |world| {
        let (api, leader) = (world.api(), world.leader().await);
        // Each topic in the stack depends on the previous one, so most topics are created after the leader's clock has
        // jumped.
        let topic = |number: usize| {
            let before = Vec::from_iter(number.checked_sub(1).map(|before| format!("T{before}")));
            (format!("T{number}"), json!({"Type": "AWS::SNS::Topic", "DependsOn": before}))
        };
        let template = json!({"Resources": serde_json::Map::from_iter((0..10).map(topic))}).to_string();
        api.must_call(
            "cloudformation.CreateStack",
            json!({"stack_name": "chain", "template_body": template}),
        )
        .await;
        world.step_clock(leader, 30 * 24 * 3_600);
        let status = until("the operation ends", async || {
            let read = api.must_call("cloudformation.DescribeStacks", json!({"stack_name": "chain"})).await;
            let status = items(&read["stacks"])[0]["stack_status"].to_string();
            ensure!(!status.contains("IN_PROGRESS"), "{read}");
            Ok(status)
        })
        .await;
        assert_eq!(status, r#""CREATE_COMPLETE""#);
    });
}

#[test]
fn a_controller_that_started_with_a_wrong_clock_cannot_move_cluster_time() {
    const MONTH_S: i64 = 30 * 24 * 3_600;
    scenario(3, async |world| {
        let (api, leader) = (world.api(), world.leader().await);
        let (restarted, third) = ((leader + 1) % 3, (leader + 2) % 3);
        world.crash(restarted);
        world.step_clock(restarted, MONTH_S);
        world.restart(restarted);
        world.partition(restarted, third);
        sleep(Duration::from_secs(2)).await;
        // This step does two things. It corrects the restarted controller's clock, a jump that no other controller can
        // confirm. It also moves the leader's clock to the wrong time that the restarted controller started with.
        world.step_clock(leader, MONTH_S);
        for _ in 0..5 {
            sleep(Duration::from_secs(1)).await;
            api.at(restarted)
                .try_call(
                    "ssm.PutParameter",
                    json!({"name": "during", "value": "1", "type": "String", "overwrite": true}),
                )
                .await;
        }
        world.heal();
        assert_cluster_time_is_right(&world, &api).await;
    });
}

#[test]
fn a_command_from_before_a_clock_correction_does_not_move_cluster_time() {
    scenario(3, async |world| {
        let (api, restarted) = (world.api(), (world.leader().await + 1) % 3);
        world.crash(restarted);
        world.step_clock(restarted, 300);
        world.restart(restarted);
        sleep(Duration::from_secs(1)).await;
        // While partitioned, the controller cannot confirm with its peers that its clock was corrected. So it
        // authenticates the agent with the corrected host clock, but timestamps the registration with the wrong clock
        // that it started with.
        world.others(restarted).for_each(|other| world.delay(restarted, other));
        world.step_clock(restarted, 0);
        let agent = Agent::new(&world, HOME, 1).start(restarted);
        sleep(Duration::from_millis(100)).await;
        world.heal();
        until("the agent has registered", async || {
            ensure!(agent.has_session());
            Ok(())
        })
        .await;
        sleep(Duration::from_secs(3)).await;
        assert_cluster_time_is_right(&world, &api).await;
    });
}

async fn assert_cluster_time_is_right(world: &World, api: &Api) {
    api.must_call("ssm.PutParameter", json!({"name": "after", "value": "1", "type": "String"})).await;
    let read = api.must_call("ssm.GetParameter", json!({"name": "after"})).await;
    assert!(unix_ms(&read["parameter"]["last_modified_date"]).abs_diff(world.now_ms()) < 60_000, "{read}");
}
