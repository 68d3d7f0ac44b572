//! Builds the tasks that a service starts, with the settings that they inherit from the service.

use std::sync::Arc;

use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::fargate;
use berth_state::ecs::view::kept_room;
use berth_state::state::State;
use berth_types::core::id::ServiceKey;
use berth_types::core::id::{Ids, InstanceId};
use berth_types::core::tag::Tag;
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::ec2::network::AwsvpcConfig;
use berth_types::ecs::placement::Decision;
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::service::{Deployment, Service};
use berth_types::ecs::task::{DesiredStatus, Observed, Owner, Scheduling, Task};
use berth_types::ecs::task_definition::TaskDefinition;

use crate::placement::Rejections;

/// The result of a placement attempt: the placed tasks, and why the first unplaced task did not fit.
#[derive(Default)]
pub(super) struct PlacementResult {
    pub(super) tasks: Vec<Task>,
    /// The number of tasks that could not be placed.
    pub(super) unplaced: u32,
    pub(super) rejections: Option<Rejections>,
}

/// The prototype from which the tasks of a deployment are created.
pub(crate) struct Template {
    task: Task,
    needs: Requirements,
}

// === impl Template ===

impl Template {
    pub(crate) fn new(
        service: &Service,
        deployment: &Deployment,
        definition: &TaskDefinition,
        now: Timestamp,
    ) -> Self {
        let needs = definition.facts.requirements();
        let (kind, name) = berth_types::core::arn::kind_and_name(&service.key);
        let service_revision = service.records.revisions.get(&deployment.id);
        let images = service_revision.map(|stored| &stored.images).filter(|images| !images.is_empty());

        let task = Task {
            id: berth_types::core::id::TaskId::new(0),
            cluster: service.key.cluster.clone(),
            instance: InstanceId::UNPLACED,
            definition: deployment.task_definition.clone(),
            owner: Owner::Service { name: service.key.name.clone(), deployment: deployment.id },
            group: Arc::from(format!("{kind}:{name}")),
            started_by: Some(Arc::from(deployment.id.to_string())),
            overrides: None,
            tags: tags(service, definition),
            spec: spec(service, deployment, definition),
            traceparent: service.trace(now).map(|trace| Arc::clone(&trace.parent)),
            created_at: now,
            needs: needs.clone(),
            held: needs.clone(),
            desired: DesiredStatus::Running,
            stop: None,
            observed: Observed::default(),
            scheduling: Scheduling { is_fenced: service.settings.at_most_one, ..Scheduling::default() },
            version: 1,
            images: images.cloned().map(Arc::new),
            unhealthy_at: None,
            standing: None,
            first_served_at: None,
            network: membership(service, deployment).map(Arc::new),
        };
        Self { task, needs }
    }

    /// Returns the resource requirements of one task.
    pub(super) fn needs(&self) -> &Requirements {
        &self.needs
    }

    /// Returns the prototype task, which has no instance yet.
    pub(crate) fn into_task(self) -> Task {
        self.task
    }

    pub(crate) fn task(&self, ids: &mut Ids, instance: InstanceId, why: Decision) -> Task {
        let scheduling = Scheduling { decision: Some(Arc::new(why)), ..self.task.scheduling.clone() };
        Task { id: ids.task(), instance, scheduling, ..self.task.clone() }
    }
}

/// Gives new tasks the ids under which room on their hosts was promised to them, and which stop reasons have named.
pub(super) fn name_as_promised(view: &State, service: &ServiceKey, tasks: &mut [Task]) {
    let mut promises: Vec<_> =
        kept_room::promised_to(view, service).filter(|entry| view.task(entry.task).is_none()).collect();
    // Room that is free already is used first.
    promises.sort_by_key(|entry| {
        kept_room::leaving(entry).iter().filter_map(|id| view.task(*id)).any(|task| !task.is_stopped())
    });

    for task in tasks {
        // An heir that stands by has its id already.
        let own = promises.iter().position(|entry| entry.task == task.id);
        if let Some(at) = own.or_else(|| promises.iter().position(|entry| entry.host == task.instance)) {
            task.id = promises.remove(at).task;
        }
    }
}

/// Returns a new task's tags: those from `propagateTags`, plus the ECS managed tags if `enableECSManagedTags` is set.
fn tags(service: &Service, definition: &TaskDefinition) -> Vec<Tag> {
    let spec = &service.spec;
    let mut tags = match spec.propagate_tags() {
        pb::PropagateTags::Service => spec.tags.iter().map(tag).collect(),
        pb::PropagateTags::TaskDefinition => definition.tags.clone(),
        pb::PropagateTags::None | pb::PropagateTags::Unspecified => Vec::new(),
    };
    if spec.enable_ecs_managed_tags() {
        let managed = [
            ("aws:ecs:clusterName", service.key.cluster.as_str()),
            match service.key.name.daemon() {
                Some(name) => ("aws:ecs:daemonName", name),
                None => ("aws:ecs:serviceName", service.key.name.as_str()),
            },
        ];
        tags.extend(managed.map(|(key, value)| Tag { key: key.to_owned(), value: value.to_owned() }));
    }
    tags
}

fn tag(tag: &pb::Tag) -> Tag {
    Tag { key: tag.key().to_owned(), value: tag.value().to_owned() }
}

/// Returns the subnets and security groups of a deployment's tasks, from its service revision if there is one, and
/// otherwise from the service.
fn membership(service: &Service, deployment: &Deployment) -> Option<AwsvpcConfig> {
    let service_revision = service.records.revisions.get(&deployment.id);
    let spec = service_revision.map_or(&service.spec, |stored| &stored.spec);
    AwsvpcConfig::of(spec.network_configuration.as_ref())
}

/// Returns the service settings that a task copies only for API responses, or `None` if they all have their defaults.
fn spec(service: &Service, deployment: &Deployment, definition: &TaskDefinition) -> Option<Wire<pb::Task>> {
    let of_service = service.launch_spec(deployment.id);
    let mut spec = if fargate::is_fargate_service(of_service) {
        fargate::task_fields(&definition.definition, of_service.platform_version())
    } else {
        // An unset launch type means EC2, so EC2 need not be stored.
        let launch_type = of_service.launch_type.filter(|kind| *kind != i32::from(pb::LaunchType::Ec2));
        pb::Task { launch_type, ..pb::Task::default() }
    };
    spec.enable_execute_command = service.spec.enable_execute_command().then_some(true);
    (spec != pb::Task::default()).then(|| Wire::new(spec))
}
