//! Stops the only task of a site that writes to a volume, in every way, under clients. The oracle looks only at what becomes
//! of their requests: they wait during a planned stop, and at no other time.

use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use serde_json::json;
use tokio::time::sleep;

use super::shop::{Shop, definition};
use crate::agent::Agent;
use crate::agent::version::{PORT, Version};
use crate::proxy::Proxy;
use crate::proxy::clients::Clients;
use crate::proxy::clients::Fate::{self, Answered, Held, Refused};
use crate::world::{HOME, World, scenario, until};

/// Long enough for the slowest start, and for a verdict on a broken version.
const WATCH: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
enum Stop {
    Deploy(Version),
    /// Deploys a good version while the outage of a version that was rolled back is still open.
    DeployAfterRollback,
    ForceDeployment,
    ByUser,
    ScaleToZero,
}

struct Site<'a> {
    world: &'a World,
    shop: &'a Shop,
    clients: &'a Clients,
    number: usize,
}

#[test]
fn requests_wait_during_a_planned_stop_and_fail_at_once_when_no_task_is_expected() {
    let rows: [(Stop, &[Fate]); 10] = [
        (Stop::Deploy(Version::Good), &[Answered, Held, Answered]),
        (Stop::Deploy(Version::StartsSlowly), &[Answered, Held, Answered]),
        (Stop::ForceDeployment, &[Answered, Held, Answered]),
        (Stop::ByUser, &[Answered, Held, Answered]),
        (Stop::ScaleToZero, &[Answered, Refused]),
        (Stop::Deploy(Version::ExitsAtOnce), &[Answered, Held, Refused]),
        (Stop::Deploy(Version::ListensOnLoopback), &[Answered, Held, Refused]),
        (Stop::Deploy(Version::ExitsLate), &[Answered, Held, Answered, Refused, Answered, Refused, Answered]),
        (Stop::Deploy(Version::ExitsBeforeWriting), &[Answered, Held, Answered]),
        (Stop::DeployAfterRollback, &[Answered, Held, Answered]),
    ];
    scenario(1, async move |world| {
        let agent = Agent::new(&world, HOME, 1).with_volumes().with_secrets_and_standby().start(0);
        let (shop, clients) = (Shop::on(&world, agent.clone()).await, Rc::new(Clients::of(&agent)));
        Proxy::start(&world, HOME, 1, 0).serve(&clients);
        let sites = rows.into_iter().enumerate().map(|(number, (stop, expected))| {
            Site { world: &world, shop: &shop, clients: &clients, number }.run(stop, expected)
        });
        join_all(sites).await;
    });
}

impl Site<'_> {
    fn name(&self) -> String {
        format!("site{}x", self.number)
    }

    async fn run(self, stop: Stop, expected: &[Fate]) {
        let name = self.name();
        self.deploy(Version::Good, 1).await;
        self.shop.ended(&name).await;
        until("the first version serves", async || {
            anyhow::ensure!(self.clients.take_fates(&name) == [Answered]);
            Ok(())
        })
        .await;
        sleep(Duration::from_millis(2_000 + self.world.entropy().below(5_000))).await;

        self.stop(stop).await;
        sleep(WATCH).await;
        assert_eq!(self.clients.take_fates(&name), expected, "{stop:?}");
    }

    async fn stop(&self, stop: Stop) {
        let (name, api) = (self.name(), &self.shop.api);
        let (operation, request) = match stop {
            Stop::Deploy(version) => return self.deploy(version, 2).await,
            Stop::DeployAfterRollback => return self.deploy_after_rollback().await,
            Stop::ForceDeployment => {
                ("ecs.UpdateService", json!({"service": name, "force_new_deployment": true}))
            }
            Stop::ScaleToZero => ("ecs.UpdateService", json!({"service": name, "desired_count": 0})),
            Stop::ByUser => {
                let listed = api.must_call("ecs.ListTasks", json!({"service_name": name})).await;
                ("ecs.StopTask", json!({"task": listed["task_arns"][0]}))
            }
        };
        api.must_call(operation, request).await;
    }

    async fn deploy_after_rollback(&self) {
        let name = self.name();
        self.deploy(Version::ExitsBeforeWriting, 2).await;
        self.shop.ended(&name).await;
        until("the first version serves again", async || {
            anyhow::ensure!(self.clients.take_fates(&name) == [Answered]);
            Ok(())
        })
        .await;
        sleep(Duration::from_secs(5)).await;

        let described = self.shop.api.must_call("ecs.DescribeServices", json!({"services": [name]})).await;
        assert!(described["services"][0]["outage"].is_object(), "{described}");
        self.deploy(Version::Good, 3).await;
    }

    async fn deploy(&self, version: Version, tag: u32) {
        let name = self.name();
        let mut task =
            definition(&name, &format!("{}:{tag}", version.image()), Some(&format!("{name}_data")));
        task["container_definitions"][0]["port_mappings"] = json!([{"container_port": PORT, "host_port": 0}]);
        let service = json!({
            "request": {"service_name": name, "task_definition": name, "desired_count": 1},
            "ports": [{"container_port": PORT, "port": 8000 + self.number}],
        });
        let content = json!({"task_definitions": [task], "services": [service]});
        self.shop
            .submit(
                json!({"project": name, "client_token": tag.to_string(), "content": content, "options": {}}),
            )
            .await;
    }
}
