//! Validates CloudWatch requests. Source of error messages and limits: CloudWatch API (2010-08-01).

use std::collections::BTreeMap;

use berth_proto::cloudwatch::v1 as pb;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::{self, Order, Page};
use berth_types::core::tag::of_pairs;

pub mod alarm;
pub mod dashboard;
pub mod describe;
pub mod mute;
pub mod read;
pub mod samples;

/// The default page size.
const PAGE: usize = 100;
/// Limits on names and dimensions. Source: CloudWatch API, `DimensionName` and `DimensionValue`.
const NAME_LENGTH: usize = 255;
const VALUE_LENGTH: usize = 1_024;
const DIMENSIONS: usize = 30;
/// The valid units. Source: CloudWatch API, `StandardUnit`.
const UNITS: [&str; 27] = [
    "Seconds",
    "Microseconds",
    "Milliseconds",
    "Bytes",
    "Kilobytes",
    "Megabytes",
    "Gigabytes",
    "Terabytes",
    "Bits",
    "Kilobits",
    "Megabits",
    "Gigabits",
    "Terabits",
    "Percent",
    "Count",
    "Bytes/Second",
    "Kilobytes/Second",
    "Megabytes/Second",
    "Gigabytes/Second",
    "Terabytes/Second",
    "Bits/Second",
    "Kilobits/Second",
    "Megabits/Second",
    "Gigabits/Second",
    "Terabits/Second",
    "Count/Second",
    "None",
];

pub(crate) fn check_names(namespace: &str, name: &str, dimensions: &[pb::Dimension]) -> Result<(), ApiError> {
    for (what, text) in [("Namespace", namespace), ("MetricName", name)] {
        if text.is_empty() || text.chars().count() > NAME_LENGTH || text.chars().any(char::is_control) {
            return Err(invalid(format!("{what} must have 1 to {NAME_LENGTH} characters: {text:?}.")));
        }
    }
    if dimensions.len() > DIMENSIONS {
        return Err(invalid(format!(
            "A metric can have at most {DIMENSIONS} dimensions, not {}.",
            dimensions.len()
        )));
    }
    for (at, dimension) in dimensions.iter().enumerate() {
        let (name, value) = (dimension.name(), dimension.value());
        let fits = |text: &str, most: usize| {
            (1..=most).contains(&text.chars().count()) && !text.chars().any(char::is_control)
        };
        if !fits(name, NAME_LENGTH) || !fits(value, VALUE_LENGTH) {
            return Err(invalid(format!("A dimension requires a name and a value: {name:?} is {value:?}.")));
        }
        if dimensions[..at].iter().any(|other| other.name() == name) {
            return Err(invalid(format!("The dimension {name} is specified twice.")));
        }
    }
    Ok(())
}

pub(crate) fn check_unit(unit: &str) -> Result<(), ApiError> {
    if unit.is_empty() || UNITS.contains(&unit) {
        return Ok(());
    }
    Err(invalid(format!("{unit:?} is not a valid unit. Valid units: {}.", UNITS.join(", "))))
}

fn tags(given: &[pb::Tag]) -> Result<BTreeMap<String, String>, ApiError> {
    of_pairs(given.iter().map(|tag| (tag.key(), tag.value()))).map_err(|error| invalid(error.message))
}

fn paginate<T>(
    items: impl IntoIterator<Item = T>,
    (next_token, most): (Option<&str>, Option<i32>),
    order: Order,
    key: impl Fn(&T) -> String,
) -> Result<Page<T>, ApiError> {
    Ok(bounds(next_token, most, PAGE)?.paginate(items, order, key))
}

fn bounds(next_token: Option<&str>, most: Option<i32>, default: usize) -> Result<page::Bounds, ApiError> {
    page::parse(next_token, most, default)
        .map_err(|error| ApiError::new(Exception::InvalidNextToken, error.message))
}

fn invalid(text: impl Into<String>) -> ApiError {
    ApiError::new(Exception::InvalidParameterValue, text)
}

fn missing(what: &str) -> ApiError {
    ApiError::new(Exception::MissingRequiredParameter, format!("The parameter {what} is required."))
}

fn invalid_combination(text: impl Into<String>) -> ApiError {
    ApiError::new(Exception::InvalidParameterCombination, text)
}
