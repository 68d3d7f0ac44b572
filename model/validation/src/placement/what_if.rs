//! Validates WhatIf.

use core::net::IpAddr;
use std::collections::BTreeSet;

use berth_proto::admin::v1::Controller;
use berth_proto::scheduler::v1::{WhatIfRequest, WhatIfResponse};
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, InstanceId, ServiceKey};
use berth_types::core::limits::NAMES_PER_DESCRIBE;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};

pub enum Question {
    /// What if these hosts were lost?
    Without(BTreeSet<InstanceId>),
    /// The same, for hosts that take the controllers' quorum with them.
    WithoutQuorum(BTreeSet<InstanceId>),
    /// What if these hosts were drained?
    Drain(BTreeSet<InstanceId>),
    /// Will the deployments of these services find room?
    Deployments(BTreeSet<ServiceKey>),
}

impl Question {
    /// Returns the hosts that the question does without.
    pub fn hosts(&self) -> Option<&BTreeSet<InstanceId>> {
        match self {
            Self::Without(hosts) | Self::WithoutQuorum(hosts) | Self::Drain(hosts) => Some(hosts),
            Self::Deployments(_) => None,
        }
    }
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
    Ok((cluster, if request.drain { Question::Drain(lost) } else { Question::Without(lost) }))
}

/// Returns whether a majority of the voters would be down without these hosts. `own_name` is the host name of this machine,
/// on which a controller with a loopback address runs.
pub fn loses_quorum(
    view: &State,
    controllers: &[Controller],
    own_name: &str,
    lost: &BTreeSet<InstanceId>,
) -> bool {
    let is_lost = |controller: &Controller| {
        let hosts = view.instances().filter(|host| host.status != InstanceStatus::Inactive);
        let mut own = hosts.filter(|host| is_machine_of(host, controller, own_name)).peekable();
        // Agents that share a machine are lost together, so a question about only one of them is not about the machine.
        own.peek().is_some() && own.all(|host| lost.contains(&host.id))
    };
    let voters = || controllers.iter().filter(|controller| controller.voter);
    let left = voters().filter(|voter| voter.reachable && !is_lost(voter)).count();
    voters().any(is_lost) && 2 * left <= voters().count()
}

/// Fails a forecast whose quorum is lost with the help of a dead voter, even if no service would lack a task. The operator
/// has added controllers to survive this loss, and can do something about it.
pub fn blame_dead_voters(forecast: &mut WhatIfResponse, controllers: &[Controller]) {
    let dead = controllers.iter().find(|controller| controller.voter && !controller.reachable);
    if let Some(dead) = dead.filter(|_| forecast.loses_quorum) {
        forecast.survives = false;
        forecast.summary += &format!(
            " Controller {} is unreachable, but counts as a voter. Start it, or run `berth controller remove {}`.",
            dead.address, dead.controller_id
        );
    }
}

fn is_machine_of(host: &ContainerInstance, controller: &Controller, own_name: &str) -> bool {
    let machine = controller.address.rsplit_once(':').unwrap_or_default().0;
    let name = match machine.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) if address.is_loopback() => own_name,
        Ok(address) => return host.address.map(IpAddr::V4) == Some(address) || host.host_name() == machine,
        Err(_) if machine == "localhost" => own_name,
        Err(_) => machine,
    };
    let is_short_for = |short: &str, long: &str| !short.is_empty() && long.split('.').next() == Some(short);
    host.host_name() == name || is_short_for(host.host_name(), name) || is_short_for(name, host.host_name())
}

#[cfg(test)]
mod tests {
    use berth_proto::ecs::v1 as pb;
    use berth_state::fixture::{Machine, instance};
    use berth_types::core::wire::Wire;

    use super::*;

    #[test]
    fn a_quorum_needs_a_majority_of_reachable_voters() {
        let mut machine = Machine::new();
        for (number, name) in (1..).zip(["a", "b", "c"]) {
            let mut host = instance(number.into(), name, 1, 1);
            host.spec = Wire::new(pb::ContainerInstance {
                ec2_instance_id: Some(name.to_owned()),
                ..Default::default()
            });
            host.address = Some([10, 0, 0, number].into());
            machine.register(host);
        }
        // A controller whose address begins with `!` is unreachable.
        for (addresses, lost, expected) in [
            ("10.0.0.1:1", vec![1], true),
            ("10.0.0.1:1", vec![2], false),
            ("127.0.0.1:1", vec![3], true),
            ("b.example.org:1", vec![2], true),
            ("10.0.0.1:1 10.0.0.2:1 10.0.0.3:1", vec![1], false),
            ("10.0.0.1:1 10.0.0.2:1 10.0.0.3:1", vec![1, 2], true),
            ("10.0.0.1:1 10.0.0.2:1 !10.0.0.3:1", vec![1], true),
            ("10.0.0.1:1 10.0.0.2:1 !10.0.0.3:1", vec![3], false),
            ("10.0.0.1:1 10.0.0.2:1 10.0.0.3:1 !10.0.0.4:1", vec![2], true),
        ] {
            let voter = |address: &str| Controller {
                address: address.trim_start_matches('!').to_owned(),
                voter: true,
                reachable: !address.starts_with('!'),
                ..Default::default()
            };
            let controllers = Vec::from_iter(addresses.split(' ').map(voter));
            let hosts = lost.iter().copied().map(InstanceId::new).collect();
            assert_eq!(
                loses_quorum(&machine.state, &controllers, "c", &hosts),
                expected,
                "{addresses} {lost:?}"
            );
            let mut idle_host =
                WhatIfResponse { survives: true, loses_quorum: expected, ..Default::default() };
            blame_dead_voters(&mut idle_host, &controllers);
            assert_eq!(idle_host.survives, !(expected && addresses.contains('!')), "{addresses} {lost:?}");
        }
    }
}
