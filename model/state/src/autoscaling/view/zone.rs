//! The availability zones in which an Auto Scaling group launches machines.

use std::collections::BTreeSet;

use berth_types::autoscaling::{Drivers, Group};
use berth_types::ec2::zone::{letter, position};
use berth_types::ecs::container_instance::InstanceStatus;

use crate::ec2::view::zone::Zones;
use crate::state::State;

/// The maximum number of zones in an Auto Scaling group.
pub const ZONES: usize = 50;

/// Returns a group's default zones: the zones of its driver's machine types, or else the zones of the hosts, or else
/// the region's first zone.
pub fn defaults(group: &Group, view: &State, drivers: &Drivers) -> Vec<String> {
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

/// Translates a group's zones into the zone names that hosts use.
///
/// A name with a letter suffix selects a zone by position: `us-east-1b` means the region's second zone. If that zone
/// does not exist, or the driver does not offer one of the group's zones, the suffixes are mapped round-robin onto the
/// available zones.
pub fn machine_zones(group: &Group, view: &State, drivers: &Drivers) -> Vec<String> {
    let region = &view.scope().region;
    if group.zones.iter().all(|zone| letter(zone, region).is_none()) {
        return group.zones.clone();
    }
    let shapes = drivers.get(&group.driver).into_iter().flat_map(|driver| &driver.shapes);
    let offered: BTreeSet<&str> = shapes.flat_map(|shape| &shape.zones).map(String::as_str).collect();
    let zones = Zones::new(view, drivers);
    let named = |zone: &str| zones.letters().zone(letter(zone, region)?);
    let is_offered = |zone: &str| offered.is_empty() || offered.contains(zone);
    let follows_letters = group.zones.iter().filter_map(|zone| named(zone)).all(is_offered);
    // The zones to use if the driver offers no zones. If this list is empty too, the group's zone names are used
    // unchanged.
    let others = zones.letters().iter().map(|(_, zone)| zone).filter(|zone| letter(zone, region).is_none());
    let round: Vec<&str> =
        if offered.is_empty() { others.collect() } else { offered.iter().copied().collect() };
    let resolve = |zone: &String| {
        let Some(letter) = letter(zone, region).filter(|_| !offered.contains(zone.as_str())) else {
            return zone.clone();
        };
        let next = position(letter).checked_rem(round.len()).map(|at| round[at]);
        named(zone).filter(|_| follows_letters).or(next).unwrap_or(zone).to_owned()
    };
    group.zones.iter().map(resolve).collect()
}
