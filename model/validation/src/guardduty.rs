//! Validates GuardDuty's requests. This file has the tags, and what the operations share.

use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::page::{self, Bounds, Order};
use berth_types::core::tag;
use berth_types::guardduty::detector::Detector;
use berth_types::guardduty::{Action, Filter, Tags, detector_arn};
use prost_types::value::Kind;
use serde_json::Value;

use crate::Accepted;

pub mod coverage;
pub mod detector;
pub mod filter;
pub mod finding;
pub mod report;

/// Validates TagResource and UntagResource.
pub fn change_tags(arn: &str, put: &Tags, remove: &[String], view: &State) -> Accepted<()> {
    let (detector, filter) = find_by_arn(arn, view)?;
    let filter = filter.map(|filter| filter.name.clone());
    Ok((
        (),
        Command::on_detector(
            detector,
            Action::Tag { filter, put: parse_tags(put)?, remove: remove.to_vec() },
        ),
    ))
}

/// Returns the tags of a detector or a filter.
pub fn tags_of(arn: &str, view: &State) -> Result<Tags, ApiError> {
    let (detector, filter) = find_by_arn(arn, view)?;
    Ok(filter.map_or(&detector.tags, |filter| &filter.tags).clone())
}

fn find_by_arn<'a>(arn: &str, view: &'a State) -> Result<(&'a Detector, Option<&'a Filter>), ApiError> {
    let Some(rest) = arn.strip_prefix(&detector_arn(view.scope(), "")) else {
        return Err(ApiError::invalid(
            "resourceArn must be the ARN of a detector or a filter in this region.",
        ));
    };
    Ok(match rest.split_once("/filter/") {
        Some((id, name)) => (view.guardduty.detector(id)?, Some(view.guardduty.filter(name)?)),
        None => (view.guardduty.detector(rest)?, None),
    })
}

fn parse_tags(tags: &Tags) -> Result<Tags, ApiError> {
    tag::of_pairs(tags.iter().map(|(key, value)| (key.as_str(), value.as_str())))
}

/// Returns the position of `value` among the values that a member allows.
fn one_of(member: &str, value: &str, allowed: &[&str]) -> Result<usize, ApiError> {
    let error =
        || ApiError::invalid(format!("{member} must be one of {}, not {value:?}.", allowed.join(", ")));
    allowed.iter().position(|it| *it == value).ok_or_else(error)
}

fn order(given: Option<&str>, default: Order) -> Result<Order, ApiError> {
    let Some(given) = given else { return Ok(default) };
    Ok([Order::Ascending, Order::Descending][one_of("orderBy", given, &["ASC", "DESC"])?])
}

/// Source of the page size: GuardDuty API, `MaxResults`.
fn bounds(next_token: &str, max_results: Option<i32>) -> Result<Bounds, ApiError> {
    page::parse_up_to(50, Some(next_token), max_results, 50)
}

fn document(value: &Value) -> prost_types::Value {
    let kind = match value {
        Value::Null => Kind::NullValue(0),
        Value::Bool(truth) => Kind::BoolValue(*truth),
        Value::Number(number) => Kind::NumberValue(number.as_f64().unwrap_or_default()),
        Value::String(text) => Kind::StringValue(text.clone()),
        Value::Array(items) => {
            Kind::ListValue(prost_types::ListValue { values: items.iter().map(document).collect() })
        }
        Value::Object(members) => Kind::StructValue(prost_types::Struct {
            fields: members.iter().map(|(name, value)| (name.clone(), document(value))).collect(),
        }),
    };
    prost_types::Value { kind: Some(kind) }
}

#[cfg(test)]
mod tests;
