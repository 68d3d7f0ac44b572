//! Validates dashboard requests.

use berth_proto::cloudwatch::v1 as pb;
use berth_proto::convention::DASHBOARD_NOT_FOUND;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::cloudwatch::Command as Change;
use berth_types::cloudwatch::dashboard::{Dashboard, arn};
use berth_types::cloudwatch::limits::{ALL_DASHBOARDS_BYTES, DASHBOARD_BYTES, DASHBOARDS};
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::Order;
use serde_json::Value;

use super::{bounds, invalid, missing, tags};
use crate::{Accepted, Admission, ListResult};

/// Limits on dashboard requests. Source: CloudWatch API, `PutDashboard.DashboardName` and `DeleteDashboards`.
const NAME_LENGTH: usize = 255;
const NAMES_PER_DELETE: usize = 100;

/// Validates PutDashboard. The tags of an existing dashboard are not changed.
pub fn put(request: &pb::PutDashboardRequest, view: &State, admission: &mut Admission) -> Accepted<()> {
    let (name, body) = (request.dashboard_name(), request.dashboard_body());
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if !(1..=NAME_LENGTH).contains(&name.len()) || !name.bytes().all(is_allowed) {
        return Err(invalid(format!(
            "DashboardName must have 1 to {NAME_LENGTH} letters, digits, hyphens and underscores: {name:?}."
        )));
    }
    check_body(body).map_err(|cause| {
        ApiError::new(Exception::InvalidDashboard, format!("The dashboard body is not valid: {cause}."))
    })?;
    let others = view.cloudwatch().dashboards().filter(|other| other.name != name);
    let (count, bytes) =
        others.fold((1, body.len()), |(count, bytes), other| (count + 1, bytes + other.body.len()));
    if count > DASHBOARDS || bytes > ALL_DASHBOARDS_BYTES {
        let text = format!(
            "A region can have at most {DASHBOARDS} dashboards, with {ALL_DASHBOARDS_BYTES} bytes in total."
        );
        return Err(ApiError::new(Exception::AlarmLimitExceeded, text));
    }
    let (tags, generation) = match view.cloudwatch().dashboard(name) {
        Some(known) => (known.tags.clone(), known.generation),
        None => (tags(&request.tags)?, 0),
    };
    let (name, body) = (name.to_owned(), body.to_owned());
    Ok(((), store(Dashboard { name, body, updated_at: admission.now, tags, generation })))
}

/// Implements GetDashboard.
pub fn get(name: &str, view: &State) -> Result<pb::GetDashboardResponse, ApiError> {
    let found = view.cloudwatch().dashboard(name);
    let found = found.ok_or_else(|| {
        ApiError::new(Exception::AlarmNotFound, format!("{DASHBOARD_NOT_FOUND}{name} does not exist."))
    })?;
    Ok(pb::GetDashboardResponse {
        dashboard_arn: Some(arn(name, view.scope())),
        dashboard_body: Some(found.body.clone()),
        dashboard_name: Some(found.name.clone()),
    })
}

/// Implements ListDashboards.
pub fn list(request: &pb::ListDashboardsRequest, view: &State) -> ListResult<pb::DashboardEntry> {
    let found =
        view.cloudwatch().dashboards().filter(|one| one.name.starts_with(request.dashboard_name_prefix()));
    let entries = found.map(|dashboard| pb::DashboardEntry {
        dashboard_name: Some(dashboard.name.clone()),
        dashboard_arn: Some(arn(&dashboard.name, view.scope())),
        last_modified: Some(dashboard.updated_at.to_message()),
        size: i64::try_from(dashboard.body.len()).ok(),
    });
    let bounds = bounds(request.next_token.as_deref(), None, DASHBOARDS)?;
    Ok(bounds.paginate(entries, Order::Ascending, |entry| entry.dashboard_name().to_owned()))
}

/// Validates DeleteDashboards. Unknown dashboard names are ignored.
pub fn delete(names: &[String]) -> Accepted<()> {
    if names.is_empty() {
        return Err(missing("DashboardNames"));
    }
    if names.len() > NAMES_PER_DELETE {
        return Err(invalid(format!("DashboardNames can have at most {NAMES_PER_DELETE} elements.")));
    }
    Ok(((), Command::Cloudwatch(Box::new(Change::DeleteDashboards(names.to_vec())))))
}

/// Returns the command that stores `dashboard` with its generation incremented.
pub(super) fn store(dashboard: Dashboard) -> Command {
    let next = Dashboard { generation: dashboard.generation + 1, ..dashboard };
    Command::Cloudwatch(Box::new(Change::PutDashboard(Box::new(next))))
}

fn check_body(body: &str) -> Result<(), String> {
    if body.len() > DASHBOARD_BYTES {
        return Err(format!("it has {} bytes, and the limit is {DASHBOARD_BYTES}", body.len()));
    }
    let document: Value = serde_json::from_str(body).map_err(|error| error.to_string())?;
    match document["widgets"].as_array() {
        Some(widgets) if widgets.iter().all(Value::is_object) => Ok(()),
        Some(_) | None => Err("it must be an object with a list of objects named widgets".to_owned()),
    }
}
