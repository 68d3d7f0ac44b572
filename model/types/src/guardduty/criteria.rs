//! Finding criteria, which are evaluated on a finding's JSON.
//!
//! No condition holds for a member that the finding lacks. Otherwise `notEquals` on a misspelt path would make a filter
//! suppress everything.

use berth_proto::guardduty::v1 as pb;
use berth_proto::rpc::Portable as _;
use serde_json::Value;

use super::limits::{CRITERIA, CRITERIA_BYTES};
use crate::core::error::ApiError;
use crate::core::pattern::matches_wildcard;
use crate::core::time::Timestamp;

const TOP_LEVEL: &str = "accountId arn confidence createdAt description id partition region schemaVersion severity title type updatedAt";

/// Checks the paths and the size of criteria.
pub fn check(criteria: &pb::FindingCriteria) -> Result<(), ApiError> {
    if criteria.criterion.len() > CRITERIA || criteria.written().len() > CRITERIA_BYTES {
        return Err(ApiError::invalid(format!(
            "findingCriteria can have at most {CRITERIA} conditions and {CRITERIA_BYTES} bytes."
        )));
    }
    for (path, condition) in &criteria.criterion {
        check_path(path)?;
        let lists = [&condition.equals, &condition.not_equals, &condition.eq, &condition.neq];
        if *condition == pb::Condition::default() || lists.iter().any(|list| list.len() > CRITERIA) {
            return Err(ApiError::invalid(format!(
                "The condition for {path} must have 1 to {CRITERIA} values."
            )));
        }
    }
    Ok(())
}

/// Checks the start of a path. Filters that were written for AWS name many members that Berth's findings lack.
pub fn check_path(path: &str) -> Result<(), ApiError> {
    if TOP_LEVEL.split(' ').any(|name| name == path)
        || path.starts_with("resource.")
        || path.starts_with("service.")
    {
        return Ok(());
    }
    Err(ApiError::invalid(format!(
        "{path:?} is not a member of a finding, such as severity or service.archived."
    )))
}

pub fn matches(criteria: &pb::FindingCriteria, finding: &Value) -> bool {
    criteria.criterion.iter().all(|(path, condition)| holds(condition, path, finding))
}

/// Returns whether a condition holds for the values at a path.
pub fn holds(condition: &pb::Condition, path: &str, document: &Value) -> bool {
    let values = values_at(path, document);
    let texts: Vec<String> = values.iter().copied().map(text).collect();
    let numbers: Vec<i64> = values.iter().filter_map(|value| number(path, value)).collect();
    let is_equal = |wanted: &String| {
        texts.contains(wanted)
            || wanted.trim_end_matches(".0").parse::<i64>().is_ok_and(|it| numbers.contains(&it))
    };
    let is_match = |pattern: &String| texts.iter().any(|text| matches_wildcard(text, pattern));
    let is_in_range = |number: &i64| {
        [condition.greater_than, condition.gt].iter().flatten().all(|bound| number > bound)
            && [condition.greater_than_or_equal, condition.gte].iter().flatten().all(|bound| number >= bound)
            && [condition.less_than, condition.lt].iter().flatten().all(|bound| number < bound)
            && [condition.less_than_or_equal, condition.lte].iter().flatten().all(|bound| number <= bound)
    };
    let is_unbounded = is_in_range(&i64::MIN) && is_in_range(&i64::MAX);
    !values.is_empty()
        && [&condition.equals, &condition.eq].iter().all(|list| list.is_empty() || list.iter().any(is_equal))
        && !condition.not_equals.iter().chain(&condition.neq).any(is_equal)
        && (condition.matches.is_empty() || condition.matches.iter().any(is_match))
        && !condition.not_matches.iter().any(is_match)
        && (is_unbounded || numbers.iter().any(is_in_range))
}

/// Returns text that sorts like the first value at a path.
pub fn sort_key(path: &str, document: &Value) -> String {
    let Some(value) = values_at(path, document).first().copied() else { return String::new() };
    number(path, value).map_or_else(|| text(value), |number| format!("{number:020}"))
}

/// Returns the scalars at a dotted path, which runs through lists.
fn values_at<'a>(path: &str, document: &'a Value) -> Vec<&'a Value> {
    let items =
        |value: &'a Value| value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice);
    let mut values = vec![document];
    for name in path.split('.') {
        values = values.into_iter().filter_map(|value| value.get(name)).flat_map(items).collect();
        if values.is_empty() {
            break;
        }
    }
    values.retain(|value| !value.is_object());
    values
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Returns a number, or a time in epoch milliseconds. Findings have times both as text and as epoch seconds.
fn number(path: &str, value: &Value) -> Option<i64> {
    if !["At", "Seen", "Time"].iter().any(|ending| path.ends_with(ending)) {
        return value.as_i64();
    }
    match value.as_str() {
        Some(text) => Some(Timestamp::from_message(&text.parse::<prost_types::Timestamp>().ok()?).unix_ms()),
        None => value.as_i64()?.checked_mul(1_000),
    }
}
