//! The placement constraint that the subnets of a task imply.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as pb;

use crate::ec2::subnet::zone;
use crate::ecs::attribute::AVAILABILITY_ZONE;
use crate::ecs::placement::Constraint;

/// What the subnets of a network ask of the placer; nothing when one of them does not say where it is.
pub fn constraint(network: Option<&pb::NetworkConfiguration>) -> Option<Constraint> {
    let subnets = &network?.awsvpc_configuration.as_ref()?.subnets;
    let zones: BTreeSet<String> = subnets.iter().map(|id| zone(id)).collect::<Option<_>>()?;
    let quoted: Vec<String> = zones.iter().map(|zone| format!("'{zone}'")).collect();
    let expression = format!("attribute:{AVAILABILITY_ZONE} in [{}]", quoted.join(", "));
    (!quoted.is_empty()).then_some(Constraint::MemberOf(expression))
}
