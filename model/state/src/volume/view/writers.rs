//! Who may write to a volume beside whom. A second database server on the same files corrupts them, so sharing must be
//! declared.

use std::collections::BTreeSet;

use berth_types::core::id::{ClusterName, ServiceName};
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::{Owner, Task};
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::volume::{Admitted, Claim, Volume};

use crate::state::State;
use crate::volume::view;

/// The container label that lists the services and task definition families that may write to the same volumes.
pub const LABEL: &str = "berth.writers";

/// The tags that name the Compose project, manifest or stack of a service.
const FILE_TAGS: [&str; 2] = ["berth:manifest", "cloudformation:stack-name"];

/// A service that writes to a volume, or is about to.
#[derive(Clone, Copy)]
pub struct Writer<'a> {
    pub service: &'a Service,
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
    let has_rival = |one: &&Writer<'_>| all.iter().any(|other| !one.may_share_with(*other));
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
pub(crate) fn admitted(view: &State, volume: &Volume, writer: Option<&Service>, now: Timestamp) -> Admitted {
    let current: BTreeSet<&ServiceName> =
        view::writing_services(view, volume).map(|it| &it.key.name).collect();
    let mut admitted = volume.writers.clone().unwrap_or_else(|| Admitted {
        services: volume.services.clone(),
        upgraded_at: volume.has_data.then_some(now),
    });
    admitted.services.retain(|name| current.contains(name));
    admitted.services.extend(writer.map(|service| service.key.name.clone()));
    admitted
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
        Self { service, definition, at_most_one: service.settings.at_most_one }
    }

    pub fn may_share_with(self, other: Self) -> bool {
        let names = [self, other].map(|writer| writer.service.key.name.as_str());
        let is_declared = || {
            FILE_TAGS.into_iter().any(|key| self.tag(key).is_some_and(|file| other.tag(key) == Some(file)))
                || declares(self.definition, names)
                || declares(other.definition, names)
        };
        names[0] == names[1] || (!self.at_most_one && !other.at_most_one && is_declared())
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

    fn tag(self, key: &str) -> Option<&'a str> {
        self.service.spec.tags.iter().find(|tag| tag.key() == key).map(|tag| tag.value())
    }
}
