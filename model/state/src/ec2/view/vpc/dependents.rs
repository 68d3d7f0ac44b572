//! Finds the dependents that prevent the deletion of a VPC resource.

use berth_types::ec2::security_group::DEFAULT_GROUP;
use berth_types::ec2::vpc::Spec;

use crate::state::State;

/// Returns a dependent of the resource `id`, if it has one. The resources in `deleted` and a VPC's default security
/// group do not count.
pub fn dependent(view: &State, id: &str, deleted: &[String]) -> Option<String> {
    let mut others = view.vpcs().resources().filter(|other| !deleted.contains(&other.id));
    if let Some(other) = others.find(|other| other.spec.references().contains(&id)) {
        return Some(other.id.clone());
    }
    let spec = &view.vpcs().resource(id)?.spec;
    if matches!(spec, Spec::Subnet(_)) {
        return user_of_subnet(view, id);
    }
    let mut groups = view.security_groups().filter(|group| group.name != DEFAULT_GROUP);
    groups.find(|group| group.vpc_id.as_deref() == Some(id)).map(|group| group.id.clone())
}

/// Returns a task that has an address from the IPv6 block of a subnet.
pub fn ipv6_user(view: &State, subnet_id: &str) -> Option<String> {
    let mut tasks = view.tasks().filter(|task| !task.is_stopped());
    let task = tasks.find(|task| {
        task.scheduling
            .interface
            .as_ref()
            .is_some_and(|it| it.subnet_id == subnet_id && it.ipv6_cidr().is_some())
    });
    task.map(|task| format!("task {}", task.id))
}

fn user_of_subnet(view: &State, id: &str) -> Option<String> {
    let mut tasks = view.tasks().filter(|task| !task.is_stopped());
    let task = tasks.find(|task| task.network.iter().flat_map(|it| &it.subnets).any(|subnet| subnet == id));
    let mut balancers = view.elb().balancers();
    let balancer = balancers.find(|it| it.spec.availability_zones.iter().any(|zone| zone.subnet_id() == id));
    let mut groups = view.asg().groups();
    let group = groups.find(|it| it.spec.vpc_zone_identifier().split(',').any(|subnet| subnet.trim() == id));
    task.map(|task| format!("task {}", task.id))
        .or_else(|| balancer.map(|balancer| format!("load balancer {}", balancer.name)))
        .or_else(|| group.map(|group| format!("Auto Scaling group {}", group.name)))
}
