//! A project with a database, and the calls that the tests of releases share.

use std::rc::Rc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::sleep;
use tonic::{Code, Status};

use crate::agent::{Agent, has_command};
use crate::api::{Api, is_temporary, items};
use crate::proxy::Proxy;
use crate::proxy::clients::Clients;
use crate::world::{HOME, World, until};

pub(super) struct Shop {
    pub(super) api: Api,
    pub(super) agent: Agent,
}

pub(super) fn definition(family: &str, image: &str, volume: Option<&str>) -> Value {
    let mut all =
        json!({"family": family, "container_definitions": [{"name": "main", "image": image, "memory": 8}]});
    if let Some(volume) = volume {
        let docker =
            json!({"scope": "SCOPE_SHARED", "autoprovision": true, "labels": {"berth.volume": volume}});
        all["volumes"] = json!([{"name": volume, "docker_volume_configuration": docker}]);
        all["container_definitions"][0]["mount_points"] =
            json!([{"source_volume": volume, "container_path": "/data"}]);
    }
    all
}

/// Returns the request for three services, each of which waits for the one before it. `web` has a release command.
pub(super) fn request(project: &str, database: &str, images: [&str; 3]) -> Value {
    let (names, volume) =
        ([database, "web", "worker"].map(|it| format!("{project}-{it}")), format!("{project}_data"));
    let definitions = [0, 1, 2].map(|at| definition(&names[at], images[at], (at == 0).then_some(&volume)));
    let mut services = names
        .each_ref()
        .map(|name| json!({"request": {"service_name": name, "task_definition": name, "desired_count": 1}}));
    services[1]["depends_on"] = json!([{"service": names[0], "goal": "SERVICE_GOAL_HEALTHY"}]);
    services[2]["depends_on"] = json!([{"service": names[1], "goal": "SERVICE_GOAL_STARTED"}]);
    let command = berth_proto::convention::Release {
        container: "main".to_owned(),
        command: vec!["migrate".to_owned()],
        timeout_minutes: 1,
    };
    services[1]["request"]["deployment_configuration"] =
        json!({"lifecycle_hooks": [crate::api::to_json(&command.hook())]});
    json!({"project": project, "content": {"compose_project": project, "task_definitions": definitions, "services": services}, "options": {}})
}

impl Shop {
    pub(super) async fn new(world: &World) -> Self {
        Self::on(world, Agent::new(world, HOME, 1).with_volumes().stopping_slowly().start(0)).await
    }

    /// Returns a shop whose host reports digests, and whose proxy checks the containers.
    pub(super) async fn with_registry(world: &World) -> Self {
        let agent = Agent::new(world, HOME, 1)
            .with_volumes()
            .with_secrets_and_standby()
            .with_digests()
            .stopping_slowly()
            .start(0);
        Proxy::start(world, HOME, 1, 0).serve(&Rc::new(Clients::of(&agent)));
        Self::on(world, agent).await
    }

    pub(super) async fn on(world: &World, agent: Agent) -> Self {
        let shop = Self { api: world.api(), agent };
        until("projects can be deployed", async || {
            anyhow::ensure!(shop.agent.has_session());
            Ok(shop
                .api
                .call("admin.DeployProject", json!({"project": "none", "content": {}, "plan_only": true}))
                .await?)
        })
        .await;
        shop
    }

    pub(super) async fn submit(&self, request: Value) -> Value {
        self.api.must_call("admin.DeployProject", request).await
    }

    /// Repeats a call until it is acknowledged or rejected.
    pub(super) async fn call(&self, operation: &str, request: Value) -> Result<Value, Status> {
        loop {
            match self.api.call(operation, request.clone()).await {
                Err(status) if is_temporary(&status) => sleep(Duration::from_millis(200)).await,
                Err(status) if status.code() == Code::Internal => panic!("{operation}: {status}"),
                result => return result,
            }
        }
    }

    /// Waits until all releases have ended, and returns them oldest first.
    pub(super) async fn ended(&self, project: &str) -> Vec<Value> {
        until("every release has ended", async || {
            let listed = self.api.call("admin.ListReleases", json!({"project": project})).await?;
            anyhow::ensure!(
                items(&listed["releases"]).iter().all(|it| it["status"] != "IN_PROGRESS"),
                "{listed}"
            );
            Ok(items(&listed["releases"]).iter().rev().cloned().collect())
        })
        .await
    }

    /// Checks the newest results of the project `shop`, and the images of its services.
    pub(super) async fn expect(&self, statuses: &[&str], images: [&str; 3]) -> Value {
        let mut releases = self.ended("shop").await;
        let all = Vec::from_iter(releases.iter().map(|it| it["status"].as_str().unwrap()));
        assert!(all.ends_with(statuses), "{all:?}: {}", json!(releases));
        for (name, image) in ["shop-db", "shop-web", "shop-worker"].into_iter().zip(images) {
            assert_eq!(self.container(name).await["image"], image, "{name}: {}", json!(releases));
        }
        releases.pop().unwrap()
    }

    /// Returns null unless the service is active.
    pub(super) async fn container(&self, service: &str) -> Value {
        let found =
            &self.api.must_call("ecs.DescribeServices", json!({"services": [service]})).await["services"][0];
        if found["status"] != "ACTIVE" {
            return Value::Null;
        }
        let request = json!({"task_definition": found["task_definition"]});
        self.api.must_call("ecs.DescribeTaskDefinition", request).await["task_definition"]["container_definitions"][0].take()
    }

    pub(super) fn migrations(&self) -> usize {
        self.agent.starts().iter().filter(|it| has_command(&it.task)).count()
    }

    pub(super) async fn conditions(&self) -> String {
        self.api.must_call("admin.ListConditions", json!({})).await["conditions"].to_string()
    }
}
