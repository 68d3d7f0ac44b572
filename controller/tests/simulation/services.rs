//! Scenarios with services whose tasks depend on a capacity provider or on a target group.

use anyhow::ensure;
use serde_json::{Value, json};

use crate::agent::Agent;
use crate::api::items;
use crate::proxy::Proxy;
use crate::workload::resources;
use crate::world::{ACCOUNT, HOME, scenario, until};

#[test]
fn a_first_release_agent_runs_the_tasks_of_its_capacity_provider() {
    scenario(1, async |world| {
        let api = world.api();
        let old = Agent::new(&world, HOME, 1).of_first_release().start(0);
        let other = Agent::new(&world, HOME, 2).start(0);
        let group = json!({"auto_scaling_group_arn": format!("arn:aws:autoscaling:{HOME}:{ACCOUNT}:pool")});
        api.must_call(
            "ecs.CreateCapacityProvider",
            json!({"name": "pool", "auto_scaling_group_provider": group}),
        )
        .await;
        let strategy = json!([{"capacity_provider": "pool", "weight": 1}]);
        let request = json!({"cluster": "default", "capacity_providers": ["pool"], "default_capacity_provider_strategy": strategy});
        api.must_call("ecs.PutClusterCapacityProviders", request).await;
        let attribute =
            json!({"name": "berth.capacity-provider", "value": "pool", "target_id": old.instance_id()});
        until("the host is in the pool", async || {
            Ok(api.call("ecs.PutAttributes", json!({"attributes": [attribute]})).await?)
        })
        .await;
        resources::definition(&api, "web", "web").await;
        api.must_call(
            "ecs.CreateService",
            json!({"service_name": "web", "task_definition": "web", "desired_count": 3}),
        )
        .await;
        until("the old agent runs all tasks", async || {
            assert_eq!(other.running("service:web"), 0);
            let read = api.must_call("ecs.DescribeServices", json!({"services": ["web"]})).await;
            ensure!(read["services"][0]["running_count"] == 3 && old.running("service:web") == 3, "{read}");
            Ok(())
        })
        .await;
    });
}

#[test]
fn target_health_lists_an_old_revisions_tasks_in_their_own_group() {
    scenario(1, async |world| {
        let api = world.api();
        let agent = Agent::new(&world, HOME, 1).start(0);
        Proxy::start(&world, HOME, 1, 0);
        let old = resources::balanced_service(&api).await;
        let new = resources::target_group(&api, "new", 8081).await;
        let targets = async |group: &Value| {
            let read = api.must_call("elb.DescribeTargetHealth", json!({"target_group_arn": group})).await;
            items(&read["descriptions"]).len()
        };
        until("the tasks are registered", async || {
            ensure!(targets(&old).await == 2);
            Ok(())
        })
        .await;
        // With the agent cut off, no new task starts. The service therefore keeps running its old revision, although
        // that revision's target group has been replaced.
        agent.set_cut_off(true);
        let balancer = json!({"target_group_arn": new, "container_name": "main", "container_port": 80});
        api.must_call(
            "ecs.UpdateService",
            json!({"service": "web", "load_balancers": {"items": [balancer]}}),
        )
        .await;
        assert_eq!((targets(&old).await, targets(&new).await), (2, 0));
    });
}
