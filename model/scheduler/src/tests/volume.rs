//! Tests of persistent volumes and `atMostOne`, from request validation through the planner.

use std::time::Duration;

use berth_planners::Policy;
use berth_proto::agent::v1::PersistentVolume;
use berth_proto::volume::v1 as pb;
use berth_state::command::Command;
use berth_state::fixture::{self, Machine, SeededRng, service_key};
use berth_state::state::{Installation, State};
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, Ids, InstanceId};
use berth_types::ecs::command::SetInstanceStatus;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::instance_health::{Fault, FaultKind};
use berth_types::ecs::lease;
use berth_types::ecs::task::{DesiredStatus, Task};
use berth_types::volume::{self, Action, Source, Step, Volume};
use berth_validation::backup::recovery::Uptime;
use berth_validation::{Accepted, Admission, volume as validate};
use serde_json::{Value as Json, json};

use crate::tests::json::message;
use crate::tests::world::{World, verdict, with};

mod fellows;
mod groups;
mod host_names;
mod hosts;
mod replacement;
mod room;
mod writers;

/// A test cluster with three instances, the service planner, and simulated agents that start and stop tasks when the
/// test calls `obey`.
struct Cluster {
    machine: Machine,
    requests: World,
    ids: Ids,
    uptime: Uptime,
}

impl Cluster {
    fn new() -> Self {
        Self::at_level(berth_state::level::SUPPORTED)
    }

    fn at_level(level: u32) -> Self {
        let mut machine = Machine::new();
        machine.must_apply(Command::RaiseLevel(level));
        for (number, zone) in (1..).zip(["a", "b", "c"]) {
            let mut instance = fixture::instance(number, zone, 1000, 1000);
            for name in [
                volume::CAPABILITY,
                lease::CAPABILITY,
                "ecs.capability.docker-plugin.local",
                "ecs.capability.storage.ebs-task-volume-attach",
                "com.amazonaws.ecs.capability.docker-remote-api.1.18",
                "com.amazonaws.ecs.capability.docker-remote-api.1.25",
            ] {
                instance.attributes.put(name, None);
            }
            machine.register(instance);
        }
        Self { machine, requests: World::new(), ids: Ids::from_seed(7), uptime: Uptime::default() }
    }

    fn with_database() -> Self {
        let mut cluster = Self::new();
        cluster.create("db", &[("rows", true)], json!({})).unwrap();
        cluster.run();
        cluster
    }

    fn call<Q, T>(
        &mut self,
        validate: impl Fn(&Q, &State, &mut Admission) -> Accepted<T>,
        request: Q,
    ) -> Result<T, ApiError> {
        let installation = self.machine.state.clone().into();
        let mut admission = Admission { now: self.machine.now, installation, ..self.requests.admission() };
        let (subject, command) = validate(&request, &self.machine.state, &mut admission)?;
        self.machine.apply(command).map_err(|rejection| ApiError::client(rejection.to_string()))?;
        Ok(subject)
    }

    fn register(&mut self, definition: &Json) -> Result<(), ApiError> {
        self.call(
            |it, view, admission| berth_validation::ecs::task_definition::register(it, view, admission),
            message(definition),
        )
        .map(drop)
    }

    fn create(&mut self, name: &str, volumes: &[(&str, bool)], more: Json) -> Result<(), ApiError> {
        self.register(&definition(name, volumes))?;
        let request = with(&json!({"serviceName": name, "taskDefinition": name, "desiredCount": 1}), more);
        self.call(berth_validation::ecs::service::create, message(&request)).map(drop)
    }

    fn deploy(&mut self, name: &str, volumes: &[(&str, bool)]) {
        self.register(&definition(name, volumes)).unwrap();
        self.call(
            berth_validation::ecs::service::update,
            message(&json!({"service": name, "taskDefinition": name})),
        )
        .unwrap();
    }

    fn update(&mut self, name: &str, changes: Json) -> Result<(), ApiError> {
        self.call(berth_validation::ecs::service::update, message(&with(&json!({"service": name}), changes)))
            .map(drop)
    }

    fn remove(&mut self, name: &str) {
        self.machine.must_apply(Command::DeleteService(service_key(name)));
        self.run();
    }

    fn plan(&mut self) {
        let keys: Vec<_> = self.machine.state.services().map(|service| service.key.clone()).collect();
        for key in keys {
            let rests = (0..20).any(|_| {
                let plan = crate::service::plan(
                    &self.machine.state,
                    &key,
                    self.machine.now,
                    &Policy::default(),
                    &mut self.ids,
                );
                plan.commands.iter().for_each(|command| drop(self.machine.must_apply(command.clone())));
                plan.has_no_commands()
            });
            assert!(rests, "the planner does not come to rest");
        }
    }

    fn run_agents(&mut self) {
        let state = self.machine.state.clone();
        for task in state.tasks().filter(|task| !task.is_stopped() && state.is_reachable(task)) {
            if task.desired == DesiredStatus::Stopped {
                self.machine.end(task.id);
            } else if task.is_pending() {
                self.machine.run(task.id);
            }
        }
    }

    fn wait(&mut self, duration: Duration) {
        self.machine.now = self.machine.now.plus(duration);
        self.plan();
    }

    fn run(&mut self) {
        for _ in 0..6 {
            self.wait(Duration::from_secs(90));
            self.run_agents();
        }
    }

    fn live(&self, name: &str) -> Vec<Task> {
        self.machine
            .state
            .tasks_of(&service_key(name))
            .filter(|task| !task.is_stopped())
            .map(|task| (**task).clone())
            .collect()
    }

    fn only(&self, name: &str) -> Task {
        let mut live = self.live(name);
        assert_eq!(live.len(), 1, "{}", self.events(name));
        live.remove(0)
    }

    fn events(&self, name: &str) -> String {
        format!("{:?}", self.machine.state.service(&service_key(name)).unwrap().events)
    }

    fn volume(&self) -> &Volume {
        self.machine.state.volume(&ClusterName::new("default"), "rows").unwrap()
    }

    fn connect(&mut self, id: InstanceId, connected: bool) {
        self.machine.must_apply(Command::SetInstanceConnected { id, connected });
    }

    fn set_status(&mut self, id: InstanceId, status: InstanceStatus) {
        self.machine.must_apply(Command::SetInstanceStatus(SetInstanceStatus::new(vec![id], status)));
    }

    fn start_move(&mut self) -> Result<volume::Command, ApiError> {
        self.call(validate::start_move, pb::MoveVolumeRequest { name: "rows".into(), ..Default::default() })
    }

    fn release(&mut self, to: Option<InstanceId>) -> Result<volume::Command, ApiError> {
        let container_instance = to.map(|id| id.to_string()).unwrap_or_default();
        self.call(
            validate::release,
            pb::ReleaseVolumeRequest { name: "rows".into(), container_instance, ..Default::default() },
        )
    }

    fn advance(&mut self, step: Step) -> bool {
        let Some(id) = self.volume().active_operation().map(|operation| operation.id) else { return false };
        let names = self.machine.state.volumes().map(|volume| volume.name.clone()).collect();
        let command = volume::Command {
            cluster: self.volume().cluster.clone(),
            names,
            action: Action::Advance(id, step),
        };
        self.machine.apply(Command::Volume(Box::new(command))).is_ok()
    }
}

/// Returns a task definition with shared Docker volumes. Each entry of `volumes` is a name and whether that volume is
/// persistent.
fn definition(family: &str, volumes: &[(&str, bool)]) -> Json {
    let volume = |(name, is_persistent): &(&str, bool)| {
        let labels = if *is_persistent { json!({"berth.volume": name}) } else { json!({}) };
        json!({"name": name, "dockerVolumeConfiguration": {"scope": "shared", "autoprovision": true, "labels": labels}})
    };
    let mounts: Vec<_> = volumes
        .iter()
        .map(|(name, _)| json!({"sourceVolume": name, "containerPath": format!("/{name}")}))
        .collect();
    json!({
        "family": family,
        "volumes": volumes.iter().map(volume).collect::<Vec<_>>(),
        "containerDefinitions": [{"name": "app", "image": "app", "memory": 100, "mountPoints": mounts}],
    })
}

fn of_project(name: &str) -> Json {
    json!({"tags": [{"key": "berth:manifest", "value": name}]})
}

fn steps_of_a_move() -> [Step; 4] {
    [Step::Copy, Step::Verify("ab".into()), Step::Rebind, Step::Finish(String::new())]
}

#[test]
fn replacement_starts_on_the_same_host_after_the_old_writer_exits() {
    let mut cluster = Cluster::with_database();
    let old = cluster.only("db");
    cluster.deploy("db", &[("rows", true)]);
    cluster.plan();
    cluster.machine.observe(old.id, |seen| seen.last_status = berth_types::ecs::task::TaskStatus::Stopping);
    cluster.wait(Duration::from_secs(600));
    assert_eq!((cluster.only("db").id, cluster.only("db").desired), (old.id, DesiredStatus::Stopped));
    cluster.run();
    let new = cluster.only("db");
    assert_eq!((new.instance, new.definition.revision), (old.instance, 2));
    assert!(new.scheduling.volumes[0].must_exist && !old.scheduling.volumes[0].must_exist);
}

#[test]
fn renamed_service_waits_for_the_deleted_services_writer_to_exit() {
    let mut cluster = Cluster::with_database();
    cluster.machine.must_apply(Command::DeleteService(service_key("db")));
    cluster.create("database", &[("rows", true)], json!({})).unwrap();
    cluster.plan();
    assert!(cluster.live("database").is_empty() && cluster.events("database").contains("still writes"));
    cluster.run();
    assert_eq!(Some(cluster.only("database").instance), cluster.volume().host);
}

#[test]
fn service_waits_for_a_drained_or_lost_host_until_volume_release() {
    let mut cluster = Cluster::with_database();
    let task = cluster.only("db");
    cluster.set_status(task.instance, InstanceStatus::Draining);
    cluster.run();
    assert!(cluster.only("db").is_running());
    assert!(cluster.events("db").contains("volume rows is on a draining instance"));
    assert!(verdict(cluster.release(None)).contains("in use"));

    cluster.connect(task.instance, false);
    cluster.run();
    assert_eq!(cluster.only("db").id, task.id);
    assert!(cluster.events("db").contains("volume rows is on an instance that is not connected"));

    cluster.release(None).unwrap();
    cluster.run();
    cluster.connect(task.instance, true);
    cluster.run();
    assert_ne!(cluster.only("db").instance, task.instance);
    assert_eq!(Some(cluster.only("db").instance), cluster.volume().host);
}

#[test]
fn volumes_mounted_by_one_task_are_bound_and_moved_together() {
    let mut cluster = Cluster::new();
    cluster.register(&definition("both", &[("rows", true), ("files", true)])).unwrap();
    cluster.create("db", &[("rows", true)], json!({"desiredCount": 3})).unwrap();
    cluster.create("web", &[("files", true)], json!({})).unwrap();
    cluster.run();
    let from = cluster.only("web").instance;
    assert_eq!(cluster.live("db").iter().map(|task| task.instance).collect::<Vec<_>>(), [from; 3]);

    assert_eq!(cluster.start_move().unwrap().names, ["files", "rows"]);
    assert!(steps_of_a_move().into_iter().all(|step| !cluster.advance(step)), "the writers have not exited");
    for step in steps_of_a_move() {
        cluster.run();
        assert!(cluster.live("db").is_empty() && cluster.advance(step));
    }
    cluster.run();
    assert_ne!(cluster.only("web").instance, from);
    assert_eq!(cluster.live("db")[2].instance, cluster.only("web").instance);
}

#[test]
fn a_writer_is_not_stopped_for_a_deployment_while_its_host_cannot_start_the_next() {
    for kind in [FaultKind::Disk, FaultKind::Starts] {
        let mut cluster = Cluster::with_database();
        let old = cluster.only("db");
        cluster.machine.must_apply(Command::SetInstanceFaults(old.instance, vec![Fault::new(kind, "cure")]));
        cluster.deploy("db", &[("rows", true)]);
        cluster.run();
        assert_eq!((cluster.only("db").id, cluster.only("db").desired), (old.id, DesiredStatus::Running));
        assert!(cluster.events("db").contains("is IMPAIRED: cure"), "{}", cluster.events("db"));
        cluster.machine.must_apply(Command::SetInstanceFaults(old.instance, Vec::new()));
        cluster.run();
        assert_ne!(cluster.only("db").id, old.id);
    }
}

#[test]
fn a_deployed_service_keeps_its_data_when_the_label_is_added_or_rolled_back() {
    let mut cluster = Cluster::new();
    for name in ["app", "db"] {
        cluster.create(name, &[("rows", false)], of_project("shop")).unwrap();
    }
    cluster.run();
    let (host, other) = (cluster.only("db").instance, cluster.only("app"));
    assert_ne!(host, other.instance);
    for is_labelled in [true, false] {
        cluster.deploy("db", &[("rows", is_labelled)]);
        cluster.plan();
        assert_eq!(cluster.only("db").desired, DesiredStatus::Stopped);
        cluster.run();
        assert_eq!(cluster.only("db").instance, host);
    }

    cluster.deploy("app", &[("rows", true)]);
    cluster.run();
    assert_eq!(cluster.only("app").id, other.id);
    assert!(cluster.events("app").contains("has its own copy"));
    cluster.release(Some(host)).unwrap();
    cluster.run();
    assert_eq!(cluster.only("app").instance, host);
}

#[test]
fn move_interrupted_too_often_fails_and_the_service_restarts() {
    let mut cluster = Cluster::with_database();
    let host = cluster.only("db").instance;
    cluster.start_move().unwrap();
    cluster.run();
    assert_eq!((0..10).filter(|_| cluster.advance(Step::Copy)).count(), 5);
    assert!(cluster.advance(Step::Fail("interrupted".into())));
    cluster.run();
    assert_eq!(cluster.only("db").instance, host);
}

#[test]
fn only_a_newer_copy_is_adopted() {
    let mut cluster = Cluster::with_database();
    let mut backup = cluster.machine.state.clone();
    cluster.start_move().unwrap();
    let operation = cluster.volume().operation.clone().unwrap();
    let source = Some(Source::Docker("rows".into()).to_message());
    let copy = [PersistentVolume {
        cluster: "default".into(),
        name: "rows".into(),
        source,
        epoch: operation.epoch,
        must_exist: true,
    }];
    let adoptions = |state: &State| validate::adoptions(operation.to, &copy, state);
    assert_eq!(adoptions(&cluster.machine.state), []);
    assert!(cluster.advance(Step::Fail("cancelled".into())));
    assert_eq!(adoptions(&cluster.machine.state), []);

    backup.resume_at(cluster.machine.revision, cluster.machine.now);
    cluster.machine.state = backup;
    cluster.machine.must_apply(adoptions(&cluster.machine.state).remove(0));
    cluster.run();
    assert_eq!(cluster.only("db").instance, operation.to);
}

#[test]
fn volume_never_has_two_writers_or_a_writer_on_another_host() {
    for seed in 0..40 {
        let (mut cluster, mut dice) = (Cluster::with_database(), SeededRng::new(seed));
        for _ in 0..80 {
            let instance = InstanceId::new(u128::from(dice.below(3)) + 1);
            match dice.below(10) {
                0 => cluster.deploy("db", &[("rows", dice.percent(80))]),
                1 => cluster.connect(instance, dice.percent(70)),
                2 => cluster
                    .set_status(instance, *dice.pick(&[InstanceStatus::Active, InstanceStatus::Draining])),
                3 => _ = cluster.start_move(),
                4 => cluster.live("db").iter().for_each(|task| cluster.machine.end(task.id)),
                5 | 6 => steps_of_a_move()
                    .into_iter()
                    .filter(|_| dice.percent(70))
                    .for_each(|step| _ = cluster.advance(step)),
                _ => cluster.run_agents(),
            }
            cluster.wait(Duration::from_secs(dice.below(30)));
            let hosts: Vec<_> = cluster.live("db").iter().map(|task| Some(task.instance)).collect();
            assert!(hosts.is_empty() || hosts == [cluster.volume().host], "seed {seed}: {hosts:?}");
        }
        for id in (1..=3).map(InstanceId::new) {
            cluster.connect(id, true);
            cluster.set_status(id, InstanceStatus::Active);
        }
        cluster.run_agents();
        steps_of_a_move().into_iter().for_each(|step| _ = cluster.advance(step));
        cluster.run();
        assert!(cluster.only("db").is_running(), "seed {seed}");
        let state = &cluster.machine.state;
        assert!(Installation::decode_snapshot(&state.encode_snapshot()).unwrap() == *state);
    }
}

#[test]
fn requests_that_would_put_data_at_risk_are_rejected() {
    let mut cluster = Cluster::with_database();
    let rows = [
        (json!({"desiredCount": 2, "deploymentConfiguration": {"atMostOne": true}}), "must be 0 or 1"),
        (json!({"desiredCount": null, "schedulingStrategy": "DAEMON"}), "DAEMON service cannot"),
        (json!({"deploymentConfiguration": {"strategy": "BLUE_GREEN"}}), "only the ROLLING"),
        (json!({"volumeConfigurations": [{"name": "rows"}]}), "configuredAtLaunch"),
        (
            json!({"volumeConfigurations": [{"name": "rows", "managedEBSVolume": {"encrypted": true}}]}),
            "not supported",
        ),
    ];
    for (more, expected) in rows {
        let got = verdict(cluster.create("other", &[("rows", true)], more));
        assert!(got.contains(expected), "{got}");
    }
    let of_task = json!({"volumes": [{"name": "rows", "dockerVolumeConfiguration": {"labels": {"berth.volume": "rows"}}}]});
    assert!(
        verdict(cluster.register(&with(&definition("db", &[("rows", true)]), of_task)))
            .contains("scope shared")
    );
    let delete = pb::DeleteVolumeRequest { name: "rows".into(), ..Default::default() };
    assert!(verdict(cluster.call(validate::delete, delete)).contains("in use by service db"));
}

mod backups;
mod histories;
