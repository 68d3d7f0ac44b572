//! Maps subnets to the zones and hosts where their tasks and machines may be placed.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as pb;
use berth_types::autoscaling::GROUP_ATTRIBUTE;
use berth_types::ec2::subnet::{is_created, is_default, spare_letter, zone};
use berth_types::ec2::vpc::Subnet;
use berth_types::ec2::zone::letter;
use berth_types::ecs::attribute::AVAILABILITY_ZONE;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::placement::Constraint;

use crate::state::State;

/// The end of the text of [`explain`] if none of the subnets exists.
pub const DELETED: &str = ", which was deleted";

/// Returns the placement constraint that a task's subnets imply. Returns `None` if the list has an id that Berth did
/// not issue, unless it also has a user-created subnet.
pub fn constraint(network: Option<&pb::NetworkConfiguration>) -> Option<Constraint> {
    let subnets = &network?.awsvpc_configuration.as_ref()?.subnets;
    if subnets.iter().any(|id| is_created(id)) {
        return Some(Constraint::InSubnets(subnets.clone()));
    }
    let zones: BTreeSet<String> = subnets.iter().map(|id| zone(id)).collect::<Option<_>>()?;
    (!zones.is_empty()).then(|| Constraint::MemberOf(expression(zones)))
}

/// Returns a subnet's zone, using the zone name that was given when the subnet was created.
pub fn zone_name(view: &State, id: &str) -> Option<String> {
    zone(id)
        .or_else(|| Some(view.vpcs().get::<Subnet>(id)?.zone.clone()))
        .or_else(|| Some(format!("{}{}", view.scope().region, spare_letter(id)?)))
}

/// Returns whether a subnet is in a VPC other than the default VPC.
pub fn is_in_custom_vpc(view: &State, id: &str) -> bool {
    view.vpcs().get::<Subnet>(id).is_some_and(|subnet| !is_default(&subnet.vpc_id))
}

/// Returns whether a task in this subnet may run on this host.
///
/// A subnet whose zone letter (the `a` of `us-east-1a`) has no zone yet includes all hosts. A host without a zone is in
/// every user-created subnet.
pub fn includes(view: &State, id: &str, host: &ContainerInstance) -> bool {
    let Some(name) = zone_name(view, id) else { return false };
    if name == host.zone() || (is_created(id) && host.zone().is_empty()) {
        return true;
    }
    let Some(letter) = letter(&name, &view.scope().region) else { return false };
    let named = view.vpcs().letters().zone(letter);
    named.is_none_or(|zone| zone == host.zone() || substitutes_for_zone(view, host, &name, zone))
}

/// Describes the zones that a [`Constraint::InSubnets`] currently resolves to, for placement explanations.
pub fn explain(view: &State, ids: &[String]) -> String {
    let actual = |name: String| {
        let letter = letter(&name, &view.scope().region);
        letter.and_then(|letter| view.vpcs().letters().zone(letter)).map_or(name, str::to_owned)
    };
    let zones: BTreeSet<String> = ids.iter().filter_map(|id| zone_name(view, id)).map(actual).collect();
    if zones.is_empty() { format!("subnet in [{}]{DELETED}", ids.join(", ")) } else { expression(zones) }
}

/// Returns whether the host may substitute for a host in `zone`, whose EC2 name is `name`. This is allowed if the
/// host's Auto Scaling group lists the zone, but the group's machine driver does not offer it.
fn substitutes_for_zone(view: &State, host: &ContainerInstance, name: &str, zone: &str) -> bool {
    let group = host.attribute(GROUP_ATTRIBUTE).and_then(|group| view.asg().group(group));
    let group = group.filter(|group| group.zones.iter().any(|own| own == name));
    group.and_then(|group| view.asg().drivers.get(&group.driver)).is_some_and(|driver| {
        let mut offered = driver.shapes.iter().flat_map(|shape| &shape.zones).peekable();
        offered.peek().is_some() && offered.all(|offered| offered != zone)
    })
}

fn expression(zones: BTreeSet<String>) -> String {
    let quoted: Vec<String> = zones.iter().map(|zone| format!("'{zone}'")).collect();
    format!("attribute:{AVAILABILITY_ZONE} in [{}]", quoted.join(", "))
}

#[cfg(test)]
mod tests {
    use berth_proto::ecs::v1 as pb;
    use berth_types::ec2::subnet::id;
    use berth_types::ecs::attribute::Expression;
    use berth_types::ecs::placement::Constraint;

    use super::constraint;

    fn constraint_of(subnets: &[&str]) -> Option<String> {
        let subnets = subnets.iter().map(|id| (*id).to_owned()).collect();
        let own = pb::AwsVpcConfiguration { subnets, ..Default::default() };
        match constraint(Some(&pb::NetworkConfiguration { awsvpc_configuration: Some(own) })) {
            Some(Constraint::MemberOf(text)) => Some(text),
            Some(Constraint::DistinctInstance | Constraint::InSubnets(_)) | None => None,
        }
    }

    #[test]
    fn default_subnet_ids_become_a_zone_constraint() {
        let (one, other) = (id("subnet", "eu-west-1a"), id("subnet", "rack 1"));
        assert_eq!(one, "subnet-be27be65752d776573742d3161");
        let expression = constraint_of(&[&one, &other]).expect("default subnets produce a constraint");
        assert_eq!(expression, "attribute:ecs.availability-zone in ['eu-west-1a', 'rack 1']");
        assert!(Expression::parse(&expression).is_ok());
        for elsewhere in
            ["subnet-12344321", "subnet-0be5d8a1c9f3e7b24", "subnet-be27be", "subnet-be27be27", "x"]
        {
            assert_eq!(constraint_of(&[&one, elsewhere]), None, "{elsewhere}");
        }
        assert_eq!(constraint_of(&[]), None);
    }
}
