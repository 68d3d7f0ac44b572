//! Decides which callers the grace period of an upgrade covers, and lists what its end would break.

use std::collections::BTreeSet;

use berth_state::ecr::view::resolve;
use berth_state::state::{RegionView, View};
use berth_types::access::grace::Grace;
use berth_types::core::id::Region;
use berth_types::core::time::Timestamp;
use berth_types::ecs::task::Task;
use berth_types::iam::policy::{Context, Document};
use berth_types::iam::preset;

use super::execution::{ExecutionRole, evaluate_without_role};
use super::needs::Need;
use super::pull::Puller;
use super::workload::{TASKS, Workload};
use crate::api::audit::record::{ActionCheck, Verdict};
use crate::api::auth::Principal;

/// The number of warnings that are listed.
const LISTED: usize = 200;

/// Returns whether a caller that is not a task may be part of a workload from before the upgrade.
pub(super) fn covers(principal: &Principal, list: &[Need], deployment: &View) -> bool {
    let grace = deployment.grace();
    if grace == Grace::Ended || principal.called_via.is_some() {
        return false;
    }
    if let Some(session) = principal.assumed() {
        if !deployment.role(&session.role).is_some_and(|role| grace.covers_time(role.created_at)) {
            return false;
        }
        if session.is_service {
            // Rules and schedules run unattended, but a stack operation is a deployment.
            return !session.session.starts_with("cloudformation.");
        }
        if let Some(caller) = principal.temporary.as_ref().and_then(|claims| claims.task.as_ref()) {
            let home = deployment.in_region(caller.region.as_deref().map(Region::new).as_ref());
            let task = caller.task_id.parse().ok().and_then(|id| home.task(id));
            return task.is_some_and(|task| home.is_covered_by(grace, task));
        }
    }
    // An application may hold an access key. Deploying and operating are not covered, nor are the preset roles for that.
    let operates = |need: &Need| {
        ["ecs:", "berth:", "codedeploy:", "ssm:StartSession"].iter().any(|it| need.action.starts_with(it))
    };
    !list.iter().any(operates)
        && !principal.user.as_ref().is_some_and(|arn| arn.contains(preset::PATH))
        && deployment
            .access_key(&principal.access_key_id)
            .is_some_and(|key| grace.covers_time(key.created_at))
}

/// Returns whether a role must still refuse web identities. Earlier versions ignored a trust policy that does not test
/// `sub`, and an upgrade must not open such a role before the operator has seen it.
pub(crate) fn refuses_web_identities(grace: Grace, trust: &Document, created_at: Timestamp) -> bool {
    grace.covers_time(created_at)
        && trust.text().contains(":oidc-provider")
        && !trust.context_keys().any(|key| key.to_ascii_lowercase().ends_with(":sub"))
}

/// Lists what would keep tasks from starting after the grace period. Denials of API calls cannot be predicted, so they
/// are in the audit trail instead.
pub(crate) fn warnings(deployment: &View, now: Timestamp) -> Vec<String> {
    if !matches!(deployment.grace(), Grace::Since(_)) {
        return Vec::new();
    }
    let mut all = trust_warnings(deployment, now);
    for region in deployment.every_region() {
        let home = deployment.in_region(Some(&Region::new(&region.scope().region)));
        all.extend(berth_state::sns::view::upgrade_warnings(region, now));
        let mut seen = BTreeSet::new();
        let covered =
            home.tasks().filter(|task| !task.is_stopped() && home.is_covered_by(home.grace(), task));
        for task in covered
            .filter(|task| seen.insert((task.cluster.clone(), task.group.clone(), task.definition.clone())))
        {
            let checks = start_checks(task, &home, deployment, now).into_iter();
            all.extend(checks.filter(|check| check.verdict == Verdict::WouldDeny).map(|check| {
                let ActionCheck { action, resource, reason, .. } = check;
                format!(
                    "Tasks of {} in the cluster {} would not start: {action} on {resource} would be denied {reason}.",
                    task.group, task.cluster
                )
            }));
        }
    }
    let unlisted = all.len().saturating_sub(LISTED);
    all.into_iter()
        .take(LISTED)
        .chain((unlisted > 0).then(|| format!("{unlisted} more are not listed.")))
        .collect()
}

fn start_checks(task: &Task, home: &RegionView, deployment: &View, now: Timestamp) -> Vec<ActionCheck> {
    let Some(found) = home.task_definition(&task.definition) else { return Vec::new() };
    let workload = Workload { definition: &found.definition, overrides: task.overrides.as_deref() };
    let (role, mut checks) = (workload.execution_role(), Vec::new());
    if let Some(role) = role {
        let role = ExecutionRole::new(role, task, (home, deployment), now, None);
        checks.extend(workload.sources().map(|source| role.evaluate(&source)));
    } else {
        checks
            .extend(workload.sources().map(|source| evaluate_without_role(&source, task, home, deployment)));
    }
    if let Some(instance) = home.instance(task.instance) {
        let session = task.id.to_string();
        let puller = Puller { role, cluster: &task.cluster, session: &session, instance, home, deployment };
        let images =
            workload.definition.container_definitions.iter().filter_map(|it| resolve(it.image(), home));
        checks.extend(images.flat_map(|image| puller.evaluate(&image.repository, now).1));
    }
    checks
}

fn trust_warnings(deployment: &View, now: Timestamp) -> BTreeSet<String> {
    let current = Context::of_service(TASKS, "", deployment.scope(), now);
    let earlier = current.without_added();
    let covered = deployment.roles().filter(|role| deployment.grace().covers_time(role.created_at));
    let warnings = covered.filter_map(|role| {
        if refuses_web_identities(deployment.grace(), &role.trust, role.created_at) {
            return Some(format!(
                "Check the trust policy of the role {}: it does not test sub, and may begin to admit tokens.",
                role.name
            ));
        }
        let key = role.trust.context_keys().find(|key| current.get(key) != earlier.get(key))?;
        Some(format!(
            "Check the trust policy of the role {}: it tests {key}, which services did not have.",
            role.name
        ))
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_upgrade_does_not_open_a_role_that_tests_no_subject() {
        let since = Grace::Since(Timestamp::from_unix_ms(2));
        for (grace, claim, created_ms, expected) in [
            (since, "aud", 1, true),
            (since, "sub", 1, false),
            (since, "aud", 3, false),
            (Grace::Ended, "aud", 1, false),
        ] {
            let trust = json!({"Statement": {
                "Effect": "Allow", "Action": "sts:AssumeRoleWithWebIdentity",
                "Principal": {"Federated": "arn:aws:iam::000000000000:oidc-provider/id.example.org"},
                "Condition": {"StringEquals": {format!("id.example.org:{claim}"): "a"}},
            }});
            let (trust, created_at) =
                (Document::stored(&trust.to_string()), Timestamp::from_unix_ms(created_ms));
            assert_eq!(refuses_web_identities(grace, &trust, created_at), expected, "{grace:?} {claim}");
        }
    }
}
