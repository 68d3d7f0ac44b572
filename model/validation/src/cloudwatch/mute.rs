//! Validates the requests for alarm mute rules.

use std::time::Duration;

use berth_proto::cloudwatch::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::cloudwatch::Command as Change;
use berth_types::cloudwatch::limits::MUTE_RULES;
use berth_types::cloudwatch::mute::{MuteRule, parse_duration};
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::{Order, Page};
use berth_types::core::schedule::Schedule;
use berth_types::core::time::Timestamp;

use super::{invalid, missing, paginate, tags};
use crate::{Accepted, Admission};

/// Limits on a mute rule. Source: CloudWatch API, `PutAlarmMuteRule`.
const NAME_LENGTH: usize = 255;
const DESCRIPTION_LENGTH: usize = 1_024;
const ALARMS_PER_RULE: usize = 100;
const MAX_DURATION: Duration = Duration::from_secs(15 * 24 * 3_600);

/// Validates PutAlarmMuteRule.
pub fn put(request: &pb::PutAlarmMuteRuleRequest, view: &State, admission: &mut Admission) -> Accepted<()> {
    let name = request.name().to_owned();
    if name.is_empty() || name.chars().count() > NAME_LENGTH || name.chars().any(char::is_control) {
        return Err(invalid(format!("Name must have 1 to {NAME_LENGTH} characters: {name:?}.")));
    }
    if request.description().chars().count() > DESCRIPTION_LENGTH {
        return Err(invalid(format!("Description can have at most {DESCRIPTION_LENGTH} characters.")));
    }
    let schedule = request.rule.as_ref().and_then(|rule| rule.schedule.as_ref());
    let schedule = schedule.ok_or_else(|| missing("Rule.Schedule"))?;
    Schedule::parse_mute(schedule.expression(), schedule.timezone())
        .map_err(|error| invalid(error.to_string()))?;
    parse_duration(schedule.duration()).filter(|length| *length <= MAX_DURATION).ok_or_else(|| {
        invalid(format!(
            "Duration must be between PT1M and P15D, such as P2DT12H, not {:?}.",
            schedule.duration()
        ))
    })?;
    let alarms = request.mute_targets.as_ref().map(|targets| targets.alarm_names.clone()).unwrap_or_default();
    if alarms.len() > ALARMS_PER_RULE {
        return Err(invalid(format!("A rule can mute at most {ALARMS_PER_RULE} alarms.")));
    }
    if let Some(unknown) = alarms.iter().find(|alarm| view.cloudwatch().alarm(alarm).is_none()) {
        return Err(invalid(format!("The alarm {unknown} in MuteTargets does not exist.")));
    }
    let known = view.cloudwatch().mutes().find(|rule| rule.name == name);
    if known.is_none() && view.cloudwatch().mutes().count() >= MUTE_RULES {
        let text = format!("The limit of {MUTE_RULES} mute rules is reached.");
        return Err(ApiError::new(Exception::AlarmLimitExceeded, text));
    }
    let time = |given: &Option<_>| given.as_ref().map(Timestamp::from_message);
    let (start, end) = (time(&request.start_date), time(&request.expire_date));
    if start.zip(end).is_some_and(|(start, end)| end <= start) {
        return Err(invalid("ExpireDate must be after StartDate."));
    }
    let rule = MuteRule {
        name,
        description: request.description().to_owned(),
        expression: schedule.expression().to_owned(),
        timezone: schedule.timezone().to_owned(),
        duration: schedule.duration().to_owned(),
        alarms,
        start,
        end,
        updated_at: admission.now,
        // The request's tags are ignored for an existing rule. Only TagResource and UntagResource change them.
        tags: known.map_or_else(|| tags(&request.tags), |known| Ok(known.tags.clone()))?,
    };
    Ok(((), put_rule(rule)))
}

pub(super) fn put_rule(rule: MuteRule) -> Command {
    Command::Cloudwatch(Box::new(Change::PutMute(Box::new(rule))))
}

/// Validates DeleteAlarmMuteRule. Deleting a rule that does not exist succeeds.
pub fn delete(name: &str, view: &State) -> Option<Command> {
    let is_known = view.cloudwatch().mutes().any(|rule| rule.name == name);
    is_known.then(|| Command::Cloudwatch(Box::new(Change::DeleteMute(name.to_owned()))))
}

/// Implements GetAlarmMuteRule.
pub fn get(name: &str, view: &State, now: Timestamp) -> Result<pb::GetAlarmMuteRuleResponse, ApiError> {
    let rule = view.cloudwatch().mutes().find(|rule| rule.name == name).ok_or_else(|| {
        ApiError::new(Exception::ResourceNotFound, format!("There is no alarm mute rule {name}."))
    })?;
    let some = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    let schedule = pb::Schedule {
        expression: some(&rule.expression),
        duration: some(&rule.duration),
        timezone: some(&rule.timezone),
    };
    Ok(pb::GetAlarmMuteRuleResponse {
        name: some(&rule.name),
        alarm_mute_rule_arn: Some(rule.arn(view.scope())),
        description: some(&rule.description),
        rule: Some(pb::Rule { schedule: Some(schedule) }),
        mute_targets: (!rule.alarms.is_empty()).then(|| pb::MuteTargets { alarm_names: rule.alarms.clone() }),
        start_date: rule.start.map(Timestamp::to_message),
        expire_date: rule.end.map(Timestamp::to_message),
        status: Some(rule.status(now).as_str().to_owned()),
        last_updated_timestamp: Some(rule.updated_at.to_message()),
        mute_type: some(kind(rule)),
    })
}

/// Implements ListAlarmMuteRules.
pub fn list(
    request: &pb::ListAlarmMuteRulesRequest,
    view: &State,
    now: Timestamp,
) -> Result<Page<pb::AlarmMuteRuleSummary>, ApiError> {
    let statuses = ["SCHEDULED", "ACTIVE", "EXPIRED"];
    if let Some(wrong) = request.statuses.iter().find(|status| !statuses.contains(&status.as_str())) {
        return Err(invalid(format!("Statuses must be among {}, not {wrong:?}.", statuses.join(", "))));
    }
    let is_asked = |rule: &&MuteRule| {
        (request.alarm_name().is_empty() || rule.alarms.iter().any(|alarm| alarm == request.alarm_name()))
            && (request.statuses.is_empty()
                || request.statuses.iter().any(|status| status == rule.status(now).as_str()))
    };
    let rules = view.cloudwatch().mutes().filter(is_asked);
    let key = |rule: &&MuteRule| rule.name.clone();
    let page = paginate(rules, (request.next_token.as_deref(), request.max_records), Order::Ascending, key)?;
    let summary = |rule: &MuteRule| pb::AlarmMuteRuleSummary {
        alarm_mute_rule_arn: Some(rule.arn(view.scope())),
        expire_date: rule.end.map(Timestamp::to_message),
        status: Some(rule.status(now).as_str().to_owned()),
        mute_type: Some(kind(rule).to_owned()),
        last_updated_timestamp: Some(rule.updated_at.to_message()),
    };
    Ok(Page { items: page.items.into_iter().map(summary).collect(), next_token: page.next_token })
}

fn kind(rule: &MuteRule) -> &'static str {
    if rule.is_one_time() { "ONE_TIME" } else { "RECURRING" }
}
