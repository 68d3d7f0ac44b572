//! Validates requests for the scaling policies and scheduled actions of Auto Scaling groups.

use berth_state::state::State;
use berth_types::autoscaling::scaling::{Command, Scaling};
use berth_types::core::error::ApiError;

use super::find;

pub mod policy;
pub mod schedule;

/// The maximum length of a policy or action name. Source: EC2 Auto Scaling API, `PolicyName` and `ScheduledActionName`.
const NAME_LENGTH: usize = 255;

fn log_command(command: Command) -> berth_state::command::Command {
    berth_types::autoscaling::Command::Scaling(command).into()
}

/// Validates the name of a policy or scheduled action. Colons are rejected because they would make its ARN ambiguous.
fn check_name(field: &str, name: &str) -> Result<(), ApiError> {
    let is_allowed = |char: char| !char.is_control() && char != ':';
    if (1..=NAME_LENGTH).contains(&name.chars().count()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err(ApiError::invalid(format!(
        "{field} must have 1 to {NAME_LENGTH} printable characters, and no colon."
    )))
}

/// Returns the policies and scheduled actions of `group`, which must exist, or of all groups if `group` is empty.
fn listed<'a>(
    group: &'a str,
    view: &'a State,
) -> Result<impl Iterator<Item = (&'a str, &'a Scaling)>, ApiError> {
    if !group.is_empty() {
        find(group, view)?;
    }
    Ok(view.asg().scaling.iter().filter(move |(name, _)| group.is_empty() || *name == group))
}

/// Returns the paging key that orders a list by group and then by name.
fn page_key(group: &str, name: &str) -> String {
    format!("{group}\n{name}")
}

#[cfg(test)]
mod tests;
