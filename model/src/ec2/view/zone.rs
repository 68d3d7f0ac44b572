//! The availability zones of a region. Each is also a subnet.

use std::collections::BTreeSet;

use crate::autoscaling::Drivers;
use crate::ecs::container_instance::InstanceStatus;
use crate::state::State;

/// The zones of hosts, drivers and groups.
///
/// If no driver and no manually added host has one, the region has three zones that are named as on AWS. Groups and their
/// machines do not end that, so a stack that has picked two of them finds the same three when it is planned again.
pub fn names(view: &State, drivers: &Drivers) -> BTreeSet<String> {
    let machines: BTreeSet<&str> = view.asg().machines().map(|machine| machine.id.as_str()).collect();
    let hosts = view.instances().filter(|instance| instance.status != InstanceStatus::Inactive);
    let (launched, added): (Vec<_>, Vec<_>) =
        hosts.partition(|instance| machines.contains(instance.spec.ec2_instance_id()));
    let offered = drivers.values().flat_map(|driver| &driver.shapes).flat_map(|shape| &shape.zones);
    let mut zones: BTreeSet<String> = offered.cloned().collect();
    zones.extend(added.iter().map(|instance| instance.zone().to_owned()));
    zones.remove("");
    // Without a driver, hosts that have no zone would never satisfy such a subnet.
    if zones.is_empty() && (added.is_empty() || !drivers.is_empty()) {
        zones.extend(['a', 'b', 'c'].map(|letter| format!("{}{letter}", view.scope().region)));
    }
    zones.extend(view.asg().groups().flat_map(|group| &group.zones).cloned());
    zones.extend(launched.iter().map(|instance| instance.zone().to_owned()));
    zones.remove("");
    zones
}
