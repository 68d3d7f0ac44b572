//! Validates the filter, the dates and the transitions of a lifecycle rule. Source: S3 API, `LifecycleRule`.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::s3::v1 as pb;
use berth_types::core::error::ApiError;
use prost_types::Timestamp;

use super::check_object_tags;

const CLASSES: [&str; 6] =
    ["STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR", "GLACIER", "DEEP_ARCHIVE"];
const DAY_S: i64 = 86_400;
/// The start of the year 10000, which a response could not show.
const END_S: i64 = 253_402_300_800;

pub(super) fn check(rule: &pb::LifecycleRule) -> Result<(), ApiError> {
    check_date(rule.expiration_date, rule.expiration_days)?;
    check_transitions(&rule.transitions)?;
    check_transitions(&rule.noncurrent_transitions)?;
    let Some(filter) = &rule.filter else { return Ok(()) };
    let tags: BTreeMap<_, _> = filter.tags.iter().map(|tag| (tag.key.clone(), tag.value.clone())).collect();
    let has_conditions =
        !tags.is_empty() || filter.size_greater_than() > 0 || filter.size_less_than.is_some();
    let problem = if tags.len() < filter.tags.len() {
        "The tags of a filter must have different keys."
    } else if filter.size_greater_than() < 0
        || filter.size_less_than.is_some_and(|size| size <= filter.size_greater_than())
    {
        "ObjectSizeGreaterThan must be at least 0, and less than ObjectSizeLessThan."
    } else if has_conditions && rule.abort_incomplete_upload_days.is_some() {
        "AbortIncompleteMultipartUpload cannot be specified with tags or object sizes."
    } else {
        return check_object_tags(&tags);
    };
    Err(ApiError::invalid(problem))
}

fn check_transitions(transitions: &[pb::LifecycleTransition]) -> Result<(), ApiError> {
    let mut seen = BTreeSet::new();
    for transition in transitions {
        let class = transition.storage_class.as_str();
        if !CLASSES.contains(&class) || !seen.insert(class) {
            let known = CLASSES.join(", ");
            return Err(ApiError::invalid(format!(
                "Each transition needs a different StorageClass: {known}."
            )));
        }
        if transition.days() < 0 {
            return Err(ApiError::invalid("The days of a transition cannot be negative."));
        }
        check_date(transition.date, transition.days)?;
    }
    Ok(())
}

fn check_date(date: Option<Timestamp>, days: Option<i32>) -> Result<(), ApiError> {
    let Some(date) = date else { return Ok(()) };
    if days.is_some() {
        return Err(ApiError::invalid("A lifecycle action has either Days or a Date."));
    }
    if !(0..END_S).contains(&date.seconds) || date.seconds % DAY_S != 0 || date.nanos != 0 {
        return Err(ApiError::invalid("Date must be at midnight UTC, in the years 1970 to 9999."));
    }
    Ok(())
}
