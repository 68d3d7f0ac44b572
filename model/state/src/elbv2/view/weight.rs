//! Reads and changes the weights with which a listener rule splits requests between the two target groups of a service.
//!
//! The current weights are read from the rule each time, because users and other tools can change rules too.

use std::collections::BTreeMap;

use berth_proto::elb::v2 as pb;
use berth_types::core::wire::Wire;
use berth_types::ecs::service::shifting::ALL;
use berth_types::elbv2::{Command as Change, LoadBalancer, group_weights};

use crate::command::Command;
use crate::state::State;

/// The maximum weight of a target group in a forward action. Source: ELB API, `TargetGroupTuple.Weight`.
const MAX_WEIGHT: u32 = 999;

/// A batch of changes to the weights of listener rules, to be applied in one log entry.
pub struct Weights<'a> {
    view: &'a State,
    changed: BTreeMap<String, LoadBalancer>,
}

/// Identifies a list of actions: a listener's id, and a rule's priority, or `None` for the default actions.
type RuleLocation = (u64, Option<u32>);

/// Looks up the actions of a rule, or the default actions of a listener, by the ARN of either.
fn find<'a>(view: &'a State, arn: &str) -> Option<(&'a LoadBalancer, RuleLocation, &'a [pb::Action])> {
    let (balancer, listener, priority) = view.elb().rule(arn, view.scope()).or_else(|| {
        let (balancer, listener) = view.elb().listener(arn, view.scope())?;
        Some((balancer, listener, None))
    })?;
    let actions = match priority {
        Some(priority) => &listener.rules.get(&priority)?.spec.actions,
        None => &listener.spec.default_actions,
    };
    Some((balancer, (listener.id, priority), actions))
}

/// Returns the share of a rule's requests that goes to the second of two target groups, in thousandths. Returns an
/// error unless the rule exists and forwards only to these groups.
pub fn share(view: &State, arn: &str, [one, other]: [&str; 2]) -> Result<u32, String> {
    let (_, _, actions) = find(view, arn).ok_or_else(|| format!("the rule {arn} does not exist"))?;
    let config = actions.last().and_then(|action| action.forward_config.as_ref());
    let config = config.ok_or_else(|| format!("the rule {arn} does not forward requests"))?;
    let weight = |group: &str| {
        let named = config.target_groups.iter().filter(|tuple| tuple.target_group_arn() == group);
        named.map(|tuple| u32::try_from(tuple.weight.unwrap_or(1)).unwrap_or(0)).sum::<u32>()
    };
    let all: u32 = config.target_groups.iter().map(|tuple| weight(tuple.target_group_arn())).sum();
    if all == 0 || weight(one) + weight(other) != all {
        return Err(format!("the rule {arn} forwards to target groups other than {one} and {other}"));
    }
    Ok((ALL * weight(other) + all / 2) / all)
}

/// Returns the ARN of the listener's rule that forwards to one or both of `groups`, and to no other target group.
pub fn rule_between(view: &State, listener: &str, groups: [&str; 2]) -> Option<String> {
    let (balancer, found) = view.elb().listener(listener, view.scope())?;
    let own = found.rules.values().map(|rule| rule.id).chain([found.id]);
    let mut arns = own.map(|id| balancer.rule_arn(found, id, view.scope()));
    arns.find(|arn| share(view, arn, groups).is_ok())
}

/// Returns the ARN of every rule that sends traffic to either of two target groups, with the thousandths of that
/// traffic that go to the second.
pub fn rules_to(view: &State, groups: [&str; 2]) -> Vec<(String, u32)> {
    let mut found = Vec::new();
    for balancer in view.elb().balancers() {
        for listener in &balancer.listeners {
            let ids = listener.rules.values().map(|rule| rule.id).chain([listener.id]);
            for (id, actions) in ids.zip(listener.actions()) {
                let [first, second] = groups.map(|group| weight_of(actions, group));
                let share = match (first, second) {
                    (0, 0) => continue,
                    (_, 0) => 0,
                    (0, _) => ALL,
                    _ => (ALL * second / (first + second)).clamp(1, ALL - 1),
                };
                found.push((balancer.rule_arn(listener, id, view.scope()), share));
            }
        }
    }
    found
}

/// Returns whether two ARNs name the same rule. A listener's ARN stands for its default rule.
pub fn is_same_rule(view: &State, one: &str, other: &str) -> bool {
    let place = |arn| find(view, arn).map(|(balancer, place, _)| (balancer.id, place));
    place(one) == place(other)
}

fn weight_of(actions: &[pb::Action], group: &str) -> u32 {
    group_weights(actions).filter(|(named, _)| *named == group).map(|(_, weight)| weight).sum()
}

/// Returns new weights for a rule's target groups. Of the rule's traffic to `groups`, `share` thousandths go to the
/// second group. Other target groups keep their proportion. Returns `None` if the rule sends nothing to `groups`.
fn split_weights(actions: &[pb::Action], groups: [&str; 2], share: u32) -> Option<Vec<pb::TargetGroupTuple>> {
    let total = weight_of(actions, groups[0]) + weight_of(actions, groups[1]);
    if total == 0 {
        return None;
    }
    let others: Vec<(&str, u32)> =
        group_weights(actions).filter(|(group, _)| !groups.contains(group)).collect();
    let heaviest = others.iter().map(|(_, weight)| *weight).max().unwrap_or(0);
    // Scale small weights up, so that the requested share of traffic can be expressed with whole-number weights.
    let factor =
        if (total * share).is_multiple_of(ALL) { 1 } else { (MAX_WEIGHT / heaviest.max(total)).max(1) };
    let total = (total * factor).min(MAX_WEIGHT);
    let own = if heaviest == 0 { weights(share) } else { [total - total * share / ALL, total * share / ALL] };
    let others = others.into_iter().map(|(group, weight)| (group, weight * factor));
    let tuple = |(group, weight): (&str, u32)| pb::TargetGroupTuple {
        target_group_arn: Some(group.to_owned()),
        weight: i32::try_from(weight).ok(),
    };
    Some(groups.into_iter().zip(own).chain(others).map(tuple).collect())
}

/// Converts a share in thousandths to the weights of two target groups. For a whole percentage the weights add up to
/// 100, as clients expect. Otherwise they add up to 1000. Source: ELB API, `TargetGroupTuple.Weight`, whose maximum
/// is 999.
fn weights(share: u32) -> [u32; 2] {
    if share.is_multiple_of(10) { [100 - share / 10, share / 10] } else { [ALL - share, share] }
}

// === impl Weights ===

impl<'a> Weights<'a> {
    pub fn new(view: &'a State) -> Self {
        Self { view, changed: BTreeMap::new() }
    }

    /// Changes a rule to send `share` thousandths of its traffic to the second of two target groups, keeping its
    /// stickiness settings. A rule that sends nothing to either group is not changed.
    pub fn set(&mut self, arn: &str, groups: [&str; 2], share: u32) {
        let Some((balancer, (listener, priority), actions)) = find(self.view, arn) else { return };
        let Some(tuples) = split_weights(actions, groups, share) else { return };
        let mut actions = actions.to_vec();
        let Some(last) = actions.last_mut() else { return };
        let mut config = last.forward_config.take().unwrap_or_default();
        config.target_groups = tuples;
        (last.target_group_arn, last.forward_config) = (None, Some(config));
        let next = self.changed.entry(balancer.name.clone()).or_insert_with(|| balancer.clone());
        let Some(listener) = next.listeners.iter_mut().find(|known| known.id == listener) else { return };
        match priority.and_then(|priority| listener.rules.get_mut(&priority)) {
            Some(rule) => rule.spec = Wire::new(pb::Rule { actions, ..rule.spec.to_owned_message() }),
            None => {
                let spec = listener.spec.to_owned_message();
                listener.spec = Wire::new(pb::Listener { default_actions: actions, ..spec });
            }
        }
    }

    /// Returns the commands that store the new weights. The list is empty if no weight changed.
    pub fn commands(self) -> Vec<Command> {
        let known = |next: &LoadBalancer| {
            self.view.elb().balancers().find(|balancer| balancer.name == next.name).cloned()
        };
        let changed = self.changed.values().filter(|next| known(next).as_ref() != Some(next));
        let put = |next: &LoadBalancer| {
            let next = LoadBalancer { generation: next.generation + 1, ..next.clone() };
            Command::Elb(Change::PutBalancer(Box::new(next)))
        };
        changed.map(put).collect()
    }
}
