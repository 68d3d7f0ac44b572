//! Checks which secrets and files a task's execution role may fetch when the task's containers start.
//!
//! A task without an execution role is not checked here: the caller that registered or ran it needed permission to read
//! its secrets (see `Needs::run`).

use berth_model::access::role_name;
use berth_model::core::time::Timestamp;
use berth_model::ecs::task::Task;
use berth_model::secretsmanager::validate::reference::Source;
use berth_model::state::{RegionView, View};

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

/// Records a secret or file in the audit event of a task that has no execution role, without a permission check.
pub(crate) fn note_unchecked(source: &Source<'_>, home: &RegionView, deployment: &View, record: &CallRecord) {
    let (action, resource) = read_permission(source, home, deployment);
    let (action, resource) = (action.to_owned(), resource.arn);
    record.add_check(ActionCheck { action, resource, verdict: Verdict::Allowed, reason: String::new() });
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
