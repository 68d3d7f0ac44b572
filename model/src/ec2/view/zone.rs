//! The availability zones of a region, and their names in the EC2 API.

use std::collections::BTreeSet;

use crate::autoscaling::Drivers;
use crate::ec2::subnet;
use crate::ec2::zone::{Letters, letter};
use crate::ecs::container_instance::InstanceStatus;
use crate::state::State;

/// Stacks take up to three zones without asking how many there are.
const ALWAYS_LISTED: [char; 3] = ['a', 'b', 'c'];

/// The zones of hosts, machines, drivers and groups.
pub struct Zones {
    region: String,
    /// As hosts call them.
    actual: BTreeSet<String>,
    /// The recorded letters, and those that the other zones would get now.
    letters: Letters,
    /// Whether all zones will come from groups, whose machines then have names such as `us-east-1a`.
    follows_groups: bool,
}

// === impl Zones ===

impl Zones {
    /// Scans the hosts of a region.
    pub fn new(view: &State, drivers: &Drivers) -> Self {
        let region = view.scope().region.clone();
        let machines: BTreeSet<&str> = view.asg().machines().map(|machine| machine.id.as_str()).collect();
        let hosts = view.instances().filter(|instance| instance.status != InstanceStatus::Inactive);
        let (launched, added): (Vec<_>, Vec<_>) =
            hosts.partition(|instance| machines.contains(instance.spec.ec2_instance_id()));
        let offered = drivers.values().flat_map(|driver| &driver.shapes).flat_map(|shape| &shape.zones);
        let mut actual: BTreeSet<&str> = offered.map(String::as_str).collect();
        actual.extend(added.iter().map(|instance| instance.zone()));
        actual.remove("");
        let follows_groups = actual.is_empty() && (added.is_empty() || !drivers.is_empty());
        let of_groups = view.asg().groups().flat_map(|group| &group.zones);
        actual.extend(of_groups.filter(|zone| letter(zone, &region).is_none()).map(String::as_str));
        actual.extend(view.asg().machines().map(|machine| machine.spec.zone.as_str()));
        actual.extend(launched.iter().map(|instance| instance.zone()));
        actual.remove("");
        let actual: BTreeSet<String> = actual.into_iter().map(str::to_owned).collect();
        let mut letters = view.vpcs().letters().clone();
        letters.assign(&actual, &region);
        Self { region, actual, letters, follows_groups }
    }

    /// The zones as hosts call them, sorted.
    pub fn actual(&self) -> &BTreeSet<String> {
        &self.actual
    }

    /// Which zone each letter names.
    pub fn letters(&self) -> &Letters {
        &self.letters
    }

    /// The letters that DescribeAvailabilityZones lists.
    pub fn listed(&self) -> BTreeSet<char> {
        let in_use = self.letters.iter().filter(|(_, zone)| self.actual.contains(*zone));
        in_use.map(|(letter, _)| letter).chain(ALWAYS_LISTED).collect()
    }

    /// The letter of a zone, given by either of its names.
    pub fn letter_of(&self, zone: &str) -> Option<char> {
        letter(zone, &self.region).or_else(|| self.letters.of(zone))
    }

    /// Whether this is a name of a zone. Every letter of the region is one.
    pub fn exists(&self, zone: &str) -> bool {
        self.letter_of(zone).is_some() || self.actual.contains(zone)
    }

    /// The name of a zone in the EC2 API, given either of its names.
    pub fn name_of(&self, zone: &str) -> String {
        self.letter_of(zone).map_or_else(|| zone.to_owned(), |letter| format!("{}{letter}", self.region))
    }

    /// The ids of the default subnets: one for each zone and, `with_spares`, one for each listed letter without a zone.
    pub(super) fn default_subnets(&self, with_spares: bool) -> Vec<String> {
        let mut ids: Vec<String> = self.actual.iter().map(|zone| subnet::id("subnet", zone)).collect();
        for letter in ALWAYS_LISTED {
            match self.letters.zone(letter) {
                Some(zone) if self.actual.contains(zone) => {}
                // Its id will not change when the first machine is launched in it.
                None if self.follows_groups => {
                    ids.push(subnet::id("subnet", &format!("{}{letter}", self.region)));
                }
                Some(zone) => ids.push(subnet::id("subnet", zone)),
                None => ids.extend(with_spares.then(|| subnet::spare_id(letter))),
            }
        }
        ids
    }
}
