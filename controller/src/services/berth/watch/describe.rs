//! Renders watched resources, and compares them across one revision.

use std::collections::BTreeSet;

use berth_proto::admin::v1::resource_event::Resource;
use berth_proto::admin::v1::{ResourceEvent, ResourceEventType as Type, ResourceKind};
use berth_proto::ecs::v1::ContainerInstanceField as Field;
use berth_state::state::{Installation, State};
use berth_state::watch::view;
use berth_types::watch::{Events, Key};
use berth_validation::condition::recorded;

use crate::services::aws::ecs::render::container_instance::{Include, instance};
use crate::services::aws::ecs::render::{Tags, service, service_deployment, task};

/// Returns the resources of a key, as ADDED events.
pub(super) fn resources(key: &Key, whole: &Installation, region: &State) -> Events {
    let Some(subject) = view::subject(key, whole, region) else { return Vec::new() };
    let found: Vec<Resource> = match key {
        Key::Task(id) => {
            Vec::from_iter(region.task(*id).map(|it| Resource::Task(task::task(it, region, Tags::Shown))))
        }
        Key::Service(key) => Vec::from_iter(
            region.service(key).map(|it| Resource::Service(service::summary(it, region, Tags::Shown))),
        ),
        Key::Deployments(key) => {
            let all = region
                .service(key)
                .into_iter()
                .flat_map(|service| service.records.deployments.iter().map(move |it| (service, it)));
            all.map(|(service, it)| Resource::Deployment(service_deployment::deployment(service, it, region)))
                .collect()
        }
        Key::Host(id) => {
            let include = Include::new(&[Field::ContainerInstanceHealth, Field::Tags]);
            Vec::from_iter(region.instance(*id).map(|it| Resource::Host(instance(it, region, include))))
        }
        Key::Condition(id) => Vec::from_iter(recorded(id, whole).map(Resource::Condition)),
    };
    let event = |resource| ResourceEvent {
        r#type: Type::Added.into(),
        id: id(&resource).to_owned(),
        resource: Some(resource),
    };
    found.into_iter().map(|resource| (subject.clone(), event(resource))).collect()
}

/// Returns the events of one kind that lead from one state to the next, in all regions.
pub(super) fn changes(kind: ResourceKind, before: &Installation, after: &Installation) -> Events {
    let regions: BTreeSet<_> = before.every_region().chain(after.every_region()).map(State::region).collect();
    let mut events = Vec::new();
    for region in regions {
        let (old, new) = (before.in_region(region), after.in_region(region));
        for key in view::candidates(kind, (before, &old), (after, &new)) {
            let (mut gone, mut present) = (resources(&key, before, &old), resources(&key, after, &new));
            present.retain_mut(|(subject, event)| {
                let Some(at) = gone.iter().position(|(of, it)| it.id == event.id && of == subject) else {
                    return true;
                };
                event.set_type(Type::Modified);
                gone.remove(at).1.resource != event.resource
            });
            gone.iter_mut().for_each(|(_, event)| event.set_type(Type::Removed));
            events.extend(gone.into_iter().chain(present));
        }
    }
    events
}

fn id(resource: &Resource) -> &str {
    match resource {
        Resource::Task(it) => it.task_arn(),
        Resource::Service(it) => it.service_arn(),
        Resource::Deployment(it) => it.service_deployment_arn(),
        Resource::Host(it) => it.container_instance_arn(),
        Resource::Condition(it) => &it.id,
    }
}
