//! Validates the requests of the EC2 Auto Scaling API.
//!
//! Most errors are `ValidationError`, as on AWS. Terraform matches on the texts "not found" and "not part of Auto
//! Scaling group".

use std::fmt::Display;
use std::ops::RangeInclusive;

use berth_state::autoscaling::view;
use berth_state::state::State;
use berth_types::autoscaling::{Command, Group, Machine};
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::{self, Bounds};
use berth_types::core::time::Timestamp;

pub mod balancer;
pub mod configuration;
pub mod describe;
pub mod group;
pub mod instance;
mod launch;
pub mod process;
pub mod refresh;
pub mod scaling;
mod settings;
pub mod tag;
pub mod warm_pool;

pub use launch::referenced_template;

/// The page size if the request does not set `MaxRecords`. Source: EC2 Auto Scaling API.
const DEFAULT_RECORDS: usize = 50;

/// Returns the Auto Scaling group with this name, or a "not found" error.
pub fn find<'a>(name: &str, view: &'a State) -> Result<&'a Group, ApiError> {
    view.asg().group(name).map(AsRef::as_ref).ok_or_else(|| {
        ApiError::invalid(format!("AutoScalingGroup name not found - AutoScalingGroup '{name}' not found"))
    })
}

/// Parses the paging parameters `NextToken` and `MaxRecords`.
pub fn bounds(next_token: Option<&str>, max_records: Option<i32>) -> Result<Bounds, ApiError> {
    if let Some(count) = max_records {
        number("MaxRecords", count, 1..=page::MAX_RESULTS.unsigned_abs())?;
    }
    page::parse(next_token, max_records, DEFAULT_RECORDS)
        .map_err(|_| ApiError::new(Exception::InvalidNextToken, "The NextToken is not valid."))
}

/// Returns the group with this name, or an error if it does not exist or is being deleted.
fn changeable<'a>(name: &str, view: &'a State) -> Result<&'a Group, ApiError> {
    let group = find(name, view)?;
    if group.is_deleting {
        return Err(ApiError::invalid(format!("AutoScalingGroup {name} is pending delete.")));
    }
    Ok(group)
}

fn put(group: Group) -> berth_state::command::Command {
    Command::PutGroup(Box::new(group)).into()
}

fn required<T>(field: &str, value: Option<T>) -> Result<T, ApiError> {
    value.ok_or_else(|| ApiError::invalid(format!("{field} is required.")))
}

fn number(field: &str, value: i32, range: RangeInclusive<u32>) -> Result<u32, ApiError> {
    u32::try_from(value).ok().filter(|value| range.contains(value)).ok_or_else(|| {
        ApiError::invalid(format!("{field} must be from {} to {}, got {value}.", range.start(), range.end()))
    })
}

fn seconds(field: &str, value: i32) -> Result<u32, ApiError> {
    number(field, value, 0..=i32::MAX.unsigned_abs())
}

fn one_of(field: &str, value: &str, valid: &[&str]) -> Result<(), ApiError> {
    if valid.contains(&value) {
        return Ok(());
    }
    Err(ApiError::invalid(format!("{field} must be one of {}, got '{value:.128}'.", valid.join(", "))))
}

fn unsupported(what: impl Display) -> ApiError {
    ApiError::invalid(format!("{what} is not supported."))
}

/// Fails if a persistent volume or a protected task forbids the removal of one of these machines.
///
/// The error code is deliberately not `ResourceInUse`, because Terraform retries that error for ten minutes.
fn check_removable<'a>(
    machines: impl IntoIterator<Item = &'a Machine>,
    view: &State,
    now: Timestamp,
) -> Result<(), ApiError> {
    let reason = machines.into_iter().find_map(|machine| view::pinned_by(view, machine, now));
    reason.map_or(Ok(()), |reason| Err(ApiError::invalid(reason)))
}

#[cfg(test)]
mod tests;
