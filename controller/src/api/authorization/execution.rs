//! Checks which secrets and files a task's execution role may fetch when the task's containers start.
//!
//! Without an execution role, the caller that registered or ran the task needed permission to read its secrets (see
//! `Needs::run`). Only a later change of their owner is checked here.

use berth_state::iam::view::owner;
use berth_state::state::{RegionView, View};
use berth_types::access::role_name;
use berth_types::core::time::Timestamp;
use berth_types::ecs::task::Task;
use berth_types::iam::preset::{self, CLUSTER_TAG};
use berth_validation::secretsmanager::find;
use berth_validation::secretsmanager::reference::Source;

use super::context::set_internal;
use super::evaluate::{Identity, denial};
use super::needs::{Need, Rule};
use super::workload::read_permission;
use crate::api::audit::record::{ActionCheck, CallRecord, Verdict};

/// The execution role of one task.
pub(crate) struct ExecutionRole<'a> {
    name: &'a str,
    identity: Identity<'a>,
    home: &'a RegionView,
    deployment: &'a View,
    record: Option<&'a CallRecord>,
}

/// Checks a secret or file of a task that has no execution role, and records it in the audit event.
pub(crate) fn check_without_role(
    source: &Source<'_>,
    task: &Task,
    (home, deployment): (&RegionView, &View),
    record: Option<&CallRecord>,
) -> Result<(), String> {
    let check = evaluate_without_role(source, task, home, deployment);
    let denied = (check.verdict == Verdict::Denied).then(|| {
        format!("AccessDeniedException: The task may not read {} {}.", check.resource, check.reason)
    });
    if let Some(record) = record {
        record.add_check(check);
    }
    denied.map_or(Ok(()), Err)
}

pub(super) fn evaluate_without_role(
    source: &Source<'_>,
    task: &Task,
    home: &RegionView,
    deployment: &View,
) -> ActionCheck {
    let (action, resource) = read_permission(source, home, deployment);
    let mut check = ActionCheck {
        action: action.to_owned(),
        resource: resource.arn,
        verdict: Verdict::Allowed,
        reason: String::new(),
    };
    if let Source::Secret(id) = source
        && has_changed_owner(id, task, home, deployment)
    {
        check.verdict =
            if home.is_covered_by(home.grace(), task) { Verdict::WouldDeny } else { Verdict::Denied };
        check.reason = format!(
            "because the secret no longer belongs to the cluster {}. Correct its name or its tag {CLUSTER_TAG}, and \
             register the task definition again",
            task.cluster
        );
    }
    check
}

/// Returns whether a secret has become somebody else's since the task definition's author was allowed to read it: it was
/// created again under the same name, or a new cluster has claimed the name.
fn has_changed_owner(id: &str, task: &Task, home: &RegionView, deployment: &View) -> bool {
    let region = deployment.region_of_reference(id, home);
    let (Ok(secret), Some(definition)) = (find(id, &region), home.task_definition(&task.definition)) else {
        return false;
    };
    let (own, tag) = (Some(task.cluster.as_str()), secret.tags.get(CLUSTER_TAG).map(String::as_str));
    let owner = owner::of(&secret.name, tag, &region);
    let author = definition.registered_by.as_str();
    let key = author.split_once(preset::PATH).map(|(_, name)| deployment.user(name));
    let is_limited = match key {
        Some(Some(user)) => user.header.tags.contains_key(CLUSTER_TAG),
        // The limits of a deleted key or of a session are unknown, so only another cluster's secrets count.
        _ => owner.is_some() && (key.is_some() || author.contains(":assumed-role/")),
    };
    is_limited && owner != own && (tag == own || secret.created_at > definition.registered_at)
}

// === impl ExecutionRole ===

impl<'a> ExecutionRole<'a> {
    /// Resolves a task's execution role. `role` is a name or an ARN, and `home` is the state of the task's region.
    pub(crate) fn new(
        role: &'a str,
        task: &Task,
        (home, deployment): (&'a RegionView, &'a View),
        now: Timestamp,
        record: Option<&'a CallRecord>,
    ) -> Self {
        let name = role_name(role);
        let mut identity = Identity::of_role(name, &task.id.to_string(), deployment);
        identity.act_for(name, Some(task), home);
        identity.require_trust(name, &home.scope().task(&task.cluster, task.id), now);
        let host = home.instance(task.instance).and_then(|instance| instance.address);
        set_internal(&mut identity.context, home.scope(), host, now);
        Self { name, identity, home, deployment, record }
    }

    pub(super) fn evaluate(&self, source: &Source<'_>) -> ActionCheck {
        let (action, resource) = read_permission(source, self.home, self.deployment);
        let need = Need { action: action.to_owned(), resource, rule: Rule::Policies };
        self.identity.check(need).expect("only Rule::Foreign checks are skipped")
    }

    /// Checks that the role may read a secret or file. The error has the wording of AWS's ECS agent.
    pub(crate) fn check(&self, source: &Source<'_>) -> Result<(), String> {
        let check = self.evaluate(source);
        let denied = (check.verdict == Verdict::Denied).then(|| denial(&self.identity.arn, &check));
        if let Some(record) = self.record {
            record.add_role_check(self.name, check);
        }
        let Some(denied) = denied else { return Ok(()) };
        let step = match source {
            Source::Secret(id) => {
                format!(
                    "unable to retrieve secret from asm: failed to fetch secret {id} from secrets manager"
                )
            }
            Source::Parameter(_) => "unable to retrieve secrets from ssm".to_owned(),
            Source::Object(_) => "failed to download env files".to_owned(),
        };
        Err(format!("{step}: AccessDeniedException: {denied}"))
    }
}
