//! Validates the requests for EventBridge rules.

use berth_proto::events::v1 as pb;
use berth_state::events::view;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::schedule::Schedule;
use berth_types::events::{Command, DEFAULT_BUS, Rule, RuleKey, RuleSpec};

use super::event::parse_pattern;
use super::{check_name, invalid, non_empty, page_of, tags};
use crate::{Accepted, Admission};

/// Validates PutRule. For an existing rule, it replaces the settings, but not the targets or tags.
pub fn put(request: &pb::PutRuleRequest, region: &State, _: &mut Admission) -> Accepted<pb::PutRuleResponse> {
    check_name("Name", request.name(), 64)?;
    let key = RuleKey::new(view::bus(request.event_bus_name(), region)?, request.name());
    let (pattern, schedule) = (non_empty(request.event_pattern()), non_empty(request.schedule_expression()));
    if pattern.is_none() && schedule.is_none() {
        return Err(invalid("Parameter(s) EventPattern or ScheduleExpression must be specified."));
    }
    schedule.as_deref().map(|text| check_schedule(text, &key)).transpose()?;
    let is_enabled = match request.state() {
        "" | "ENABLED" => true,
        "DISABLED" => false,
        _ => return Err(invalid("State must be ENABLED or DISABLED. API calls do not produce events.")),
    };
    let spec = RuleSpec {
        kinds: pattern.as_deref().map(parse_pattern).transpose()?.map_or(0, |pattern| pattern.kinds()),
        pattern,
        schedule,
        is_enabled,
        description: request.description.clone(),
        role_arn: non_empty(request.role_arn()),
    };
    let response = pb::PutRuleResponse { rule_arn: Some(key.arn(region.scope())) };
    Ok((response, Command::PutRule { key, spec, tags: tags(&request.tags)? }.into()))
}

/// Validates EnableRule.
pub fn enable(
    request: &pb::EnableRuleRequest,
    region: &State,
    _: &mut Admission,
) -> Accepted<pb::EnableRuleResponse> {
    let key = view::key(request.event_bus_name(), request.name(), region);
    Ok((pb::EnableRuleResponse {}, Command::EnableRule { key, is_enabled: true }.into()))
}

/// Validates DisableRule. The rule's pending deliveries are still attempted.
pub fn disable(
    request: &pb::DisableRuleRequest,
    region: &State,
    _: &mut Admission,
) -> Accepted<pb::DisableRuleResponse> {
    let key = view::key(request.event_bus_name(), request.name(), region);
    Ok((pb::DisableRuleResponse {}, Command::EnableRule { key, is_enabled: false }.into()))
}

/// Validates DeleteRule. Deleting a rule that does not exist succeeds.
pub fn delete(
    request: &pb::DeleteRuleRequest,
    region: &State,
    _: &mut Admission,
) -> Accepted<pb::DeleteRuleResponse> {
    let key = RuleKey::new(view::bus(request.event_bus_name(), region)?, request.name());
    Ok((pb::DeleteRuleResponse {}, Command::DeleteRule(key).into()))
}

/// Returns the result of DescribeRule.
pub fn describe(
    request: &pb::DescribeRuleRequest,
    region: &State,
) -> Result<pb::DescribeRuleResponse, ApiError> {
    let rule =
        render(view::rule(&view::key(request.event_bus_name(), request.name(), region), region)?, region);
    Ok(pb::DescribeRuleResponse {
        name: rule.name,
        arn: rule.arn,
        event_pattern: rule.event_pattern,
        schedule_expression: rule.schedule_expression,
        state: rule.state,
        description: rule.description,
        role_arn: rule.role_arn,
        event_bus_name: rule.event_bus_name,
        created_by: Some(region.scope().account.clone()),
        deliveries: rule.deliveries,
    })
}

/// Returns the result of ListRules.
pub fn list(request: &pb::ListRulesRequest, region: &State) -> Result<pb::ListRulesResponse, ApiError> {
    let all = region.events.rules_of(view::bus(request.event_bus_name(), region)?);
    let rules = all.filter(|rule| rule.key.name.starts_with(request.name_prefix()));
    let page = page_of(rules, (request.next_token.as_deref(), request.limit), |rule| rule.key.name.clone())?;
    let rules = page.items.into_iter().map(|rule| render(rule, region)).collect();
    Ok(pb::ListRulesResponse { rules, next_token: page.next_token })
}

/// Returns the result of ListRuleNamesByTarget.
pub fn list_by_target(
    request: &pb::ListRuleNamesByTargetRequest,
    region: &State,
) -> Result<pb::ListRuleNamesByTargetResponse, ApiError> {
    let all = region.events.rules_of(view::bus(request.event_bus_name(), region)?);
    let rules = all.filter(|rule| rule.targets.values().any(|it| it.spec.arn() == request.target_arn()));
    let names = rules.map(|rule| rule.key.name.clone());
    let page = page_of(names, (request.next_token.as_deref(), request.limit), String::clone)?;
    Ok(pb::ListRuleNamesByTargetResponse { rule_names: page.items, next_token: page.next_token })
}

fn check_schedule(text: &str, key: &RuleKey) -> Result<(), ApiError> {
    if key.bus != DEFAULT_BUS {
        return Err(invalid("ScheduleExpression is supported only on the default event bus."));
    }
    if !text.starts_with("rate(") && !text.starts_with("cron(") {
        return Err(invalid("Parameter ScheduleExpression is not valid: it must be rate(...) or cron(...)."));
    }
    let parsed = Schedule::parse(text, "");
    parsed.map(drop).map_err(|error| invalid(format!("Parameter ScheduleExpression is not valid: {error}")))
}

/// Returns why EventBridge would reject a rule that Berth can run.
pub fn objection_of_aws(request: &pb::PutRuleRequest) -> Option<&'static str> {
    let schedule = request.schedule_expression().trim().strip_suffix(')');
    let (kind, fields) = schedule.and_then(|text| text.split_once('(')).unwrap_or_default();
    match (kind, fields.split_whitespace().collect::<Vec<_>>().as_slice()) {
        ("rate", [number, unit]) if (number.parse() == Ok(1_u32)) == unit.ends_with('s') => {
            Some("On AWS, the unit of a rate must be singular for 1, and plural otherwise.")
        }
        ("cron", [_, _, day, _, weekday, _]) if *day != "?" && *weekday != "?" => {
            Some("On AWS, either the day of the month or the day of the week must be ?.")
        }
        _ => parse_pattern(request.event_pattern())
            .ok()?
            .excludes_every_string()
            .then_some("On AWS, the prefix or suffix of anything-but cannot be empty."),
    }
}

fn render(rule: &Rule, region: &State) -> pb::Rule {
    let spec = rule.spec.clone();
    pb::Rule {
        name: Some(rule.key.name.clone()),
        arn: Some(rule.key.arn(region.scope())),
        event_pattern: spec.pattern,
        state: Some(if spec.is_enabled { "ENABLED" } else { "DISABLED" }.to_owned()),
        description: spec.description,
        schedule_expression: spec.schedule,
        role_arn: spec.role_arn,
        event_bus_name: Some(rule.key.bus.clone()),
        deliveries: Some(view::deliveries(&rule.key, rule.targets.keys(), region)),
    }
}
