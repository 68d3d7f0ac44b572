//! The availability zones of a region, and their names in the EC2 API.

use std::collections::BTreeSet;

use berth_types::autoscaling::Drivers;
use berth_types::ec2::subnet;
use berth_types::ec2::zone::{ZoneLetters, letter};
use berth_types::ecs::container_instance::InstanceStatus;

use crate::state::State;

/// The zone letters that are always listed, because CloudFormation stacks use up to three zones without checking how
/// many exist.
const ALWAYS_LISTED: [char; 3] = ['a', 'b', 'c'];

/// A region's availability zones, collected from its hosts, machines, drivers and Auto Scaling groups.
pub struct Zones {
    region: String,
    /// The zone names that hosts use.
    actual: BTreeSet<String>,
    /// The mapping from zone letters (the `a` of `us-east-1a`) to zones: the stored entries, plus provisional entries
    /// for zones that have no letter yet.
    letters: ZoneLetters,
    /// Whether all zones will come from Auto Scaling groups, whose machines then have zone names such as `us-east-1a`.
    follows_groups: bool,
}

// === impl Zones ===

impl Zones {
    /// Collects a region's zones. This scans all of its hosts.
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

    /// Returns the zone names that hosts use, sorted.
    pub fn actual(&self) -> &BTreeSet<String> {
        &self.actual
    }

    /// Returns the mapping from zone letters (the `a` of `us-east-1a`) to zones.
    pub fn letters(&self) -> &ZoneLetters {
        &self.letters
    }

    /// Returns the letters of the zones that `DescribeAvailabilityZones` lists.
    pub fn listed(&self) -> BTreeSet<char> {
        let in_use = self.letters.iter().filter(|(_, zone)| self.actual.contains(*zone));
        in_use.map(|(letter, _)| letter).chain(ALWAYS_LISTED).collect()
    }

    /// Returns a zone's letter, given its EC2 name (`us-east-1a`) or the name that hosts use.
    pub fn letter_of(&self, zone: &str) -> Option<char> {
        letter(zone, &self.region).or_else(|| self.letters.of(zone))
    }

    /// Returns whether `zone` is a valid zone name. The region's name followed by any letter is valid.
    pub fn exists(&self, zone: &str) -> bool {
        self.letter_of(zone).is_some() || self.actual.contains(zone)
    }

    /// Returns a zone's EC2 name (`us-east-1a`), given that name or the name that hosts use.
    pub fn name_of(&self, zone: &str) -> String {
        self.letter_of(zone).map_or_else(|| zone.to_owned(), |letter| format!("{}{letter}", self.region))
    }

    /// Returns the ids of the default subnets, one for each zone. `with_spares` adds one for each zone name, such as
    /// `us-east-1c`, that the API lists but that is not mapped to a real zone.
    pub(super) fn default_subnets(&self, with_spares: bool) -> Vec<String> {
        let mut ids: Vec<String> = self.actual.iter().map(|zone| subnet::id("subnet", zone)).collect();
        for letter in ALWAYS_LISTED {
            match self.letters.zone(letter) {
                Some(zone) if self.actual.contains(zone) => {}
                // Derive the id from the EC2 zone name, so that it does not change when the first machine is launched
                // in the zone.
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
