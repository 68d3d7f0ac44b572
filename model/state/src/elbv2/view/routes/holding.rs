//! An incremental index of the target groups whose requests wait for a task, because their service can sleep or is
//! in a planned stop.

use std::collections::{BTreeMap, BTreeSet};

use berth_types::core::diff::changes;
use berth_types::core::id::ServiceKey;

use crate::ecs::view::planned_stop;
use crate::elbv2::view::members::DirtySet;
use crate::state::State;

/// The services that make each target group hold requests, by ARN.
#[derive(Debug, Default)]
pub(super) struct Holding(BTreeMap<String, BTreeSet<ServiceKey>>);

// === impl Holding ===

impl Holding {
    pub(super) fn contains(&self, arn: &str) -> bool {
        self.0.contains_key(arn)
    }

    /// Returns the other target groups of the services that make this one hold requests.
    pub(super) fn companions(&self, view: &State, arn: &str) -> Vec<String> {
        let all = self.0.get(arn).into_iter().flatten().flat_map(|key| groups(view, key));
        all.filter(|other| *other != arn).map(str::to_owned).collect()
    }

    /// Follows the change from `old` to `view`, and adds the affected target groups to `dirty_set`.
    pub(super) fn update(&mut self, old: &State, view: &State, dirty_set: &mut DirtySet) {
        let lifetimes = changes(&old.autoscaling.lifetimes, &view.autoscaling.lifetimes).map(|(key, ..)| key);
        let targets = changes(&old.autoscaling.targets, &view.autoscaling.targets).map(|(key, ..)| key);
        for key in lifetimes.chain(targets).chain(&dirty_set.services) {
            let (before, now) = (groups(old, key), groups(view, key));
            for &arn in before.symmetric_difference(&now) {
                let services = self.0.entry(arn.to_owned()).or_default();
                if now.contains(arn) {
                    services.insert(key.clone());
                } else {
                    services.remove(key);
                }
                if services.is_empty() {
                    self.0.remove(arn);
                }
            }
            if before != now {
                dirty_set.groups.extend(before.union(&now).map(|&arn| arn.to_owned()));
            }
        }
    }
}

fn groups<'a>(view: &'a State, key: &ServiceKey) -> BTreeSet<&'a str> {
    let service = view
        .service(key)
        .filter(|service| view.holds_requests(service) || planned_stop::awaits_next_task(view, service));
    service.into_iter().flat_map(|service| service.target_groups()).collect()
}
