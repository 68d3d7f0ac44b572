//! The invariants that every state must satisfy. Tests run [`check`] after every command and expect no violations.

use std::collections::{BTreeMap, BTreeSet};

use berth_types::core::id::InstanceId;
use berth_types::ecs::cluster::ClusterStatus;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::service::task_set::Controller;
use berth_types::ecs::service::{DeploymentStatus, Service, ServiceStatus};
use berth_types::ecs::task::{DesiredStatus, Task, TaskStatus};

use super::{EndedResource, Installation, State};

/// A human-readable description of a violated invariant.
pub type Violation = String;

/// Returns all invariant violations in `state`. Empty if the state is consistent.
pub fn check(state: &Installation) -> Vec<Violation> {
    let mut violations = Vec::new();
    check_regions(state, &mut violations);
    check_blocks(state, &mut violations);
    for region in state.every_region() {
        check_index(region, &mut violations);
        check_instances(region, &mut violations);
        check_tasks(region, &mut violations);
        check_services(region, &mut violations);
        check_ended(region, &mut violations);
        check_labels(region, &mut violations);
        for (name, group) in region.log_groups.iter().filter(|(name, group)| **name != group.name) {
            violations.push(format!("log group {} is kept under {name}", group.name));
        }
    }
    violations
}

/// Checks that no container instance is in two regions, and that each region other than the home region is non-empty
/// and stored under its name.
fn check_regions(state: &Installation, violations: &mut Vec<Violation>) {
    let mut instances: BTreeSet<InstanceId> = BTreeSet::new();
    for region in state.every_region() {
        for id in region.instances.keys().filter(|id| !instances.insert(**id)) {
            violations.push(format!("{id} is in two regions"));
        }
    }
    for (name, region) in &*state.regions {
        let is_own = region.region.as_ref() == Some(name) && region.scope.region == name.as_str();
        if !is_own || region.is_vacant() || region.revision > state.revision {
            violations.push(format!("region {name} is not what a region is"));
        }
    }
}

/// Checks that the address blocks in use do not overlap, across all regions.
fn check_blocks(state: &Installation, violations: &mut Vec<Violation>) {
    let mut blocks: Vec<_> = state.blocks_in_use().map(|(id, block)| (block, id)).collect();
    blocks.sort();
    for pair in blocks.windows(2) {
        // Among blocks with the same start address the larger sorts first, so comparing neighbours is enough to detect
        // an overlap.
        if pair[0].0.overlaps(pair[1].0) {
            violations
                .push(format!("{} of {} overlaps {} of {}", pair[0].0, pair[0].1, pair[1].0, pair[1].1));
        }
    }
    for region in state.every_region() {
        for group in region.security_groups.iter().filter(|(id, group)| **id != group.id) {
            violations.push(format!("security group {} is kept as {}", group.1.id, group.0));
        }
    }
}

/// Checks that no parameter label or secret staging label is attached to two versions.
fn check_labels(state: &State, violations: &mut Vec<Violation>) {
    let labels = state.parameters.values().map(|known| {
        (&known.name, known.versions.iter().flat_map(|version| &version.labels).collect::<Vec<_>>())
    });
    let stages = state.secrets.values().map(|known| {
        (&known.name, known.versions.iter().flat_map(|version| &version.stages).collect::<Vec<_>>())
    });
    for (name, mut marks) in labels.chain(stages) {
        marks.sort();
        if let Some(twice) = marks.windows(2).find(|pair| pair[0] == pair[1]) {
            violations.push(format!("{} marks two versions of {name}", twice[0]));
        }
    }
}

fn check_index(state: &State, violations: &mut Vec<Violation>) {
    let mut rebuilt = state.clone();
    rebuilt.rebuild_index();
    if rebuilt.index != state.index {
        violations.push("the indexes are not those of the tables".into());
    }
}

#[derive(Default)]
struct InstanceTotals {
    reserved: Requirements,
    running: u32,
    pending: u32,
}

fn check_instances(state: &State, violations: &mut Vec<Violation>) {
    let mut sums: BTreeMap<InstanceId, InstanceTotals> = BTreeMap::new();
    for task in state.tasks.values() {
        let sum = sums.entry(task.instance).or_default();
        sum.reserved.add(&task.held);
        sum.running += u32::from(task.observed.last_status == TaskStatus::Running);
        sum.pending += u32::from(task.observed.last_status < TaskStatus::Running);
    }
    for instance in state.instances.values() {
        let sum = sums.remove(&instance.id).unwrap_or_default();
        if instance.held != sum.reserved {
            violations
                .push(format!("{} holds {:?}, its tasks {:?}", instance.id, instance.held, sum.reserved));
        }
        if (instance.running_count, instance.pending_count) != (sum.running, sum.pending) {
            violations.push(format!(
                "{} counts {} running and {} pending, has {} and {}",
                instance.id, instance.running_count, instance.pending_count, sum.running, sum.pending
            ));
        }
        if instance.manifest_generation > state.revision {
            violations.push(format!("the manifest of {} is from the future", instance.id));
        }
    }
}

fn check_tasks(state: &State, violations: &mut Vec<Violation>) {
    for task in state.tasks.values() {
        check_task(state, task, violations);
    }
}

fn check_task(state: &State, task: &Task, violations: &mut Vec<Violation>) {
    let id = task.id;
    if task.is_stopped() && !task.held.is_empty() {
        violations.push(format!("{id} is stopped and holds {:?}", task.held));
    }
    if task.is_stopped() && task.observed.stopped_at.is_none() {
        violations.push(format!("{id} is stopped and nobody knows since when"));
    }
    if task.desired == DesiredStatus::Stopped && task.stop_reason().is_none() {
        violations.push(format!("{id} should stop without a reason"));
    }
    if !task.is_stopped() && state.task_definition(&task.definition).is_none() {
        violations.push(format!("{id} runs {}, which is gone", task.definition));
    }
    if task.is_queued() {
        if task.scheduling.queue.is_none() || !task.held.is_empty() {
            violations
                .push(format!("{id} waits for a place that nobody asked for, or holds {:?}", task.held));
        }
    } else if !task.is_stopped() && state.instance(task.instance).is_none() {
        violations.push(format!("{id} runs on {}, which is gone", task.instance));
    }
}

fn check_services(state: &State, violations: &mut Vec<Violation>) {
    for service in state.services.values() {
        let primaries = service
            .deployments
            .iter()
            .filter(|deployment| deployment.status == DeploymentStatus::Primary)
            .count();
        let is_scheduled = service.controller == Controller::Ecs;
        let expected = usize::from(is_scheduled && service.status != ServiceStatus::Inactive);
        if primaries != expected {
            violations.push(format!(
                "{} is {:?} with {primaries} primary deployments",
                service.key, service.status
            ));
        }
        if service.events.len() > berth_types::core::limits::EVENTS_PER_SERVICE {
            violations.push(format!("{} keeps {} events", service.key, service.events.len()));
        }
        check_records(service, violations);
    }
}

fn check_records(service: &Service, violations: &mut Vec<Violation>) {
    let records = &service.records;
    let under_way = records.deployments.iter().filter(|record| !record.status.is_terminal()).count();
    if under_way > usize::from(records.current().is_some()) {
        violations.push(format!("{} has {under_way} service deployments under way", service.key));
    }
    if records.deployments.len() > berth_types::core::limits::SERVICE_DEPLOYMENTS {
        violations.push(format!("{} keeps {} service deployments", service.key, records.deployments.len()));
    }
    for record in &records.deployments {
        for id in record.revisions().filter(|id| !records.revisions.contains_key(id)) {
            violations
                .push(format!("{} of {} refers to revision {id}, which is gone", record.id, service.key));
        }
        let open = record.hooks.iter().filter(|run| !run.status.is_terminal()).count();
        if record.status.is_terminal() && open > 0 {
            violations.push(format!("{} of {} is over with {open} hooks open", record.id, service.key));
        }
    }
}

/// Checks that `ended_at` lists exactly the stopped tasks and INACTIVE resources. The reaper, which deletes them later,
/// looks only in that table.
fn check_ended(state: &State, violations: &mut Vec<Violation>) {
    let tasks =
        state.tasks.values().filter(|task| task.is_stopped()).map(|task| EndedResource::Task(task.id));
    let services = state.services.values().filter(|service| service.status == ServiceStatus::Inactive);
    let instances = state.instances.values().filter(|instance| instance.status == InstanceStatus::Inactive);
    let clusters = state.clusters.values().filter(|cluster| cluster.status == ClusterStatus::Inactive);
    let over: BTreeSet<EndedResource> = tasks
        .chain(services.map(|service| EndedResource::Service(service.key.clone())))
        .chain(instances.map(|instance| EndedResource::Instance(instance.id)))
        .chain(clusters.map(|cluster| EndedResource::Cluster(cluster.name.clone())))
        .collect();
    let noted: BTreeSet<EndedResource> = state.ended_at.keys().cloned().collect();
    for what in over.symmetric_difference(&noted) {
        violations.push(format!("{what:?} is over or noted to be so, not both"));
    }
}
