//! Authorises actions of an event target's role that are not API calls, such as invoking a webhook.

use berth_state::state::{RegionView, View};
use berth_types::access::role_name;
use berth_types::core::time::Timestamp;

use super::Resource;
use super::context::set_internal;
use super::evaluate::{Identity, denial};
use super::needs::{Need, Rule};
use crate::api::audit::record::Verdict;

/// Checks that a role may perform `action` on `resource`, and returns the denial message if not. Only the role's own
/// policies apply. The trust policy is checked separately, by `Client::assume`.
pub(crate) fn check(
    role_arn: &str,
    action: &str,
    resource: Resource,
    home: &RegionView,
    deployment: &View,
    now: Timestamp,
) -> Result<(), String> {
    let mut identity = Identity::of_role(role_name(role_arn), "delivery", deployment);
    (identity.is_unrestricted, identity.is_audited) = (false, false);
    identity.in_grace =
        deployment.role(role_name(role_arn)).is_some_and(|it| home.grace().covers_time(it.created_at));
    set_internal(&mut identity.context, home.scope(), None, now);
    let check = identity.check(Need { action: action.to_owned(), resource, rule: Rule::Policies });
    check
        .filter(|it| it.verdict == Verdict::Denied)
        .map_or(Ok(()), |check| Err(denial(&identity.arn, &check)))
}
