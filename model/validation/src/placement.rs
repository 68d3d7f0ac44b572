//! Validates the requests of Berth's scheduling API, which extends the ECS API with drains, interruptions and
//! rebalancing.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_proto::scheduler::v1 as scheduler;
use berth_state::command::Command;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, InstanceId, ServiceKey};
use berth_types::core::limits::NAMES_PER_DESCRIBE;
use berth_types::ecs::command::SetInstanceStatus;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::interruption::{INTERRUPTED, Interruption};

use crate::{Admission, check_names};

pub mod quota;
pub mod what_if;

/// The result of validating a request that drains, interrupts or describes instances.
#[derive(Clone, Debug, PartialEq)]
pub struct DrainResult {
    /// The instances that were found, in the order of the request.
    pub ids: Vec<InstanceId>,
    /// One failure for each instance that is missing or inactive.
    pub failures: Vec<pb::Failure>,
    /// The command to propose. `None` if no instance was found, or nothing needs to change.
    pub command: Option<Command>,
}

/// Validates a `DrainInstances` request.
pub fn drain(
    request: &scheduler::DrainInstancesRequest,
    view: &State,
    admission: &mut Admission,
) -> Result<DrainResult, ApiError> {
    let cluster = &cluster(&request.cluster, view)?;
    check_names("Container instances", &request.container_instances, NAMES_PER_DESCRIBE)?;
    let (ids, failures) = find(&request.container_instances, cluster, view)?;
    let after = request.deadline_seconds.map(|seconds| Duration::from_secs(seconds.into()));
    if request.stop_standalone && after.is_none() {
        return Err(ApiError::invalid("stopStandalone requires deadlineSeconds."));
    }
    let command = SetInstanceStatus {
        deadline: after.map(|after| admission.now.plus(after)),
        stop_standalone: request.stop_standalone,
        ..SetInstanceStatus::new(ids.clone(), InstanceStatus::Draining)
    };
    let mut command = Command::SetInstanceStatus(command);
    if request.move_volumes {
        let moves = crate::volume::evacuate(&ids, view, &mut admission.ids)?;
        command = Command::Together(std::iter::once(command).chain(moves).collect());
    }
    let command = (!ids.is_empty()).then_some(command);
    Ok(DrainResult { ids, failures, command })
}

/// Validates an `InterruptInstances` request.
pub fn interrupt(
    request: &scheduler::InterruptInstancesRequest,
    view: &State,
    admission: &Admission,
) -> Result<DrainResult, ApiError> {
    let cluster = &cluster(&request.cluster, view)?;
    check_names("Container instances", &request.container_instances, NAMES_PER_DESCRIBE)?;
    let (ids, failures) = find(&request.container_instances, cluster, view)?;
    let known = |id: &InstanceId| view.instance(*id).and_then(|instance| Interruption::of(instance));
    let command = if request.end {
        let interrupted = ids.iter().filter(|id| known(id).is_some());
        let ended: Vec<_> = interrupted.map(|id| (*id, INTERRUPTED.to_owned())).collect();
        (!ended.is_empty()).then_some(Command::DeleteAttributes(ended))
    } else {
        // An instance that is already interrupted keeps its original start time, so a repeated notice does not extend
        // its deadline.
        let begin = |id: &InstanceId| known(id).map_or(admission.now, |interruption| interruption.since);
        let is_new = |id: &&InstanceId| known(id).is_none_or(|interruption| interruption.by_hours);
        let begun = ids.iter().filter(is_new);
        let begun: Vec<_> =
            begun.map(|id| (*id, Interruption { since: begin(id), by_hours: false }.attributes())).collect();
        (!begun.is_empty()).then_some(Command::PutAttributes(begun))
    };
    Ok(DrainResult { ids, failures, command })
}

/// Returns the instances for a `DescribeDrains` request: those it names, or else all draining instances of the cluster.
pub fn describe_drains(
    request: &scheduler::DescribeDrainsRequest,
    view: &State,
) -> Result<DrainResult, ApiError> {
    let cluster = &cluster(&request.cluster, view)?;
    let (ids, failures) = if request.container_instances.is_empty() {
        let instances = view.instances_in(cluster);
        let draining = instances.filter(|instance| instance.status == InstanceStatus::Draining);
        (draining.map(|instance| instance.id).collect(), Vec::new())
    } else {
        check_names("Container instances", &request.container_instances, NAMES_PER_DESCRIBE)?;
        find(&request.container_instances, cluster, view)?
    };
    Ok(DrainResult { ids, failures, command: None })
}

/// Validates a `Rebalance` request. Returns the cluster and the service, which is `None` for all services of the
/// cluster.
pub fn rebalance(
    request: &scheduler::RebalanceRequest,
    view: &State,
) -> Result<(ClusterName, Option<ServiceKey>), ApiError> {
    let cluster = cluster(&request.cluster, view)?;
    if request.service.is_empty() {
        return Ok((cluster, None));
    }
    let key = name::service(&request.service, &cluster, view)?;
    view.service(&key).ok_or_else(ApiError::service_not_found)?;
    Ok((cluster, Some(key)))
}

pub fn cluster(reference: &str, view: &State) -> Result<ClusterName, ApiError> {
    Ok(name::active_cluster(Some(reference).filter(|text| !text.is_empty()), view)?.name.clone())
}

fn find(
    references: &[String],
    cluster: &ClusterName,
    view: &State,
) -> Result<(Vec<InstanceId>, Vec<pb::Failure>), ApiError> {
    let (mut ids, mut failures) = (Vec::new(), Vec::new());
    for reference in references {
        let id = name::instance(reference, cluster, view)?;
        let known = view.instance(id).filter(|instance| instance.cluster == *cluster);
        let fails = |reason: &str| crate::failure(view.scope().container_instance(cluster, id), reason, None);
        match known.map(|instance| instance.status) {
            Some(InstanceStatus::Active | InstanceStatus::Draining) => ids.push(id),
            Some(InstanceStatus::Inactive) => failures.push(fails("INACTIVE")),
            None => failures.push(fails("MISSING")),
        }
    }
    Ok((ids, failures))
}
