//! Deploys every kind of version over a good one, under clients and while the leader restarts. The oracles look only at the
//! containers, at what clients have reached, and at the results of the releases.

use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::shop::{Shop, definition};
use crate::agent::Agent;
use crate::agent::version::{PORT, SECOND_PORT, Version};
use crate::api::items;
use crate::proxy::Proxy;
use crate::proxy::clients::Clients;
use crate::world::{HOME, World, scenario, until};

/// Long enough for the latest crash to come twice.
const BAKE_SECONDS: u64 = 30;

struct Project<'a> {
    world: &'a World,
    shop: &'a Shop,
    clients: &'a Clients,
    number: usize,
    count: usize,
    /// The first version, and the one that replaces it.
    versions: [Version; 2],
}

#[test]
fn a_release_that_stays_successful_serves_and_one_that_fails_leaves_the_good_version() {
    scenario(1, async |world| {
        let agent = Agent::new(&world, HOME, 1).with_health_checks().start(0);
        let (shop, clients) = (Shop::on(&world, agent.clone()).await, Rc::new(Clients::of(&agent)));
        Proxy::start(&world, HOME, 1, 0).serve(&clients);
        let just_as_bad = [Version::AnswersErrors, Version::ExitsLate].map(|version| [version; 2]);
        let pairs = Version::ALL.map(|version| [Version::Good, version]).into_iter().chain(just_as_bad);
        let projects = pairs.enumerate().map(|(number, versions)| {
            let count = world.choose(&[1, 2]);
            Project { world: &world, shop: &shop, clients: &clients, number, count, versions }.run()
        });
        let restart = async {
            sleep(Duration::from_secs(10 + world.entropy().below(50))).await;
            world.crash(0);
            sleep(Duration::from_secs(1)).await;
            world.restart(0);
        };
        tokio::join!(join_all(projects), restart);
    });
}

/// Returns what the reason of the release must say, or `None` if the version is good.
fn cause(version: Version) -> Option<&'static str> {
    match version {
        Version::Good | Version::StartsSlowly | Version::Maintenance | Version::FinishesWork => None,
        Version::ExitsAtOnce | Version::ExitsBeforeWriting | Version::ExitsSoon | Version::ExitsLate => {
            Some("container main exited with 1")
        }
        Version::RunsOutOfMemory => Some("killed at its limit of 8 MiB"),
        Version::FailsItsCheck => Some("fails its health check"),
        Version::ListensOnLoopback => Some("listens on 127.0.0.1:80, so other hosts cannot reach it"),
        Version::HidesSecondPort => Some("listens on 127.0.0.1:81, so other hosts cannot reach it"),
        Version::AnswersErrors => Some("with status 500"),
        Version::Migrates | Version::FailsToMigrate => unreachable!("a job is no server"),
    }
}

impl Project<'_> {
    fn name(&self) -> String {
        format!("site{}x", self.number)
    }

    async fn run(self) {
        let ([first, next], name) = (self.versions, self.name());
        self.deploy(first, 1, false).await;
        if first != Version::Good {
            until("the first version has shown its fault", async || {
                anyhow::ensure!(self.release(1).await["status"] == "FAILED", "{first:?} has passed");
                Ok(())
            })
            .await;
        }
        let rolls_back = self.world.choose(&[false, true]);
        self.deploy(next, 2, rolls_back).await;
        let at_its_end = self.release(2).await;
        sleep(Duration::from_secs(if rolls_back { 10 } else { 2 * BAKE_SECONDS + 10 })).await;
        let release = self.release(2).await;
        assert!(
            !rolls_back || at_its_end["status"] == release["status"],
            "it did not wait for the bake: {release}"
        );
        let Some(cause) = cause(next).filter(|_| first != next) else {
            assert_eq!(release["status"], "SUCCEEDED", "a false alarm for {next:?}: {release}");
            return self.until_only(next).await;
        };
        assert_eq!(release["status"], "FAILED", "a false success for {next:?}: {release}");
        assert!(release["reason"].as_str().unwrap().contains(cause), "{next:?}: {release}");
        self.until_only(first).await;
        let is_ever_ready = matches!(next, Version::ExitsSoon | Version::ExitsLate | Version::AnswersErrors);
        assert_eq!(self.clients.have_reached(&name, next), is_ever_ready, "{next:?}");
        if next != Version::ExitsLate && next != Version::AnswersErrors {
            assert_eq!(self.starts_of(first), self.count, "a good task was stopped for {next:?}");
        }
    }

    async fn deploy(&self, version: Version, tag: u32, rolls_back: bool) {
        let name = self.name();
        let mut task = definition(&name, &format!("{}:{tag}", version.image()), None);
        let mut service =
            json!({"request": {"service_name": name, "task_definition": name, "desired_count": self.count}});
        let ports: &[u16] = match self.versions[1] {
            Version::FinishesWork => &[],
            Version::HidesSecondPort | Version::StartsSlowly => &[PORT, SECOND_PORT],
            _ => &[PORT],
        };
        let mappings = ports.iter().map(|port| json!({"container_port": port, "host_port": 0}));
        task["container_definitions"][0]["port_mappings"] = mappings.collect();
        let published =
            |port: &u16| json!({"container_port": port, "port": usize::from(*port) * 100 + self.number});
        service["ports"] = ports.iter().map(published).collect();
        if version == Version::FailsItsCheck {
            task["container_definitions"][0]["health_check"] =
                json!({"command": ["CMD", "check"], "interval": 5});
        }
        let request = json!({
            "project": name, "client_token": tag.to_string(), "content": {"task_definitions": [task], "services": [service]},
            "options": {"bake_seconds": BAKE_SECONDS, "rollback_on_failure": rolls_back},
        });
        self.shop.submit(request).await;
        self.shop.ended(&name).await;
    }

    async fn release(&self, number: u32) -> Value {
        let listed = self.shop.api.must_call("admin.ListReleases", json!({"project": self.name()})).await;
        items(&listed["releases"]).iter().find(|release| release["number"] == number).unwrap().clone()
    }

    async fn until_only(&self, version: Version) {
        until("only the right version runs", async || {
            let running = self.shop.agent.containers(Some(&format!("service:{}", self.name())));
            let versions = Vec::from_iter(running.iter().map(|(container, _)| container.version));
            anyhow::ensure!(versions == vec![version; self.count], "{versions:?} instead of {version:?}");
            Ok(())
        })
        .await;
    }

    fn starts_of(&self, version: Version) -> usize {
        let (group, starts) = (format!("service:{}", self.name()), self.shop.agent.starts());
        let own = starts.iter().filter(|start| start.task.group == group);
        let definitions = own.filter_map(|start| start.task.task_definition.as_ref());
        definitions.filter(|task| task.container_definitions[0].image().starts_with(&version.image())).count()
    }
}
