//! Scenarios in which a chat hears of outages and alarms.

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::agent::Agent;
use crate::api::Api;
use crate::external::HEALTHY;
use crate::workload::resources;
use crate::world::{HOME, World, scenario, until};

const NAME: &str = "berth-notifications";

#[test]
fn an_outage_sends_one_message_and_one_recovery_across_leaders() {
    scenario(3, async |world| {
        let api = world.api();
        let agent = Agent::new(&world, HOME, 1).start(0);
        notify_as_before_outages(&api).await;
        resources::definition(&api, "web", "web").await;
        let request = json!({"service_name": "web", "task_definition": "web", "desired_count": 1});
        api.must_call("ecs.CreateService", request).await;
        let service = async || {
            api.must_call("ecs.DescribeServices", json!({"services": ["web"]})).await["services"][0].take()
        };
        until("the service is steady", async || {
            ensure!(service().await["steady"] == true);
            Ok(())
        })
        .await;

        // The only host is never declared lost, and each new leader has to notice its silence again.
        agent.set_cut_off(true);
        replace_leader(&world).await;
        hear(&world, "chat", "is down: 1 of 1 running. It has no healthy task. Its host does not respond")
            .await;
        replace_leader(&world).await;
        sleep(Duration::from_secs(20)).await;
        assert_eq!(service().await["outage"]["cause"], "NO_HEALTHY_TASK");
        agent.set_cut_off(false);
        replace_leader(&world).await;
        hear(&world, "chat", "Resolved after").await;
        replace_leader(&world).await;
        assert!(service().await["outage"].is_null());
        let all = world.external().accepted(&format!("{HEALTHY}/chat"), "");
        assert_eq!(all.len(), 2, "{all:?}");
    });
}

#[test]
fn a_time_without_a_quorum_stops_the_heartbeat_and_is_reported_when_it_ends() {
    scenario(3, async |world| {
        let (api, monitor) = (world.api(), format!("{HEALTHY}/monitor"));
        let count = |url: &str| world.external().accepted(url, "").len();
        notify_as_before_outages(&api).await;
        api.must_call(
            "admin.UpdateNotificationSettings",
            json!({"installation": "shop", "heartbeat_url": monitor}),
        )
        .await;
        sleep(Duration::from_secs(70)).await;
        assert_eq!(count(&monitor), 2);

        world.others(world.leader().await).for_each(|follower| world.crash(follower));
        sleep(Duration::from_secs(130)).await;
        assert_eq!(count(&monitor), 2);
        world.heal();
        hear(&world, "chat", "[shop] Resolved after 2m: the controllers were off or had no quorum").await;

        let follower = world.others(world.leader().await).next().unwrap();
        world.crash(follower);
        hear(&world, "chat", &format!("Failed: controller controller-{follower}:7400 is unreachable. Cure:"))
            .await;
        world.heal();
        hear(&world, "chat", "is unreachable. (controller-down:").await;
        assert!(count(&monitor) > 2 && count(&format!("{HEALTHY}/chat")) == 3);
    });
}

#[test]
fn set_alarm_state_runs_all_actions_before_an_evaluation_undoes_it() {
    scenario(1, async |world| {
        let api = world.api();
        let actions = json!([notify_as_before_outages(&api).await, format!("{HEALTHY}/url")]);
        let metric = json!({
            "alarm_name": "errors", "namespace": "shop", "metric_name": "Errors", "statistic": "Sum", "period": 60,
            "evaluation_periods": 1, "threshold": 1, "comparison_operator": "GreaterThanThreshold", "alarm_actions": actions,
        });
        api.must_call("cloudwatch.PutMetricAlarm", metric).await;
        for (name, rule) in [("parent", "ALARM(errors)"), ("never", "FALSE")] {
            let composite = json!({"alarm_name": name, "alarm_rule": rule, "alarm_actions": actions});
            api.must_call("cloudwatch.PutCompositeAlarm", composite).await;
        }
        sleep(Duration::from_secs(1)).await;
        for name in ["errors", "never"] {
            let state = json!({"alarm_name": name, "state_value": "ALARM", "state_reason": "a test"});
            api.must_call("cloudwatch.SetAlarmState", state).await;
        }
        for name in ["errors", "parent", "never"] {
            hear(&world, "chat", &format!("Alarm {name} is ALARM")).await;
            hear(&world, "url", &format!(r#""alarmName":"{name}""#)).await;
        }
        until("the alarm is evaluated again", async || {
            let read = api.must_call("cloudwatch.DescribeAlarms", json!({})).await;
            ensure!(read["metric_alarms"][0]["state_value"] == "INSUFFICIENT_DATA", "{read}");
            Ok(())
        })
        .await;
    });
}

/// Sets up a webhook with a rule that lacks the outage events, as earlier releases did. Returns the topic's ARN.
async fn notify_as_before_outages(api: &Api) -> Value {
    let policy = json!({"Version": "2012-10-17", "Statement": [{
        "Effect": "Allow", "Action": "sns:Publish", "Resource": "*",
        "Principal": {"Service": ["events.amazonaws.com", "cloudwatch.amazonaws.com"]},
    }]});
    let request = json!({"name": NAME, "attributes": {"Policy": policy.to_string()}});
    let topic = api.must_call("sns.CreateTopic", request).await["topic_arn"].take();
    let request = json!({"topic_arn": topic, "protocol": "chat", "endpoint": format!("{HEALTHY}/chat")});
    api.must_call("sns.Subscribe", request).await;
    let pattern = json!({"source": ["aws.ecs"], "detail": {"eventName": ["SERVICE_TASK_START_IMPAIRED"]}});
    let rule = json!({"name": NAME, "event_pattern": pattern.to_string(), "description": "Managed by `berth notify`."});
    api.must_call("events.PutRule", rule).await;
    api.must_call("events.PutTargets", json!({"rule": NAME, "targets": [{"id": "topic", "arn": topic}]}))
        .await;
    topic
}

async fn hear(world: &World, path: &str, text: &str) {
    until(text, async || {
        ensure!(!world.external().accepted(&format!("{HEALTHY}/{path}"), text).is_empty());
        Ok(())
    })
    .await;
}

/// Crashes the leader once it has recorded its deliveries. One that is in flight would be repeated.
async fn replace_leader(world: &World) {
    sleep(Duration::from_secs(5)).await;
    world.crash(world.leader().await);
    sleep(Duration::from_secs(3)).await;
    world.heal();
    world.await_voters().await;
}
