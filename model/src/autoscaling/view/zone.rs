//! The zones of a group that names none.

use std::collections::BTreeSet;

use crate::autoscaling::{Drivers, Group};
use crate::ecs::container_instance::InstanceStatus;
use crate::state::State;

/// Zones of one group.
pub(crate) const ZONES: usize = 50;

/// The zones of the driver's shapes, or else those of the hosts, or else the region's first.
pub(crate) fn defaults(group: &Group, view: &State, drivers: &Drivers) -> Vec<String> {
    let shapes = drivers.get(&group.driver).into_iter().flat_map(|driver| &driver.shapes);
    let mut zones: BTreeSet<&str> = shapes.flat_map(|shape| &shape.zones).map(String::as_str).collect();
    if zones.is_empty() {
        let hosts = view.instances().filter(|instance| instance.status != InstanceStatus::Inactive);
        zones = hosts.map(|instance| instance.zone()).filter(|zone| !zone.is_empty()).collect();
    }
    if zones.is_empty() {
        return vec![format!("{}a", view.scope().region)];
    }
    zones.into_iter().take(ZONES).map(str::to_owned).collect()
}
