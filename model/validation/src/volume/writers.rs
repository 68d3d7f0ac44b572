//! Rejects a request that would give a volume an undeclared second writer.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_state::volume::view;
use berth_state::volume::view::writers::{self, LABEL, PROJECT_TAG, RESOURCE_TAG, STACK_TAG, Writer};
use berth_types::core::error::ApiError;
use berth_types::core::id::ClusterName;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::volume::{Claim, FELLOWS_LEVEL, Volume};

use crate::Admission;

/// The most names in `fellowWriters`. A stack has no more resources.
const FELLOWS: usize = 500;

/// Stores the `fellowWriters` of a request. They replace what was assumed.
pub(crate) fn declare(given: Option<&pb::FellowWriterList>, spec: &mut pb::Service) -> Result<(), ApiError> {
    let Some(list) = given else { return Ok(()) };
    if list.items.len() > FELLOWS || !list.items.iter().all(|it| name::is_name(it)) {
        return Err(ApiError::invalid(format!("fellowWriters must be at most {FELLOWS} names of services.")));
    }
    (spec.fellow_writers, spec.assumed_writers) = (Some(list.clone()), None);
    Ok(())
}

/// Returns the settings of a service whose request has no `fellowWriters`, if it begins to write to a volume. An older CLI
/// cannot send them, so they are assumed where that is safe.
pub(crate) fn assume(own: Writer<'_>, view: &State, admission: &Admission) -> Option<pb::Service> {
    let (cluster, added) = (&own.service.key.cluster, added(own, view));
    if added.is_empty() || admission.installation.level() < FELLOWS_LEVEL {
        return None;
    }
    let is_new = view.service(&own.service.key).is_none_or(|it| it.status != ServiceStatus::Active);
    let mut assumed = BTreeSet::new();
    for claim in own.definition?.facts.volumes.iter().filter(|it| it.is_writable) {
        let is_safe = |other: &Writer<'_>| {
            if added.contains(&claim) {
                is_of_same_file(own, *other)
                    && !(is_new && may_replace(own, *other, view.volume(cluster, &claim.name)))
            } else {
                own.may_join(*other)
            }
        };
        let others = writers::of(view, cluster, &claim.name).filter(|it| it.service.key != own.service.key);
        assumed.extend(others.filter(is_safe).map(|it| it.service.key.name.to_string()));
    }
    Some(pb::Service {
        fellow_writers: Some(own.spec.fellow_writers.clone().unwrap_or_default()),
        assumed_writers: (!assumed.is_empty())
            .then(|| pb::FellowWriterList { items: Vec::from_iter(assumed) }),
        ..own.spec.clone()
    })
}

fn is_of_same_file(own: Writer<'_>, other: Writer<'_>) -> bool {
    own.has_tag_of(other, PROJECT_TAG)
        || (own.has_tag_of(other, STACK_TAG) && !own.has_tag_of(other, RESOURCE_TAG))
}

/// Returns whether `own` may be `other` under a new name: it has been replaced before, or it runs the same program.
fn may_replace(own: Writer<'_>, other: Writer<'_>, volume: Option<&Volume>) -> bool {
    let name = &own.service.key.name;
    let was_replaced = volume.and_then(|it| it.writers.as_ref()).is_some_and(|it| it.replaced.contains(name));
    // A CLI registers all task definitions of a file before it creates a service. A family with another service's name may
    // be that of an earlier writer.
    let are_new_together = volume.is_none_or(|it| !it.services.contains(name))
        && own.definition.is_some_and(|it| {
            it.registered_at <= other.service.created_at
                && it.key.family.as_str() == name.as_str()
                && it.key.family != other.service.task_definition.family
        });
    was_replaced
        || (!are_new_together && writing(own).any(|one| writing(other).any(|it| is_same_program(one, it))))
}

fn writing(writer: Writer<'_>) -> impl Iterator<Item = &pb::ContainerDefinition> {
    let containers = writer.definition.into_iter().flat_map(|it| &it.definition.container_definitions);
    containers.filter(|it| it.mount_points.iter().any(|mount| !mount.read_only()))
}

/// Returns whether two containers run the same program. Another version of an image counts as the same.
fn is_same_program(one: &pb::ContainerDefinition, other: &pb::ContainerDefinition) -> bool {
    let [one, other] = [one, other].map(|it| {
        let image = it.image().rsplit('/').next().and_then(|last| last.split([':', '@']).next());
        (image, &it.entry_point, &it.command, &it.environment)
    });
    one == other
}

/// Returns the volumes that a service begins to write to. Services that already share a volume can still be deployed.
fn added<'a>(own: Writer<'a>, view: &State) -> Vec<&'a Claim> {
    let deployed = view.service(&own.service.key).filter(|it| it.status == ServiceStatus::Active);
    let before = deployed.map(|it| view::claims_of(view, it)).unwrap_or_default();
    let claims = own.definition.into_iter().flat_map(|it| &it.facts.volumes);
    claims.filter(|it| it.is_writable && !writers::writes(&before, &it.name)).collect()
}

/// Checks a deployment of `definition` that leaves the service's settings as they are.
pub(crate) fn check_definition(
    service: &Service,
    definition: &TaskDefinition,
    view: &State,
) -> Result<(), ApiError> {
    check(Writer { definition: Some(definition), ..Writer::deployed(view, service) }, view)
}

pub(crate) fn check(own: Writer<'_>, view: &State) -> Result<(), ApiError> {
    for Claim { name, .. } in added(own, view) {
        let Some(rival) = writers::of(view, &own.service.key.cluster, name).find(|it| !own.may_join(*it))
        else {
            continue;
        };
        let (service, other) = (&own.service.key.name, &rival.service.key.name);
        let how = if own.has_tag_of(rival, STACK_TAG) {
            " (in an update of the stack that does not add the new writer yet; the volume keeps its data)"
        } else if own.has_tag_of(rival, PROJECT_TAG) {
            " (`--remove-orphans` or `--prune` does that if it has left the file)"
        } else {
            ""
        };
        let rule = if own.at_most_one || rival.at_most_one {
            "The volume of a service with atMostOne has only one writer.".to_owned()
        } else {
            format!(
                "If they can share its files, give a container of either the label {LABEL}={other},{service}."
            )
        };
        return Err(ApiError::invalid(format!(
            "Service {service} cannot write to volume {name}, because service {other} does. Delete service {other} first{how}, \
             or mount the volume read-only. {rule}"
        )));
    }
    Ok(())
}

/// Checks that a standalone task does not write beside the running task of a service with `atMostOne`.
pub(crate) fn check_task(
    cluster: &ClusterName,
    definition: &TaskDefinition,
    view: &State,
) -> Result<(), ApiError> {
    let written = definition.facts.volumes.iter().filter(|claim| claim.is_writable);
    for volume in written.filter_map(|claim| view.volume(cluster, &claim.name)) {
        let running = view::users(view, volume).filter(|(_, claim)| claim.is_writable);
        let mut services = running.filter_map(|(task, _)| view.service(&task.service()?));
        if let Some(other) = services.find(|it| !Writer::deployed(view, it).admits_task(definition, volume)) {
            let (name, other, family) = (&volume.name, &other.key.name, &definition.key.family);
            return Err(ApiError::invalid(format!(
                "The task cannot write to volume {name} while service {other} does, because that service has atMostOne. Use \
                 exec, stop the service, or mount the volume read-only. If they can share its files, give a container of \
                 either the label {LABEL}={other},{family}."
            )));
        }
    }
    Ok(())
}
