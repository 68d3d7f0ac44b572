//! Generates random commands over a small set of resources. Most are valid, some are stale, and some are malformed.

use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_types::core::id::{
    ClusterName, DeploymentId, Generation, InstanceId, ServiceKey, TaskDefinitionKey, TaskId,
};
use berth_types::core::time::Timestamp;
use berth_types::ec2::network::{Block, InstanceNetwork, PublicKey};
use berth_types::ec2::security_group::{Rule, SecurityGroup};
use berth_types::ecs::attribute::Attributes;
use berth_types::ecs::cluster::{Cluster, ClusterStatus};
use berth_types::ecs::command::{
    AdvanceService, NewDeployment, PlaceTasks, QueueTasks, QueuedPlacement, RecordPlacementFailure,
    ServiceUpdate, SetInstanceStatus, StartTasks, StopTasks, TaskNote, TaskReport,
};
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::placement::rejection::PlacementFailure;
use berth_types::ecs::resource::PortSet;
use berth_types::ecs::service::{DeploymentBounds, DeploymentStatus, Rollout, Service, ServiceStatus};
use berth_types::ecs::task::{
    ContainerObservation, ContainerStatus, DesiredStatus, Health, Observed, PortBinding, Queueing, Stop,
    StopCode, Task, TaskStatus,
};
use berth_types::iam::access_key::{self, AccessKey, KeyStatus};
use berth_types::iam::{IdentityProvider, Role};
use berth_types::logs::LogGroup;

use crate::command::{Bootstrap, Command, Forget};
use crate::fixture::{self, SeededRng};
use crate::state::{Installation, State};

mod elb;
mod secret;

/// Returns a random command for this state.
pub(super) fn command(state: &Installation, now: Timestamp, seeded_rng: &mut SeededRng) -> Command {
    match seeded_rng.below(100) {
        0..=1 => bootstrap(seeded_rng),
        2 => Command::PutAccessKey(access_key(seeded_rng, now)),
        3..=5 => Command::CreateCluster(cluster(seeded_rng)),
        6 => Command::UpdateCluster(cluster(seeded_rng)),
        7 => Command::DeleteCluster(cluster_name(seeded_rng)),
        8..=13 => Command::RegisterTaskDefinition(Box::new(definition(state, seeded_rng))),
        14 => Command::DeregisterTaskDefinition(definition_key(state, seeded_rng)),
        15 => Command::DeleteTaskDefinitions(vec![definition_key(state, seeded_rng)]),
        16..=22 => Command::CreateService(Box::new(service(state, now, seeded_rng))),
        23..=28 => Command::UpdateService(Box::new(update(state, seeded_rng))),
        29..=30 => Command::DeleteService(service_key(seeded_rng)),
        31..=36 => Command::AdvanceService(advance(state, seeded_rng)),
        37..=46 => Command::StartTasks(start(state, now, seeded_rng)),
        47..=49 => secret::command(state, now, seeded_rng),
        50 => Command::QueueTasks(queue(state, now, seeded_rng)),
        51..=52 => Command::PlaceTasks(place(state, seeded_rng)),
        53..=57 => Command::StopTasks(stop(state, seeded_rng)),
        58..=65 => Command::RegisterInstance(Box::new(instance(seeded_rng))),
        66..=68 => Command::SetInstanceStatus(SetInstanceStatus {
            ids: vec![instance_id(seeded_rng), instance_id(seeded_rng)],
            status: *seeded_rng.pick(&[
                InstanceStatus::Active,
                InstanceStatus::Draining,
                InstanceStatus::Inactive,
            ]),
            deadline: seeded_rng.percent(50).then_some(now),
            stop_standalone: seeded_rng.percent(50),
        }),
        69 => Command::DeregisterInstance { id: instance_id(seeded_rng), force: seeded_rng.percent(50) },
        70 => Command::EndAgent(instance_id(seeded_rng)),
        71 => Command::SetSilent(vec![(instance_id(seeded_rng), seeded_rng.percent(50))]),
        72 => {
            Command::SetInstanceConnected { id: instance_id(seeded_rng), connected: seeded_rng.percent(50) }
        }
        73..=74 => Command::PutAttributes(vec![
            (instance_id(seeded_rng), attributes(seeded_rng)),
            (instance_id(seeded_rng), attributes(seeded_rng)),
        ]),
        75 => {
            Command::DeleteAttributes(vec![(instance_id(seeded_rng), format!("a{}", seeded_rng.below(12)))])
        }
        97 => Command::NoteTask(TaskNote {
            task: task_id(state, seeded_rng),
            message: "somebody looked in".to_owned(),
        }),
        76..=91 => report(state, now, seeded_rng),
        92 => Command::PutLogGroup(Box::new(log_group(state, now, seeded_rng))),
        93 => Command::DeleteLogGroup { name: log_group_name(seeded_rng), id: seeded_rng.below(2) },
        94..=95 => security_group(state, seeded_rng),
        98 if seeded_rng.percent(50) => iam(state, now, seeded_rng),
        98 => elb::command(state, now, seeded_rng),
        96 => Command::RecordRefusal(Box::new(placement_failure(state, now, seeded_rng))),
        _ => Command::Forget(forget(state, seeded_rng)),
    }
}

fn bootstrap(seeded_rng: &mut SeededRng) -> Command {
    let cluster_id = seeded_rng.pick(&["c0ffee", "decaf"]).to_string();
    Command::Bootstrap(Bootstrap {
        cluster_id,
        scope: berth_types::core::arn::Scope::default(),
        keys: Vec::new(),
        initial_addressing: None,
    })
}

fn access_key(seeded_rng: &mut SeededRng, now: Timestamp) -> AccessKey {
    let id = format!("BKA{}", seeded_rng.below(3));
    let status = if seeded_rng.percent(50) { KeyStatus::Active } else { KeyStatus::Disabled };
    AccessKey {
        id,
        sealed_secret: vec![1, 2, 3],
        role: access_key::Role::Admin,
        created_at: now,
        status,
        last_used_at: None,
        user: None,
        expires_at: None,
        description: String::new(),
    }
}

fn cluster_name(seeded_rng: &mut SeededRng) -> ClusterName {
    ClusterName::new(if seeded_rng.percent(85) { fixture::CLUSTER } else { "other" })
}

fn cluster(seeded_rng: &mut SeededRng) -> Cluster {
    let status = if seeded_rng.percent(90) { ClusterStatus::Active } else { ClusterStatus::Inactive };
    Cluster { name: cluster_name(seeded_rng), status, ..fixture::cluster() }
}

fn definition(
    state: &State,
    seeded_rng: &mut SeededRng,
) -> berth_types::ecs::task_definition::TaskDefinition {
    let family = *seeded_rng.pick(&["web", "batch"]);
    let next = state.last_revision(&family.into()) + 1;
    let revision = if seeded_rng.percent(90) { next } else { seeded_rng.small(5) };
    let mut definition = fixture::definition(family, revision, seeded_rng.small(600), seeded_rng.small(600));
    let facts = &mut definition.facts;
    let sidecar = berth_types::ecs::task_definition::ContainerFacts {
        name: "sidecar".into(),
        cpu_units: 64,
        ..facts.containers[0].clone()
    };
    facts.containers.push(sidecar);
    if seeded_rng.percent(20) {
        facts.containers[0].tcp_ports = ports(seeded_rng);
    }
    if seeded_rng.percent(20) {
        facts.task_cpu_units = Some(seeded_rng.small(900));
    }
    definition
}

fn ports(seeded_rng: &mut SeededRng) -> PortSet {
    (0..seeded_rng.below(3)).map(|_| port(seeded_rng)).collect()
}

fn port(seeded_rng: &mut SeededRng) -> u16 {
    8000 + u16::try_from(seeded_rng.below(6)).expect("the number is below 6")
}

fn definition_key(state: &State, seeded_rng: &mut SeededRng) -> TaskDefinitionKey {
    let known: Vec<&TaskDefinitionKey> = state.task_definitions().map(|definition| &definition.key).collect();
    if known.is_empty() || seeded_rng.percent(10) {
        return TaskDefinitionKey { family: "web".into(), revision: 77 };
    }
    (*seeded_rng.pick(&known)).clone()
}

fn service_key(seeded_rng: &mut SeededRng) -> ServiceKey {
    let name = *seeded_rng.pick(&["one", "two", "three"]);
    ServiceKey { cluster: cluster_name(seeded_rng), ..fixture::service_key(name) }
}

fn service(state: &State, now: Timestamp, seeded_rng: &mut SeededRng) -> Service {
    let definition = definition_key(state, seeded_rng);
    let key = service_key(seeded_rng);
    let mut service = fixture::service("one", seeded_rng.small(5), &definition);
    service.deployments[0].id = deployment_id(seeded_rng);
    service.client_token = seeded_rng.percent(30).then(|| "token".to_owned());
    service.created_at = now;
    service.key = key;
    if seeded_rng.percent(20) {
        service.spec = berth_types::core::wire::Wire::new(berth_proto::ecs::v1::Service {
            scheduling_strategy: Some(berth_proto::ecs::v1::SchedulingStrategy::Daemon.into()),
            ..Default::default()
        });
    }
    if seeded_rng.percent(8) {
        service.status = *seeded_rng.pick(&[ServiceStatus::Draining, ServiceStatus::Inactive]);
    }
    if seeded_rng.percent(8) {
        service.deployments[0].status = DeploymentStatus::Active;
    }
    if seeded_rng.percent(8) {
        service.deployments.clear();
    }
    service
}

fn deployment_id(seeded_rng: &mut SeededRng) -> DeploymentId {
    DeploymentId::new(seeded_rng.below(6))
}

fn generation(state: &State, key: &ServiceKey, seeded_rng: &mut SeededRng) -> Generation {
    let current = state.service(key).map_or(0, |service| service.generation);
    if seeded_rng.percent(85) { current } else { seeded_rng.below(4) }
}

fn update(state: &State, seeded_rng: &mut SeededRng) -> ServiceUpdate {
    let key = service_key(seeded_rng);
    let deployment = NewDeployment {
        id: deployment_id(seeded_rng),
        task_definition: definition_key(state, seeded_rng),
        record: None,
    };
    ServiceUpdate {
        generation: generation(state, &key, seeded_rng),
        key,
        desired_count: seeded_rng.percent(50).then(|| seeded_rng.small(6)),
        bounds: seeded_rng.percent(30).then(DeploymentBounds::default),
        placement: None,
        spec: None,
        deployment: seeded_rng.percent(60).then_some(deployment),
        settings: None,
    }
}

fn advance(state: &State, seeded_rng: &mut SeededRng) -> AdvanceService {
    let key = service_key(seeded_rng);
    let rollout = *seeded_rng.pick(&[Rollout::InProgress, Rollout::Completed, Rollout::Failed]);
    AdvanceService {
        generation: generation(state, &key, seeded_rng),
        key,
        rollouts: vec![(deployment_id(seeded_rng), rollout, "because".into())],
        ended: vec![deployment_id(seeded_rng), deployment_id(seeded_rng)],
        steady: seeded_rng.percent(50),
        retire: seeded_rng.percent(20),
        events: (0..seeded_rng.below(3)).map(|number| format!("event {number}").into()).collect(),
        desired_count: None,
        steps: Vec::new(),
    }
}

fn placement_failure(state: &State, now: Timestamp, seeded_rng: &mut SeededRng) -> RecordPlacementFailure {
    let key = service_key(seeded_rng);
    let refused =
        PlacementFailure { at: now, unplaced: 1, groups: vec![("memory".into(), 1)], closest: None };
    let refused = seeded_rng.percent(50).then_some(refused);
    RecordPlacementFailure { generation: generation(state, &key, seeded_rng), key, refused }
}

fn start(state: &State, now: Timestamp, seeded_rng: &mut SeededRng) -> StartTasks {
    let key = service_key(seeded_rng);
    let owner = state.service(&key).filter(|_| seeded_rng.percent(70)).cloned();
    let service = owner.as_ref().map(|owner| (owner.key.clone(), generation(state, &owner.key, seeded_rng)));
    let count = 1 + seeded_rng.below(3);
    let tasks = (0..count).filter_map(|_| task(state, owner.as_deref(), now, seeded_rng)).collect();
    let service = if seeded_rng.percent(95) { service } else { None };
    StartTasks { service, tasks }
}

fn task(state: &State, owner: Option<&Service>, now: Timestamp, seeded_rng: &mut SeededRng) -> Option<Task> {
    let definition = state.task_definition(&definition_key(state, seeded_rng))?;
    let (id, on) = (1 + u128::from(seeded_rng.below(60)), 1 + u128::from(seeded_rng.below(5)));
    let group = *seeded_rng.pick(&["g", "h"]);
    let mut task = match owner {
        Some(service) => fixture::service_task(id, on, definition, service, deployment_id(seeded_rng)),
        None => fixture::task(id, on, definition, group),
    };
    if let Some(owner) = owner {
        task.cluster = owner.key.cluster.clone();
    }
    task.created_at = now;
    task.scheduling.replaces = seeded_rng.percent(10).then(|| task_id(state, seeded_rng));
    if seeded_rng.percent(10) {
        task.observed = observed(now, seeded_rng);
        task.desired = DesiredStatus::Stopped;
        task.held.cpu_units += 1;
    }
    Some(task)
}

fn queue(state: &State, now: Timestamp, seeded_rng: &mut SeededRng) -> QueueTasks {
    let mut tasks: Vec<Task> =
        (0..=seeded_rng.below(3)).filter_map(|_| task(state, None, now, seeded_rng)).collect();
    for task in &mut tasks {
        let priority = i32::try_from(seeded_rng.below(3)).expect("the number is below 3");
        let queueing =
            Queueing { priority, deadline: seeded_rng.percent(50).then_some(now), claimed_at: None };
        task.scheduling.queue = seeded_rng.percent(95).then_some(queueing);
    }
    QueueTasks { cluster: cluster_name(seeded_rng), tasks }
}

fn place(state: &State, seeded_rng: &mut SeededRng) -> PlaceTasks {
    let placing = |seeded_rng: &mut SeededRng| QueuedPlacement {
        task: task_id(state, seeded_rng),
        instance: instance_id(seeded_rng),
        gpu_ids: Vec::new(),
        decision: None,
    };
    PlaceTasks {
        placings: (0..seeded_rng.below(4)).map(|_| placing(seeded_rng)).collect(),
        claim: seeded_rng.percent(30).then(|| task_id(state, seeded_rng)),
    }
}

fn task_id(state: &State, seeded_rng: &mut SeededRng) -> TaskId {
    let known: Vec<TaskId> = state.tasks().map(|task| task.id).collect();
    if known.is_empty() || seeded_rng.percent(5) { TaskId::new(999) } else { *seeded_rng.pick(&known) }
}

fn stop(state: &State, seeded_rng: &mut SeededRng) -> StopTasks {
    let key = service_key(seeded_rng);
    let generation = generation(state, &key, seeded_rng);
    StopTasks {
        service: seeded_rng.percent(40).then_some((key, generation)),
        tasks: (0..3).map(|_| task_id(state, seeded_rng)).collect(),
        code: StopCode::UserInitiated,
        reason: "because".into(),
    }
}

fn instance_id(seeded_rng: &mut SeededRng) -> InstanceId {
    InstanceId::new(1 + u128::from(seeded_rng.below(5)))
}

fn instance(seeded_rng: &mut SeededRng) -> ContainerInstance {
    let zone = *seeded_rng.pick(&["a", "b"]);
    let mut instance = fixture::instance(0, zone, seeded_rng.small(4000), seeded_rng.small(4000));
    instance.id = instance_id(seeded_rng);
    instance.cluster = cluster_name(seeded_rng);
    if seeded_rng.percent(60) {
        let block = Block::containing(address(seeded_rng), *seeded_rng.pick(&[24, 24, 24, 23]));
        let public_key = seeded_rng.percent(50).then(|| PublicKey::new([7; 32]));
        instance.network = Some(InstanceNetwork { address: address(seeded_rng), block, public_key });
    }
    if seeded_rng.percent(10) {
        instance.status = *seeded_rng.pick(&[InstanceStatus::Draining, InstanceStatus::Inactive]);
        instance.connected = false;
        instance.running_count = 3;
        instance.held.cpu_units = 7;
    }
    instance
}

/// Returns an address in one of eight /24 blocks, chosen at random.
fn address(seeded_rng: &mut SeededRng) -> Ipv4Addr {
    let block = u8::try_from(seeded_rng.below(8)).expect("the number is below 8");
    Ipv4Addr::new(10, 0, block, 7)
}

fn security_group(state: &State, seeded_rng: &mut SeededRng) -> Command {
    let id = format!("sg-{}", seeded_rng.below(3));
    if seeded_rng.percent(20) {
        return Command::DeleteSecurityGroup(id);
    }
    let current = state.security_group(&id).map_or(0, |group| group.generation);
    let generation = if seeded_rng.percent(80) { current + 1 } else { seeded_rng.below(4) };
    let group = SecurityGroup {
        listed_ingress: Vec::new(),
        listed_egress: Vec::new(),
        name: id.clone(),
        id,
        description: String::new(),
        ingress: vec![Rule::allow_all()],
        egress: Vec::new(),
        generation,
        tags: BTreeMap::new(),
        vpc_id: None,
    };
    Command::PutSecurityGroup(Box::new(group))
}

fn iam(state: &Installation, now: Timestamp, seeded_rng: &mut SeededRng) -> Command {
    let name = format!("r{}", seeded_rng.below(2));
    match seeded_rng.below(6) {
        0 => Command::DeleteRole(name),
        1 => Command::DeleteIdentityProvider(name),
        2 => Command::PutIdentityProvider(Box::new(IdentityProvider {
            place: name,
            audiences: BTreeSet::new(),
            thumbprints: Vec::new(),
            generation: seeded_rng.below(3),
            created_at: now,
            tags: BTreeMap::new(),
        })),
        _ => Command::PutRole(Box::new(Role {
            generation: state.role(&name).map_or(0, |known| known.generation) + 1 - seeded_rng.below(2),
            id: format!("AROA{name}"),
            name,
            path: "/".to_owned(),
            created_at: now,
            description: String::new(),
            trust: berth_types::iam::policy::Document::stored(""),
            boundary: None,
            max_session_s: 3_600,
            tags: BTreeMap::new(),
            attached: BTreeSet::new(),
            inline: BTreeMap::new(),
        })),
    }
}

fn attributes(seeded_rng: &mut SeededRng) -> Attributes {
    let mut attributes = Attributes::default();
    for _ in 0..seeded_rng.below(8) {
        attributes.put(&format!("a{}", seeded_rng.below(12)), Some("v"));
    }
    attributes
}

fn report(state: &State, now: Timestamp, seeded_rng: &mut SeededRng) -> Command {
    let mut instance = instance_id(seeded_rng);
    let mut reports = Vec::new();
    for _ in 0..1 + seeded_rng.below(3) {
        let task = task_id(state, seeded_rng);
        if let Some(known) = state.task(task).filter(|_| seeded_rng.percent(90)) {
            instance = known.instance;
        }
        reports.push(TaskReport { task, observed: observed(now, seeded_rng) });
    }
    Command::ReportTasks { instance, reports }
}

fn observed(now: Timestamp, seeded_rng: &mut SeededRng) -> Observed {
    let near = |ms| Timestamp::from_unix_ms(now.unix_ms() - 60_000).plus(Duration::from_millis(ms));
    let time = |seeded_rng: &mut SeededRng| seeded_rng.percent(50).then(|| near(seeded_rng.below(120_000)));
    let stop = Stop { code: StopCode::EssentialContainerExited, reason: "it did".into(), at: now };
    Observed {
        report_version: seeded_rng.below(40),
        last_status: *seeded_rng.pick(&TaskStatus::ALL),
        containers: vec![container("app", seeded_rng), container("sidecar", seeded_rng)],
        health: *seeded_rng.pick(&[Health::Unknown, Health::Healthy, Health::Unhealthy]),
        pull_started_at: time(seeded_rng),
        pull_stopped_at: time(seeded_rng),
        started_at: time(seeded_rng),
        stopping_at: time(seeded_rng),
        execution_stopped_at: time(seeded_rng),
        stopped_at: time(seeded_rng),
        stop: seeded_rng.percent(50).then_some(stop),
        address: seeded_rng.percent(20).then(|| address(seeded_rng)),
        image_health: None,
    }
}

fn container(name: &str, seeded_rng: &mut SeededRng) -> ContainerObservation {
    let binding = PortBinding {
        bind_ip: "0.0.0.0".into(),
        container_port: 80,
        host_port: port(seeded_rng),
        udp: seeded_rng.percent(20),
        further: if seeded_rng.percent(10) { 3 } else { 0 },
    };
    ContainerObservation {
        name: name.into(),
        runtime_id: String::new(),
        image_digest: String::new(),
        last_status: *seeded_rng.pick(&[
            ContainerStatus::Pending,
            ContainerStatus::Running,
            ContainerStatus::Stopped,
        ]),
        exit_code: None,
        reason: String::new(),
        bindings: if seeded_rng.percent(40) { vec![binding] } else { Vec::new() },
        health: Health::Unknown,
        last_log_lines: Vec::new(),
        evidence: None,
    }
}

fn log_group_name(seeded_rng: &mut SeededRng) -> String {
    format!("/ecs/{}", seeded_rng.below(3))
}

fn log_group(state: &State, now: Timestamp, seeded_rng: &mut SeededRng) -> LogGroup {
    let name = log_group_name(seeded_rng);
    let known = state.log_group(&name).map_or(0, |known| known.generation);
    LogGroup {
        id: seeded_rng.below(2),
        retention_days: seeded_rng.percent(50).then_some(7),
        generation: if seeded_rng.percent(80) { known + 1 } else { seeded_rng.below(4) },
        ..LogGroup::new(name, 0, now)
    }
}

fn forget(state: &State, seeded_rng: &mut SeededRng) -> Forget {
    Forget {
        tasks: (0..8).map(|_| task_id(state, seeded_rng)).collect(),
        services: vec![service_key(seeded_rng)],
        instances: vec![instance_id(seeded_rng)],
        task_definitions: vec![definition_key(state, seeded_rng)],
        clusters: vec![cluster_name(seeded_rng)],
        secrets: vec![format!("s{}", seeded_rng.below(3))],
    }
}
