//! Validates WhatIf.

use std::collections::BTreeSet;

use berth_proto::scheduler::v1::WhatIfRequest;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, InstanceId, ServiceKey};
use berth_types::core::limits::NAMES_PER_DESCRIBE;
use berth_types::ecs::container_instance::InstanceStatus;

pub enum Question {
    /// What if these hosts were lost?
    Without(BTreeSet<InstanceId>),
    /// Will the deployments of these services find room?
    Deployments(BTreeSet<ServiceKey>),
}

pub fn question(request: &WhatIfRequest, view: &State) -> Result<(ClusterName, Question), ApiError> {
    let (cluster, zone) = (super::cluster(&request.cluster, view)?, request.availability_zone.as_str());
    if request.container_instances.is_empty() && zone.is_empty() {
        let mut keys = BTreeSet::new();
        for reference in &request.services {
            let key = name::service(reference, &cluster, view)?;
            view.service(&key).ok_or_else(ApiError::service_not_found)?;
            keys.insert(key);
        }
        if keys.is_empty() {
            keys.extend(view.services_in(&cluster).map(|service| service.key.clone()));
        }
        return Ok((cluster, Question::Deployments(keys)));
    }
    if !request.services.is_empty() {
        return Err(ApiError::invalid(
            "services cannot be combined with containerInstances or availabilityZone.",
        ));
    }
    if request.container_instances.len() > NAMES_PER_DESCRIBE {
        return Err(ApiError::invalid(format!(
            "containerInstances can have at most {NAMES_PER_DESCRIBE} items."
        )));
    }
    let hosts = || view.instances_in(&cluster).filter(|host| host.status != InstanceStatus::Inactive);
    let mut lost: BTreeSet<_> =
        hosts().filter(|it| !zone.is_empty() && it.zone() == zone).map(|it| it.id).collect();
    if lost.is_empty() && !zone.is_empty() {
        let zones = Vec::from_iter(hosts().map(|host| host.zone()).collect::<BTreeSet<_>>()).join(", ");
        return Err(ApiError::invalid(format!(
            "Cluster {cluster} has no container instance in zone {zone:.100}. Its zones are: {zones:.500}."
        )));
    }
    for reference in &request.container_instances {
        let id = name::instance(reference, &cluster, view).ok();
        let mut named =
            hosts().filter(|host| Some(host.id) == id || host.host_name() == reference).peekable();
        if named.peek().is_none() {
            return Err(ApiError::invalid(format!(
                "Cluster {cluster} has no container instance {reference:.200}."
            )));
        }
        lost.extend(named.map(|host| host.id));
    }
    Ok((cluster, Question::Without(lost)))
}
