//! How a rule divides requests between the two target groups of a service, and how that is changed.
//!
//! What is so now is read from the rule each time: people and other programs change rules as well.

use std::collections::BTreeMap;

use berth_proto::elb::v2 as pb;

use crate::command::Command;
use crate::core::wire::Wire;
use crate::ecs::service::shifting::ALL;
use crate::elbv2::{Command as Change, LoadBalancer, shares};
use crate::state::State;

/// Source: ELB API, `TargetGroupTuple.Weight`.
const MAX_WEIGHT: u32 = 999;

/// Rules that get other weights, all in one entry of the log.
pub struct Weights<'a> {
    view: &'a State,
    changed: BTreeMap<String, LoadBalancer>,
}

/// Where actions are: a listener by its id, and the priority of one of its rules.
type Place = (u64, Option<u32>);

/// The actions of a rule, or the default ones of a listener, by the ARN of either.
fn find<'a>(view: &'a State, arn: &str) -> Option<(&'a LoadBalancer, Place, &'a [pb::Action])> {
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

/// How much of its requests a rule sends to the second of two target groups, in thousandths; or why that cannot be told.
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

/// The rule of a listener that forwards to one of two target groups, or to both, and to nobody else.
pub fn rule_between(view: &State, listener: &str, groups: [&str; 2]) -> Option<String> {
    let (balancer, found) = view.elb().listener(listener, view.scope())?;
    let own = found.rules.values().map(|rule| rule.id).chain([found.id]);
    let mut arns = own.map(|id| balancer.rule_arn(found, id, view.scope()));
    arns.find(|arn| share(view, arn, groups).is_ok())
}

/// Every rule that sends traffic to either of two target groups, with the thousandths of that traffic that go to the second.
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

/// Whether two ARNs name the same rule. A listener stands for its default rule.
pub fn is_same_rule(view: &State, one: &str, other: &str) -> bool {
    let place = |arn| find(view, arn).map(|(balancer, place, _)| (balancer.id, place));
    place(one) == place(other)
}

fn weight_of(actions: &[pb::Action], group: &str) -> u32 {
    shares(actions).filter(|(named, _)| *named == group).map(|(_, weight)| weight).sum()
}

/// The target groups of a rule after `share` of what it sends to `groups` has gone to the second of them. Other target
/// groups keep their proportion. `None` if it sends nothing to `groups`.
fn divided(actions: &[pb::Action], groups: [&str; 2], share: u32) -> Option<Vec<pb::TargetGroupTuple>> {
    let total = weight_of(actions, groups[0]) + weight_of(actions, groups[1]);
    if total == 0 {
        return None;
    }
    let others: Vec<(&str, u32)> = shares(actions).filter(|(group, _)| !groups.contains(group)).collect();
    let heaviest = others.iter().map(|(_, weight)| *weight).max().unwrap_or(0);
    // Small weights are multiplied, so that a share of them is a whole number.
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

/// Whole percents as clients expect them, and others in thousandths. Source: ELB API, `TargetGroupTuple.Weight`, which ends at 999.
fn weights(share: u32) -> [u32; 2] {
    if share.is_multiple_of(10) { [100 - share / 10, share / 10] } else { [ALL - share, share] }
}

// === impl Weights ===

impl<'a> Weights<'a> {
    /// None so far.
    pub fn new(view: &'a State) -> Self {
        Self { view, changed: BTreeMap::new() }
    }

    /// Has a rule send this share to the second of two target groups. What it says of sticky clients stays.
    /// A rule that sends nothing to either group is not changed.
    pub fn set(&mut self, arn: &str, groups: [&str; 2], share: u32) {
        let Some((balancer, (listener, priority), actions)) = find(self.view, arn) else { return };
        let Some(tuples) = divided(actions, groups, share) else { return };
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

    /// What makes it so: nothing where all was so already.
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
