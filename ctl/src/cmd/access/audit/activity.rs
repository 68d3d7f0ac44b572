//! Queries and formats access activity: the calls that users and roles have made, and the calls that their policies
//! would deny.

use berth_proto::audit::v1::{AccessActivity, ListAccessActivityRequest, ListAccessActivityResponse};

use crate::client::Client;
use crate::failure::Failure;
use crate::table::{Table, Visibility};
use crate::time::age;

/// Returns the calls that succeeded only because their role is in audit mode, for one role or for all roles.
pub(crate) async fn would_deny(
    client: &Client,
    role: Option<&str>,
) -> Result<ListAccessActivityResponse, Failure> {
    let principal = role.map(|role| format!("role/{role}")).unwrap_or_default();
    let mut response =
        client.call(ListAccessActivityRequest { principal, not_allowed_only: true, days: 0 }).await?;
    response.activities.retain(|activity| activity.verdict == "WouldDeny");
    Ok(response)
}

/// Builds a table with one row for each principal, action and resource.
pub(crate) fn table(activities: &[AccessActivity], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("PRINCIPAL", Visibility::Always),
        ("ACTION", Visibility::Always),
        ("RESOURCE", Visibility::Always),
        ("LAST SEEN", Visibility::IfRoom(1)),
        ("REASON", Visibility::Wrapped(2)),
    ]);
    for activity in activities {
        table.row([
            activity.principal.as_str().into(),
            activity.action.as_str().into(),
            activity.resource.as_str().into(),
            age(activity.last_seen.as_ref(), now_unix_ms).into(),
            activity.reason.as_str().into(),
        ]);
    }
    table
}
