//! Validates the requests for listener rules.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::elb::v2 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::limits::RULES_PER_BALANCER;
use berth_types::core::wire::Wire;
use berth_types::elbv2::{Listener, LoadBalancer, Rule, Settings};

use super::listener::{changed, find as find_listener};
use super::{
    action, address_type, condition, login, next_generation, paged, put, put_checked, tag, too_many,
};
use crate::{Accepted, Admission, ListResult};

/// The allowed rule priorities. Source: ELB API, `CreateRule.Priority`.
const PRIORITIES: std::ops::RangeInclusive<i32> = 1..=50_000;

/// Validates CreateRule, and returns the new rule's ARN.
pub fn create(request: &pb::CreateRuleRequest, view: &State, admission: &mut Admission) -> Accepted<String> {
    let (balancer, listener) = find_listener(request.listener_arn(), view)?;
    address_type::check_allows_rules(balancer)?;
    let priority = priority(request.priority)?;
    let spec = pb::Rule {
        conditions: conditions(&request.conditions, balancer)?,
        actions: action::parse(&request.actions, listener.spec.protocol(), view)?,
        transforms: transforms(&request.transforms, balancer)?,
        ..pb::Rule::default()
    };
    if listener.rules.contains_key(&priority) {
        return Err(in_use(priority));
    }
    if balancer.listeners.iter().map(|listener| listener.rules.len()).sum::<usize>()
        >= RULES_PER_BALANCER + super::gateway_allowance(balancer, view)
    {
        return Err(too_many(Exception::TooManyRules, "rules per load balancer", RULES_PER_BALANCER));
    }
    let settings = Settings::tagged(tag::parse(&request.tags)?);
    let sealed_secret = login::secret(&request.actions, None)?;
    let rule = Rule { id: admission.ids.short(), spec: Wire::new(spec), sealed_secret, settings };
    let arn = balancer.rule_arn(listener, rule.id, view.scope());
    let next = changed(balancer, listener.id, |listener| drop(listener.rules.insert(priority, rule)));
    Ok((arn, put_checked(next, view)?))
}

/// Returns the result of DescribeRules: all rules of a listener, including its default rule, or the rules with the
/// given ARNs.
pub fn describe(request: &pb::DescribeRulesRequest, view: &State) -> ListResult<pb::Rule> {
    let mut found = Vec::new();
    if request.rule_arns.is_empty() {
        let (balancer, listener) = find_listener(request.listener_arn(), view)?;
        found.extend(listener.rules.keys().map(|priority| to_api(balancer, listener, Some(*priority), view)));
        found.push(to_api(balancer, listener, None, view));
    }
    for arn in &request.rule_arns {
        let (balancer, listener, priority) = find(arn, view)?;
        found.push(to_api(balancer, listener, priority, view));
    }
    let requested = (request.marker.as_deref(), request.page_size);
    // The default rule's priority, `default`, sorts after all zero-padded numbers.
    paged(found, requested, |rule| format!("{:0>7} {}", rule.priority(), rule.rule_arn()))
}

/// Returns the rules with the given ARNs, as the API returns them.
pub fn describe_by_arn(arns: &[String], view: &State) -> Result<Vec<pb::Rule>, ApiError> {
    let one = |arn: &String| {
        let (balancer, listener, priority) = find(arn, view)?;
        Ok(to_api(balancer, listener, priority, view))
    };
    arns.iter().map(one).collect()
}

/// Validates ModifyRule, and returns the rule's ARN. Conditions, actions or transforms in the request replace the
/// existing ones.
pub fn modify(request: &pb::ModifyRuleRequest, view: &State) -> Accepted<String> {
    let arn = request.rule_arn();
    let (balancer, listener, rule) =
        find_non_default(arn, "modified: change the default actions of its listener", view)?;
    let (mut spec, mut secret) = (rule.spec.to_owned_message(), rule.sealed_secret.clone());
    if !request.conditions.is_empty() {
        spec.conditions = conditions(&request.conditions, balancer)?;
    }
    if !request.actions.is_empty() {
        spec.actions = action::parse(&request.actions, listener.spec.protocol(), view)?;
        secret = login::secret(&request.actions, Some((&rule.spec.actions[..], &secret[..])))?;
    }
    if request.reset_transforms() {
        if !request.transforms.is_empty() {
            return Err(ApiError::invalid("Transforms and ResetTransforms cannot both be specified"));
        }
        spec.transforms = Vec::new();
    } else if !request.transforms.is_empty() {
        spec.transforms = transforms(&request.transforms, balancer)?;
    }
    let next = changed(balancer, listener.id, |listener| {
        for known in listener.rules.values_mut().filter(|known| known.id == rule.id) {
            known.spec = Wire::new(spec.clone());
            known.sealed_secret.clone_from(&secret);
        }
    });
    Ok((arn.to_owned(), put_checked(next, view)?))
}

fn conditions(
    given: &[pb::RuleCondition],
    balancer: &LoadBalancer,
) -> Result<Vec<pb::RuleCondition>, ApiError> {
    if balancer.is_network() { condition::parse_network(given) } else { condition::parse(given) }
}

fn transforms(
    given: &[pb::RuleTransform],
    balancer: &LoadBalancer,
) -> Result<Vec<pb::RuleTransform>, ApiError> {
    if balancer.is_network() && !given.is_empty() {
        return Err(ApiError::invalid("A rule of a Network Load Balancer cannot have transforms"));
    }
    condition::transforms(given)
}

/// Validates DeleteRule.
pub fn delete(request: &pb::DeleteRuleRequest, view: &State) -> Accepted<()> {
    let (balancer, listener, rule) = find_non_default(request.rule_arn(), "deleted", view)?;
    let next =
        changed(balancer, listener.id, |listener| listener.rules.retain(|_, known| known.id != rule.id));
    Ok(((), put_checked(next, view)?))
}

/// Validates SetRulePriorities, and returns the ARNs of the rules in the request. All priorities change at once, so
/// rules can swap them.
pub fn set_priorities(request: &pb::SetRulePrioritiesRequest, view: &State) -> Accepted<Vec<String>> {
    let mut balancers: BTreeMap<&str, LoadBalancer> = BTreeMap::new();
    let (mut moved, mut seen) = (Vec::new(), BTreeSet::new());
    for pair in &request.rule_priorities {
        let (balancer, listener, rule) = find_non_default(pair.rule_arn(), "given a priority", view)?;
        if !seen.insert(pair.rule_arn()) {
            return Err(ApiError::invalid(format!("Rule '{}' is specified more than once", pair.rule_arn())));
        }
        let next = balancers.entry(&balancer.name).or_insert_with(|| next_generation(balancer));
        for own in next.listeners.iter_mut().filter(|own| own.id == listener.id) {
            own.rules.retain(|_, known| known.id != rule.id);
        }
        moved.push((balancer.name.as_str(), listener.id, priority(pair.priority)?, rule));
    }
    for (name, id, priority, rule) in moved {
        let own = balancers.get_mut(name).and_then(|next| next.listeners.iter_mut().find(|own| own.id == id));
        if own.is_some_and(|own| own.rules.insert(priority, rule.clone()).is_some()) {
            return Err(in_use(priority));
        }
    }
    let mut commands: Vec<Command> = balancers.into_values().map(put).collect();
    let command = if commands.len() > 1 { Some(Command::Together(commands)) } else { commands.pop() };
    let arns = request.rule_priorities.iter().map(|pair| pair.rule_arn().to_owned()).collect();
    Ok((arns, command.ok_or_else(|| ApiError::invalid("A rule priority must be specified"))?))
}

/// Returns the settings (tags) of a rule. For a default rule, returns those of its listener.
pub(super) fn settings<'a>(arn: &str, view: &'a State) -> Result<&'a Settings, ApiError> {
    let (_, listener, priority) = find(arn, view)?;
    let rule = priority.and_then(|priority| listener.rules.get(&priority));
    Ok(rule.map_or(&listener.settings, |rule| &rule.settings))
}

fn find<'a>(arn: &str, view: &'a State) -> Result<(&'a LoadBalancer, &'a Listener, Option<u32>), ApiError> {
    let found = view.elb().rule(arn, view.scope()).filter(|(balancer, ..)| balancer.classic.is_none());
    found.ok_or_else(|| ApiError::new(Exception::BalancerRuleNotFound, "One or more rules not found"))
}

/// Looks up a user-created rule by its ARN. Rejects the default rule, which is part of its listener.
fn find_non_default<'a>(
    arn: &str,
    done: &str,
    view: &'a State,
) -> Result<(&'a LoadBalancer, &'a Listener, &'a Rule), ApiError> {
    let (balancer, listener, priority) = find(arn, view)?;
    let rule = priority.and_then(|priority| listener.rules.get(&priority));
    let rule = rule.ok_or_else(|| {
        let text = format!("Default rule '{arn}' cannot be {done}");
        ApiError::new(Exception::OperationNotPermitted, text)
    })?;
    Ok((balancer, listener, rule))
}

fn to_api(balancer: &LoadBalancer, listener: &Listener, priority: Option<u32>, view: &State) -> pb::Rule {
    let arn = |id| Some(balancer.rule_arn(listener, id, view.scope()));
    match priority.and_then(|priority| Some((priority, listener.rules.get(&priority)?))) {
        Some((priority, rule)) => pb::Rule {
            rule_arn: arn(rule.id),
            priority: Some(priority.to_string()),
            is_default: Some(false),
            actions: action::to_api(&rule.spec.actions),
            ..rule.spec.to_owned_message()
        },
        None => pb::Rule {
            rule_arn: arn(listener.id),
            priority: Some("default".to_owned()),
            is_default: Some(true),
            actions: action::to_api(&listener.spec.default_actions),
            ..pb::Rule::default()
        },
    }
}

fn priority(given: Option<i32>) -> Result<u32, ApiError> {
    let valid = given.filter(|priority| PRIORITIES.contains(priority)).and_then(|it| u32::try_from(it).ok());
    valid.ok_or_else(|| {
        let (from, to) = (PRIORITIES.start(), PRIORITIES.end());
        ApiError::invalid(format!("A priority from {from} to {to} must be specified"))
    })
}

fn in_use(priority: u32) -> ApiError {
    ApiError::new(Exception::PriorityInUse, format!("Priority '{priority}' is currently in use"))
}
