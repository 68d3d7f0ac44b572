//! The metrics of EventBridge rules. Source: EventBridge user guide, "Monitoring Amazon EventBridge".

use std::collections::BTreeMap;

use berth_state::state::Installation;
use berth_types::events::outbox::Origin;
use berth_types::events::{DEFAULT_BUS, RuleKey};

use super::load_balancers::number;
use super::points::Points;

/// For each region and rule: the number of finished deliveries, and how many of them failed or were dropped.
type Counts = BTreeMap<(String, RuleKey), [u64; 2]>;

/// The rules' delivery counts at the end of the previous minute, or when this leader first sampled them.
#[derive(Default)]
pub(super) struct Invocations(Option<Counts>);

// === impl Invocations ===

impl Invocations {
    pub(super) fn record_baseline(&mut self, view: &Installation) {
        self.0.get_or_insert_with(|| counts(view));
    }

    /// Adds the invocation metrics since the previous minute. As on AWS, a minute without invocations has no data
    /// point.
    pub(super) fn add_metrics(&mut self, points: &mut Points, view: &Installation) {
        let (before, now) = (self.0.take().unwrap_or_default(), counts(view));
        for (key, totals) in &now {
            let (region, rule) = key;
            points.region.clone_from(region);
            let dimensions = [("EventBusName", rule.bus.clone()), ("RuleName", rule.name.clone())];
            let dimensions = &dimensions[usize::from(rule.bus == DEFAULT_BUS)..];
            for (at, name) in ["Invocations", "FailedInvocations"].into_iter().enumerate() {
                let new = totals[at].saturating_sub(before.get(key).map_or(0, |it| it[at]));
                if new > 0 {
                    points.count(("AWS/Events", dimensions), name, number(new));
                }
            }
        }
        self.0 = Some(now);
    }
}

fn counts(view: &Installation) -> Counts {
    let mut counts = Counts::new();
    for region in view.every_region() {
        for (origin, status) in region.events().outbox.statuses() {
            let Origin::Rule { rule, .. } = origin else { continue };
            let [all, failed] = counts.entry((region.scope().region.clone(), rule.clone())).or_default();
            *all += status.delivered + status.failed + status.dropped;
            *failed += status.failed + status.dropped;
        }
    }
    counts
}
