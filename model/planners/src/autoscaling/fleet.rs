//! The machine types and zones in which a group can currently launch machines, excluding those that are out of
//! capacity.

use std::collections::BTreeMap;

use berth_state::autoscaling::view::launch::{self, ResolvedTemplate};
use berth_state::autoscaling::view::zone;
use berth_state::ecs::view::capacity_provider::used_by;
use berth_types::autoscaling::GROUP_ATTRIBUTE;
use berth_types::autoscaling::driver::{ErrorCode, Shape};
use berth_types::autoscaling::group::Backoff;
use berth_types::autoscaling::machine::Spec;
use berth_types::core::id::ClusterName;
use berth_types::core::time::Timestamp;

use super::Planner;

/// One launch option: a machine type in a zone.
pub(super) struct LaunchOption<'a> {
    pub(super) spec: Spec,
    pub(super) shape: &'a Shape,
    /// The active backoff, if the driver has no capacity for this machine type in this zone.
    pub(super) capacity_backoff: Option<&'a Backoff>,
}

/// The launch options of a group (machine types in zones), with the machine counts needed to choose between them.
pub(super) struct Fleet<'a> {
    /// The cluster that new machines join.
    pub(super) cluster: ClusterName,
    /// The launch options, in the order of the group's instance types.
    pub(super) choices: Vec<LaunchOption<'a>>,
    /// The active launch backoff that applies to the whole group.
    pub(super) backoff: Option<&'a Backoff>,
    /// The number of the group's active machines in each zone.
    zones: BTreeMap<String, u32>,
    /// The number of machines of each machine type, over all groups that use the same driver.
    shapes: BTreeMap<String, u32>,
}

fn spec(
    planner: &Planner<'_>,
    resolved_template: &ResolvedTemplate<'_>,
    cluster: &ClusterName,
    at: usize,
    zone: &str,
) -> Spec {
    let (group, offer) = (planner.group, &resolved_template.offers[at]);
    let mut attributes = resolved_template.attributes.clone();
    attributes.put("ecs.instance-type", Some(&offer.instance_type));
    attributes.put("ecs.ami-id", Some(&resolved_template.image_id));
    // Set the attribute that names the host's group only if the group name is a valid attribute value. Group names
    // allow more characters than attribute values do.
    let plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    if group.name.len() <= 128 && group.name.chars().all(plain) {
        attributes.put(GROUP_ATTRIBUTE, Some(&group.name));
    }
    let mut tags = resolved_template.tags.clone();
    let propagated = group.tags.iter().filter(|(key, tag)| tag.propagates && !key.starts_with("berth:"));
    tags.extend(propagated.map(|(key, tag)| (key.clone(), tag.value.clone())));
    Spec {
        driver: group.driver.clone(),
        cluster: cluster.clone(),
        zone: zone.to_owned(),
        instance_type: offer.instance_type.clone(),
        shape: offer.shape.name.clone(),
        image_id: resolved_template.image_id.clone(),
        image: resolved_template.image.clone(),
        template: resolved_template.template.clone(),
        attributes,
        tags,
    }
}

/// Describes a backoff for users: its reason, and when the next attempt happens.
pub(super) fn describe_backoff(backoff: &Backoff, now: Timestamp) -> String {
    match backoff.until {
        Some(until) => format!("{} Retrying in {} s.", sentence(&backoff.reason), until.since(now).as_secs()),
        None => format!("{} Change the group or its launch template to retry.", sentence(&backoff.reason)),
    }
}

fn sentence(text: &str) -> String {
    format!("{}.", text.trim_end_matches('.'))
}

// === impl Fleet ===

impl<'a> Fleet<'a> {
    /// Computes the group's launch options. Returns an error message if the group cannot launch anything.
    pub(super) fn new(planner: &Planner<'a>) -> Result<Self, String> {
        let (view, group, now) = (planner.view, planner.group, planner.now);
        let resolved = launch::resolve(group, view, planner.drivers)?;
        let of_provider = planner
            .provider
            .and_then(|provider| provider.cluster.clone().or_else(|| used_by(view, &provider.name).cloned()));
        let cluster = resolved.cluster.clone().or(of_provider).unwrap_or_else(|| ClusterName::new("default"));
        if view.active_cluster(&cluster).is_none() {
            return Err(format!("Its machines would join cluster {cluster}, which does not exist."));
        }
        let zones = zone::machine_zones(group, view, planner.drivers).into_iter();
        let mut zones: BTreeMap<String, u32> = zones.map(|zone| (zone, 0)).collect();
        let holds = |backoff: &&Backoff| backoff.is_active_at(now) && backoff.template == resolved.template;
        let mut choices = Vec::new();
        for (at, offer) in resolved.offers.iter().enumerate() {
            let shape = offer.shape;
            for zone in zones.keys().filter(|zone| shape.zones.is_empty() || shape.zones.contains(zone)) {
                let capacity_backoff =
                    planner.status.sold_out.get(&(shape.name.clone(), zone.clone())).filter(holds);
                choices.push(LaunchOption {
                    spec: spec(planner, &resolved, &cluster, at, zone),
                    shape,
                    capacity_backoff,
                });
            }
        }
        if choices.is_empty() {
            let zones = group.zones.join(", ");
            return Err(format!("Driver {} offers none of its instance types in {zones}.", group.driver));
        }
        for machine in planner.active() {
            zones.get_mut(&machine.spec.zone).into_iter().for_each(|machines| *machines += 1);
        }
        let mut shapes: BTreeMap<String, u32> = BTreeMap::new();
        if choices.iter().any(|choice| choice.shape.max.is_some()) {
            for machine in view.asg().machines().filter(|machine| machine.spec.driver == group.driver) {
                *shapes.entry(machine.spec.shape.clone()).or_default() += 1;
            }
        }
        let backoff = planner.status.launch_backoff.as_ref().filter(holds);
        Ok(Self { cluster, choices, backoff, zones, shapes })
    }

    /// Returns the id and version of the launch template for new machines.
    pub(super) fn template(&self) -> Option<&(String, u32)> {
        self.choices.first()?.spec.template.as_ref()
    }

    pub(super) fn has_zone(&self, zone: &str) -> bool {
        self.zones.contains_key(zone)
    }

    /// Returns whether the driver has no capacity or quota for another machine.
    pub(super) fn is_exhausted(&self) -> bool {
        self.backoff.is_some_and(|backoff| backoff.code == ErrorCode::Quota) || self.available().is_empty()
    }

    /// Explains why the first unavailable launch option cannot be used. Returns `None` if all are available.
    pub(super) fn exhaustion(&self, now: Timestamp) -> Option<String> {
        let choice = self.choices.iter().find(|choice| !self.is_available(choice))?;
        let (shape, max) = (&choice.shape.name, choice.shape.max.unwrap_or_default());
        Some(choice.capacity_backoff.map_or_else(
            || format!("Driver {} allows at most {max} machines of shape {shape}.", choice.spec.driver),
            |backoff| describe_backoff(backoff, now),
        ))
    }

    /// Returns the indexes of the available launch options, grouped by zone, starting with the zone that has the fewest
    /// machines.
    pub(super) fn available(&self) -> Vec<Vec<usize>> {
        let mut zones: Vec<(&String, &u32)> = self.zones.iter().collect();
        zones.sort_by_key(|(_, machines)| **machines);
        let in_zone = |(zone, _): (&String, &u32)| {
            let choices = self.choices.iter().enumerate();
            let choices =
                choices.filter(|(_, choice)| choice.spec.zone == *zone && self.is_available(choice));
            choices.map(|(at, _)| at).collect::<Vec<usize>>()
        };
        zones.into_iter().map(in_zone).filter(|choices| !choices.is_empty()).collect()
    }

    /// Adds one machine of the launch option at index `at` to the machine counts per zone and per machine type.
    pub(super) fn take(&mut self, at: usize) {
        let spec = &self.choices[at].spec;
        *self.zones.entry(spec.zone.clone()).or_default() += 1;
        *self.shapes.entry(spec.shape.clone()).or_default() += 1;
    }

    /// Picks a launch option for a machine that no particular task needs, and adds the machine to the counts. Prefers
    /// the `replaced` instance type, and otherwise takes the first available type.
    pub(super) fn take_any(&mut self, replaced: Option<&str>) -> Option<usize> {
        let choices = self.available().into_iter().next()?;
        let is_same = |at: &&usize| Some(self.choices[**at].spec.instance_type.as_str()) == replaced;
        let at = *choices.iter().find(is_same).or_else(|| choices.first())?;
        self.take(at);
        Some(at)
    }

    /// Returns the earliest time at which one of the active backoffs ends.
    pub(super) fn changes_at(&self) -> Option<Timestamp> {
        let all = self.choices.iter().filter_map(|choice| choice.capacity_backoff).chain(self.backoff);
        all.filter_map(|backoff| backoff.until).min()
    }

    fn is_available(&self, launch_option: &LaunchOption<'_>) -> bool {
        let exist = self.shapes.get(&launch_option.shape.name).copied().unwrap_or(0);
        launch_option.capacity_backoff.is_none() && launch_option.shape.max.is_none_or(|max| exist < max)
    }
}
