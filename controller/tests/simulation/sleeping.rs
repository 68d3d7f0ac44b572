//! Scenarios with services that sleep when idle, or expire.

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::agent::Agent;
use crate::api::{Api, items};
use crate::proxy::{Load, Proxy};
use crate::workload::resources;
use crate::world::{HOME, scenario, until};

/// Well above the idle time.
const LONG: Duration = Duration::from_secs(30);

async fn create(api: &Api) {
    resources::definition(api, "web", "web").await;
    let group = resources::target_group(api, "web", 8080).await;
    let service = json!({
        "service_name": "web", "task_definition": "web", "desired_count": 2, "idle_seconds": 10,
        "load_balancers": [{"target_group_arn": group, "container_name": "main", "container_port": 80}],
    });
    api.must_call("ecs.CreateService", service).await;
}

async fn describe(api: &Api) -> Value {
    api.must_call("ecs.DescribeServices", json!({"services": ["web"]})).await["services"][0].take()
}

async fn update(api: &Api, mut request: Value) {
    request["service"] = json!("web");
    api.must_call("ecs.UpdateService", request).await;
}

async fn until_running(api: &Api, count: u32) {
    until("the service sleeps or wakes", async || {
        let it = describe(api).await;
        ensure!(it["running_count"] == count && (it["sleeping"] == true) == (count == 0), "{it}");
        Ok(())
    })
    .await;
}

async fn activities(api: &Api) -> usize {
    let read =
        api.must_call("autoscaling.DescribeScalingActivities", json!({"service_namespace": "ecs"})).await;
    items(&read["scaling_activities"]).len()
}

#[test]
fn a_service_sleeps_when_all_proxies_are_idle_and_wakes_once_without_its_leader() {
    scenario(3, async |world| {
        let api = world.api();
        Agent::new(&world, HOME, 1).start(0);
        let proxies = [0_u8, 1, 2].map(|number| Proxy::start(&world, HOME, number + 1, number.into()));
        create(&api).await;
        for load in [Load::Requests, Load::Silent] {
            proxies[1].set_load(load);
            sleep(LONG).await;
            assert_eq!(activities(&api).await, 0);
        }
        proxies[1].set_load(Load::Idle);
        until_running(&api, 0).await;
        world.crash(world.leader().await);
        proxies.iter().for_each(|proxy| proxy.set_load(Load::Requests));
        until_running(&api, 2).await;
        assert_eq!(activities(&api).await, 2);
    });
}

#[test]
fn changes_wake_a_sleeping_service_but_nothing_wakes_a_stopped_one() {
    scenario(1, async |world| {
        let api = world.api();
        Agent::new(&world, HOME, 1).start(0);
        let proxy = Proxy::start(&world, HOME, 1, 0);
        create(&api).await;
        for change in [json!({"force_new_deployment": true}), json!({"idle_seconds": 0})] {
            until_running(&api, 0).await;
            update(&api, change).await;
            until_running(&api, 2).await;
        }
        update(&api, json!({"idle_seconds": 10})).await;
        until_running(&api, 0).await;
        for minimum in [3, 0] {
            let target = json!({
                "service_namespace": "ecs", "scalable_dimension": "ecs:service:DesiredCount",
                "resource_id": "service/default/web", "min_capacity": minimum, "max_capacity": 5,
            });
            api.must_call("autoscaling.RegisterScalableTarget", target).await;
            until_running(&api, minimum).await;
        }
        assert!(proxy.holds_requests());
        api.call("ecs.DeleteService", json!({"service": "web"})).await.unwrap_err();

        update(&api, json!({"desired_count": 0})).await;
        update(&api, json!({"force_new_deployment": true, "expires_in_seconds": 45})).await;
        proxy.set_load(Load::Requests);
        sleep(LONG).await;
        let it = describe(&api).await;
        assert!(it["desired_count"] == 0 && it["sleeping"].is_null() && it["status"] == "ACTIVE", "{it}");
        assert!(!proxy.holds_requests());
        sleep(LONG).await;
        assert_eq!(describe(&api).await["status"], "INACTIVE");
    });
}
