//! The requests about scaling policies and scheduled actions.

use super::find;
use crate::autoscaling::scaling::{Command, Scaling};
use crate::core::error::ApiError;
use crate::state::State;

pub mod policy;
pub mod schedule;

/// Source: EC2 Auto Scaling API, `PolicyName` and `ScheduledActionName`.
const NAME_LENGTH: usize = 255;

fn logged(command: Command) -> crate::command::Command {
    crate::autoscaling::Command::Scaling(command).into()
}

/// A colon would make its ARN ambiguous.
fn check_name(field: &str, name: &str) -> Result<(), ApiError> {
    let is_allowed = |char: char| !char.is_control() && char != ':';
    if (1..=NAME_LENGTH).contains(&name.chars().count()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err(ApiError::invalid(format!(
        "{field} must have 1 to {NAME_LENGTH} printable characters, and no colon."
    )))
}

/// What scales the named group, which must exist, or all groups.
fn listed<'a>(
    group: &'a str,
    view: &'a State,
) -> Result<impl Iterator<Item = (&'a str, &'a Scaling)>, ApiError> {
    if !group.is_empty() {
        find(group, view)?;
    }
    Ok(view.asg().scaling.iter().filter(move |(name, _)| group.is_empty() || *name == group))
}

/// Orders a list by group and name.
fn page_key(group: &str, name: &str) -> String {
    format!("{group}\n{name}")
}
