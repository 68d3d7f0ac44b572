//! Who may write to a volume beside whom. A second database server on the same files corrupts them, so sharing must be
//! declared.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as pb;
use berth_types::core::id::{ClusterName, ServiceName};
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::{Owner, Task};
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::volume::{Admitted, Claim, FELLOWS_LEVEL, Volume};

use crate::state::State;
use crate::volume::view;

/// The container label that lists the services and task definition families that may write to the same volumes.
pub const LABEL: &str = "berth.writers";

/// The tag that names the Compose project or manifest of a service.
pub const PROJECT_TAG: &str = "berth:manifest";
/// The tags that name the stack of a service, and its resource there.
pub const STACK_TAG: &str = "cloudformation:stack-name";
pub const RESOURCE_TAG: &str = "cloudformation:logical-id";

/// A service that writes to a volume, or is about to.
#[derive(Clone, Copy)]
pub struct Writer<'a> {
    pub service: &'a Service,
    pub spec: &'a pb::Service,
    pub definition: Option<&'a TaskDefinition>,
    pub at_most_one: bool,
}

/// Returns the active services that mount the volume `name` writable.
pub fn of<'a>(view: &'a State, cluster: &'a ClusterName, name: &'a str) -> impl Iterator<Item = Writer<'a>> {
    let writing = view::services(view, cluster).filter(move |(_, claims)| writes(claims, name));
    writing.map(|(service, _)| Writer::deployed(view, service))
}

/// Returns the services that write to a volume beside another one without a declaration, as earlier versions allowed.
pub fn undeclared<'a>(view: &'a State, volume: &'a Volume) -> Vec<&'a ServiceName> {
    let all: Vec<Writer<'_>> =
        view::writing_services(view, volume).map(|it| Writer::deployed(view, it)).collect();
    let has_rival = |one: &&Writer<'_>| all.iter().any(|other| !one.is_declared_with(*other));
    all.iter().filter(has_rival).map(|one| &one.service.key.name).collect()
}

/// Returns a task that must exit before `service` may start to write to the volume.
///
/// Requests are validated too. This catches what they cannot: two requests at once, and an automatic rollback.
pub fn rival<'a>(view: &'a State, volume: &'a Volume, service: &Service) -> Option<&'a Task> {
    let (admitted, own) = (volume.writers.as_ref()?, Writer::deployed(view, service));
    let is_rival = |task: &&Task| match task.service().and_then(|key| view.service(&key)) {
        Some(other) => {
            !admitted.services.contains(&service.key.name)
                && !own.may_share_with(Writer::deployed(view, other))
        }
        None => {
            task.owner == Owner::Standalone
                && view.task_definition(&task.definition).is_some_and(|it| !own.admits_task(it, volume))
        }
    };
    view::users(view, volume).filter(|(_, claim)| claim.is_writable).map(|(task, _)| task).find(is_rival)
}

/// Returns the volume's admitted writers once a task is placed with it. `writer` is the task's service, if the task writes.
pub(crate) fn admitted(
    view: &State,
    volume: &Volume,
    writer: Option<&Service>,
    now: Timestamp,
    level: u32,
) -> Admitted {
    let current: BTreeSet<&ServiceName> =
        view::writing_services(view, volume).map(|it| &it.key.name).collect();
    let mut admitted = volume.writers.clone().unwrap_or_else(|| Admitted {
        services: volume.services.clone(),
        upgraded_at: volume.has_data.then_some(now),
        ..Admitted::default()
    });
    admitted.services.retain(|name| current.contains(name));
    if let Some(service) = writer.filter(|_| level >= FELLOWS_LEVEL) {
        make_way(view, volume, service, &mut admitted);
    }
    admitted.services.extend(writer.map(|service| service.key.name.clone()));
    admitted
}

/// Records whose place a service takes when it begins to write to the volume.
fn make_way(view: &State, volume: &Volume, service: &Service, admitted: &mut Admitted) {
    let (name, own) = (&service.key.name, Writer::deployed(view, service));
    if !admitted.services.contains(name) {
        // Rivals lose their admission. They have no task now, and must not return later beside this service.
        for other in view::writing_services(view, volume) {
            if !own.may_share_with(Writer::deployed(view, other)) {
                admitted.services.remove(&other.key.name);
            }
        }
    }
    if !volume.services.contains(name) || admitted.replaced.contains(name) {
        admitted.replaced.clone_from(&volume.services);
        for (present, _) in view::mounting_services(view, volume) {
            admitted.replaced.remove(&present.key.name);
        }
    }
}

pub fn writes(claims: &[Claim], name: &str) -> bool {
    claims.iter().any(|claim| claim.is_writable && claim.name == name)
}

/// Returns whether a label of the task definition lists both names.
fn declares(definition: Option<&TaskDefinition>, names: [&str; 2]) -> bool {
    let containers = definition.into_iter().flat_map(|it| &it.definition.container_definitions);
    let mut lists = containers.filter_map(|container| container.docker_labels.get(LABEL));
    lists.any(|list| names.iter().all(|name| list.split([',', ' ']).any(|listed| listed == *name)))
}

// === impl Writer ===

impl<'a> Writer<'a> {
    pub fn deployed(view: &'a State, service: &'a Service) -> Self {
        let definition = view.task_definition(&service.task_definition).map(AsRef::as_ref);
        Self { service, spec: &service.spec, definition, at_most_one: service.settings.at_most_one }
    }

    /// Returns whether this service may begin to write where `other` does. The list of `other` does not count: it may be
    /// from a time when the name meant another service.
    pub fn may_join(self, other: Self) -> bool {
        // A service has a list unless it has been a writer since before `FELLOWS_LEVEL`.
        let is_from_before = [self, other].iter().all(|it| it.spec.fellow_writers.is_none())
            && [PROJECT_TAG, STACK_TAG].into_iter().any(|key| self.has_tag_of(other, key));
        let is_assumed = other.is_in(self.spec.assumed_writers.as_ref());
        self.accepts(other, other.is_in(self.spec.fellow_writers.as_ref()) || is_assumed || is_from_before)
    }

    pub fn may_share_with(self, other: Self) -> bool {
        self.may_join(other) || other.may_join(self)
    }

    pub fn is_declared_with(self, other: Self) -> bool {
        let is_named =
            other.is_in(self.spec.fellow_writers.as_ref()) || self.is_in(other.spec.fellow_writers.as_ref());
        self.accepts(other, is_named)
    }

    fn accepts(self, other: Self, is_named: bool) -> bool {
        let names = [self, other].map(|writer| writer.service.key.name.as_str());
        let is_allowed = || is_named || declares(self.definition, names) || declares(other.definition, names);
        names[0] == names[1] || (!self.at_most_one && !other.at_most_one && is_allowed())
    }

    fn is_in(self, list: Option<&pb::FellowWriterList>) -> bool {
        list.is_some_and(|list| list.items.iter().any(|name| name == self.service.key.name.as_str()))
    }

    pub fn has_tag_of(self, other: Self, key: &str) -> bool {
        self.tag(key).is_some_and(|value| other.tag(key) == Some(value))
    }

    /// Returns whether a standalone task of this definition may write to the volume while the service does.
    pub fn admits_task(self, definition: &TaskDefinition, volume: &Volume) -> bool {
        let names = [self.service.key.name.as_str(), definition.key.family.as_str()];
        let is_from_before = volume
            .writers
            .as_ref()
            .is_none_or(|admitted| admitted.upgraded_at.is_some_and(|at| definition.registered_at < at));
        !self.at_most_one
            || (is_from_before && definition.key.family != self.service.task_definition.family)
            || declares(self.definition, names)
            || declares(Some(definition), names)
    }

    pub fn tag(self, key: &str) -> Option<&'a str> {
        self.spec.tags.iter().find(|tag| tag.key() == key).map(|tag| tag.value())
    }
}
