//! Random sequences of what two users do to one project at once, while leaders crash. The oracles use only the API's
//! responses and the tasks that the agent has started.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::shop::{Shop, definition, request};
use crate::agent::has_command;
use crate::api::items;
use crate::world::{World, scenario};

/// The sequences of one seed, each with a project of its own. They share the cost of the simulated time.
const SEQUENCES: usize = 10;
const STEPS_PER_USER: usize = 4;
const TIMEOUT_SECONDS: u32 = 120;

struct Sequence<'a> {
    world: &'a World,
    shop: &'a Shop,
    project: String,
    counter: Cell<u32>,
    /// The image of each acknowledged release, by its number.
    images: RefCell<BTreeMap<u64, String>>,
    /// The acknowledged variables of `web`, each with the image that the service had then, and the last release that had ended.
    variables: RefCell<Vec<(String, Value, u64)>>,
}

#[test]
fn no_volume_gets_a_second_writer_no_change_is_lost_and_every_release_ends() {
    scenario(3, async |world| {
        let shop = Shop::new(&world).await;
        let sequences = join_all((0..SEQUENCES).map(|number| {
            let (counter, images, variables) = Default::default();
            Sequence { world: &world, shop: &shop, project: format!("p{number}"), counter, images, variables }
                .run()
        }));
        let elections = async {
            for _ in 0..2 {
                sleep(Duration::from_millis(1_000 + world.entropy().below(7_000))).await;
                let leader = world.leader().await;
                world.crash(leader);
                sleep(Duration::from_secs(2)).await;
                world.restart(leader);
            }
        };
        tokio::join!(sequences, elections);
        check_starts(&shop);
    });
}

/// No sequence declares that a volume is shared.
fn check_starts(shop: &Shop) {
    let mut writers = BTreeMap::new();
    let starts = shop.agent.starts();
    for start in &starts {
        let Some(volume) = start.task.task_definition.as_ref().unwrap().volumes.first() else { continue };
        let rival =
            start.beside.iter().filter_map(|id| writers.get(id)).find(|(_, its)| *its == volume.name());
        assert_eq!(rival, None, "{} has started beside another writer", start.task.group);
        writers.insert(&start.task.task_id, (&start.task.group, volume.name()));
    }
    assert!(writers.len() > SEQUENCES && starts.iter().any(|it| has_command(&it.task)));
}

impl Sequence<'_> {
    async fn run(self) {
        self.deploy("db", false).await;
        let user = async || {
            for _ in 0..STEPS_PER_USER {
                sleep(Duration::from_millis(self.world.choose(&[0, 0, 100, 2_000, 8_000]))).await;
                Box::pin(self.step()).await;
            }
        };
        tokio::join!(user(), user());
        self.shop.ended(&format!("{}x", self.project)).await;
        self.check(&self.shop.ended(&self.project).await).await;
    }

    async fn step(&self) {
        let (project, database) = (&self.project, self.world.choose(&["db", "pg"]));
        let (service, volume) = (format!("{project}-{database}"), format!("{project}_data"));
        match self.world.entropy().below(13) {
            0..=3 => self.deploy(database, self.world.choose(&[true, true, false])).await,
            4..=6 => self.configure().await,
            7 | 8 => {
                let back = json!({"project": project, "release": self.world.choose(&[0, 0, 1, 2]), "client_token": self.unique(), "timeout_seconds": TIMEOUT_SECONDS});
                self.call("admin.RollBackProject", back).await;
            }
            9 => {
                // A careless preview names the volume of production.
                let mut preview = request(&format!("{project}x"), "db", ["preview"; 3]);
                preview["options"] = json!({"timeout_seconds": TIMEOUT_SECONDS});
                for one in preview["content"]["services"].as_array_mut().unwrap() {
                    one["request"]["expires_in_seconds"] = json!(600);
                }
                if self.world.choose(&[true, false]) {
                    preview["content"]["task_definitions"][0] =
                        definition(&format!("{project}x-db"), "preview", Some(&volume));
                }
                self.call("admin.DeployProject", preview).await;
            }
            10 => {
                let own = format!("{project}_stack");
                let stack = json!({"stack_name": project, "template_body": template(&format!("{service}-stack"), self.world.choose(&[&volume, &own]))});
                if self.call("cloudformation.CreateStack", stack.clone()).await.is_none() {
                    self.call("cloudformation.UpdateStack", stack).await;
                }
            }
            11 => {
                let copy = json!({"service_name": format!("{service}-copy"), "task_definition": service, "desired_count": 1, "tags": [{"key": "berth:manifest", "value": project}]});
                self.call("ecs.CreateService", copy).await;
            }
            _ if self.world.choose(&[true, false]) => {
                drop(self.call("ecs.DeleteService", json!({"service": service, "force": true})).await)
            }
            _ => drop(
                self.call("ecs.UpdateService", json!({"service": service, "force_new_deployment": true}))
                    .await,
            ),
        }
    }

    async fn deploy(&self, database: &str, prune: bool) {
        let image = self.unique();
        let mut all =
            request(&self.project, database, [self.world.choose(&["db:1", "db:1", "db:2"]), &image, &image]);
        (all["options"], all["client_token"]) =
            (json!({"prune": prune, "timeout_seconds": TIMEOUT_SECONDS}), json!(image));
        // Every other project is a manifest.
        if self.project.ends_with(['1', '3', '5', '7', '9']) {
            all["content"]["compose_project"] = json!("");
        }
        if let Some(response) = self.call("admin.DeployProject", all).await {
            assert_eq!(
                self.images.borrow_mut().insert(response["release"]["number"].as_u64().unwrap(), image),
                None
            );
        }
    }

    async fn configure(&self) {
        let (name, project) = (self.unique(), json!({"project": self.project}));
        let listed = self.shop.api.must_call("admin.ListReleases", project).await;
        let ended = items(&listed["releases"])
            .iter()
            .find(|it| it["status"] != "IN_PROGRESS")
            .map_or(0, |it| it["number"].as_u64().unwrap());
        let change = json!({"service": format!("{}-web", self.project), "changes": {"environment": [{"name": name, "value": "1"}]}});
        if let Some(mut response) = self.call("admin.ConfigureService", change).await {
            self.variables.borrow_mut().push((name, response["container"]["image"].take(), ended));
        }
    }

    async fn check(&self, releases: &[Value]) {
        let (mut images, history) = (self.images.take(), json!(releases));
        let number = |release: &Value| release["number"].as_u64().unwrap();
        assert!(
            images.keys().all(|it| releases.iter().any(|release| number(release) == *it)),
            "a release is lost: {history}"
        );
        for release in releases {
            images.extend(release["rollback_to"].as_u64().map(|to| (number(release), images[&to].clone())));
            let reason = release["reason"].as_str().unwrap_or_default();
            let is_caused_by_users = ["write to volume", "deleted"].iter().any(|it| reason.contains(it))
                || (reason.contains("timed out") && self.has_lost_volume());
            assert!(release["status"] != "FAILED" || is_caused_by_users, "{release}");
        }
        let web = self.shop.container(&format!("{}-web", self.project)).await;
        if let Some(last) = releases.last().filter(|it| it["status"] == "SUCCEEDED") {
            let worker = self.shop.container(&format!("{}-worker", self.project)).await;
            assert_eq!([&web["image"], &worker["image"]], [&images[&number(last)]; 2], "{history}");
        }
        // Only a later release may remove a variable. It then brings another image, unless it is a rollback.
        for (name, image, earlier) in self.variables.take() {
            let is_replaced = web["image"] != image
                || releases.iter().any(|it| number(it) > earlier && !it["rollback_to"].is_null());
            assert!(
                is_replaced || items(&web["environment"]).iter().any(|it| it["name"] == name),
                "{name} is lost: {web} {history}"
            );
        }
    }

    /// If two writers are created at once, both requests may pass. Only one starts, which need not be the project's database.
    fn has_lost_volume(&self) -> bool {
        let (project, starts) = (&self.project, self.shop.agent.starts());
        let mut writers = starts.iter().filter(|it| {
            it.task
                .task_definition
                .as_ref()
                .unwrap()
                .volumes
                .iter()
                .any(|volume| volume.name() == format!("{project}_data"))
        });
        writers.next_back().is_some_and(|it| {
            ["db", "pg"].iter().all(|own| !it.task.group.ends_with(&format!("{project}-{own}")))
        })
    }

    fn unique(&self) -> String {
        format!("v{}", self.counter.replace(self.counter.get() + 1))
    }

    async fn call(&self, operation: &str, request: Value) -> Option<Value> {
        self.shop.call(operation, request).await.ok()
    }
}

fn template(service: &str, volume: &str) -> String {
    let container = json!({"Name": "main", "Image": "db:1", "Memory": 8, "MountPoints": [{"SourceVolume": volume, "ContainerPath": "/data"}]});
    let docker = json!({"Scope": "shared", "Autoprovision": true, "Labels": {"berth.volume": volume}});
    let task = json!({"ContainerDefinitions": [container], "Volumes": [{"Name": volume, "DockerVolumeConfiguration": docker}]});
    let resources = json!({
        "Task": {"Type": "AWS::ECS::TaskDefinition", "Properties": task},
        "Service": {"Type": "AWS::ECS::Service", "Properties": {"ServiceName": service, "TaskDefinition": {"Ref": "Task"}, "DesiredCount": 1}},
    });
    json!({"Resources": resources}).to_string()
}
