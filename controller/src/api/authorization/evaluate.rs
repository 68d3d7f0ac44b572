//! Evaluates which of a request's required permissions the caller has. It is a pure function.
//!
//! | Caller | Rights |
//! |---|---|
//! | a key without a user | all |
//! | a user, or a role with a policy | those that the policies allow |
//! | a role without a policy | the default rights; none in strict mode, or for tasks if the role is restricted |
//! | a role in audit mode | as above, plus the default rights |

use std::sync::LazyLock;

use berth_state::state::{Installation, State, View};
use berth_types::access::{Mode, Restriction};
use berth_types::core::id::{ClusterName, Region};
use berth_types::core::time::Timestamp;
use berth_types::ecs::task::Task;
use berth_types::iam;
use berth_types::iam::access_key::Role;
use berth_types::iam::policy::{
    self, AttachedPolicy, Caller, Context, Decision, Document, Policies, Request,
};

use super::needs::{Need, Needs, Rule};
use super::resources::{self, CLUSTER};
use super::workload::TASKS;
use super::{context, grace, host_access};
use crate::api::audit::record::{ActionCheck, Verdict};
use crate::api::auth::Principal;

/// The actions that a task may perform in its own cluster if its role has no policy.
const TASK_ACTIONS: [&str; 13] = [
    "ecs:RunTask",
    "ecs:StopTask",
    "ecs:DescribeTasks",
    "ecs:ListTasks",
    "ecs:DescribeServices",
    "ecs:ListServices",
    "ecs:UpdateService",
    "ecs:DescribeContainerInstances",
    "ecs:ListContainerInstances",
    "ecs:ListAttributes",
    "ecs:GetTaskProtection",
    "ecs:UpdateTaskProtection",
    "ecs:ListServiceDeployments",
];

static ALLOW_ALL: LazyLock<Document> = LazyLock::new(|| {
    Document::stored(
        r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"*","Resource":"*"}]}"#,
    )
});

/// A user, a role session or an administrator, with the policies and context needed to authorise its calls.
pub(super) struct Identity<'a> {
    pub(super) deployment: &'a Installation,
    pub(super) arn: String,
    /// The ARN of the role, if the identity is a role session.
    pub(super) role_arn: Option<String>,
    pub(super) policies: Policies<'a>,
    pub(super) context: Context,
    /// Whether the caller has the unrestricted rights that a role gets by default if it has no policy.
    pub(super) is_unrestricted: bool,
    pub(super) is_audited: bool,
    /// Whether this is the service role of a stack, rule or schedule. CDK and Terraform create task roles that have no
    /// policies, and a service role may pass those to tasks. They then lose their default rights.
    pub(super) is_service: bool,
    /// The ARN of the task's cluster, if the identity is a task.
    pub(super) home: Option<String>,
    /// If set, every request is denied with this reason.
    pub(super) disabled: Option<String>,
    /// Why the role gives this task no default rights, although it has no policy.
    pub(super) restriction: Option<Restriction>,
    /// Whether the grace period of an upgrade covers the caller: what only the new rules deny is allowed and recorded.
    pub(super) in_grace: bool,
}

/// Evaluates every permission in `needs`, and returns the verdicts.
pub(super) fn evaluate(mut needs: Needs<'_>, now: Timestamp) -> Vec<ActionCheck> {
    let (principal, deployment, list) = (needs.principal, needs.deployment, needs.take());
    let in_grace = grace::covers(principal, &list, deployment);
    let is_assumed = |need: &Need| matches!(need.rule, Rule::Assume(_));
    if principal.role == Role::Admin && !(deployment.is_strict() && list.iter().any(is_assumed)) {
        return list.into_iter().map(|need| checked(need, Verdict::Allowed, String::new())).collect();
    }
    let inline = principal.assumed().and_then(|assumed| assumed.policy.as_deref()).map(Document::stored);
    let mut identity = Identity::of(principal, inline.as_ref(), deployment, now);
    context::set_request(&mut identity.context, &needs, now);
    identity.in_grace |= in_grace;
    let list: Vec<Need> = list.into_iter().map(|need| identity.with_host_access(need, deployment)).collect();
    let sized = needs.with_implied_sizes(&list);
    let mut checks: Vec<ActionCheck> = list.into_iter().filter_map(|need| identity.check(need)).collect();
    for check in sized.into_iter().filter_map(|need| identity.check(need)) {
        // The audit trail needs the second check only if its verdict differs.
        if checks.iter().all(|known| (&known.action, &known.verdict) != (&check.action, &check.verdict)) {
            checks.push(check);
        }
    }
    checks
}

/// Returns whether the principal has full access. An administrator's key has it, and so does a session of a role whose
/// policies are not enforced.
pub(crate) fn has_administrator_rights(principal: &Principal, deployment: &Installation) -> bool {
    principal.role == Role::Admin
        || principal.assumed().is_some_and(|assumed| {
            !assumed.is_restricted
                && !assumed.has_policies()
                && deployment.role_mode(&assumed.role) != Mode::Enforced
        })
}

/// Whether the trust policy of a role lets a service assume it for the resource `source_arn`.
pub(crate) fn trusts_service(
    role: &iam::Role,
    service: &str,
    source_arn: &str,
    deployment: &Installation,
    now: Timestamp,
) -> bool {
    let mut context = Context::of_service(service, source_arn, deployment.scope(), now);
    for (name, value) in &role.tags {
        context.add(&format!("aws:ResourceTag/{name}"), [value]);
    }
    let resource = deployment.role_arn(role);
    let request = Request {
        caller: Caller::Service(service),
        action: "sts:AssumeRole",
        resource: &resource,
        context: &context,
    };
    let policies = Policies {
        trust: Some(AttachedPolicy { name: &resource, document: &role.trust }),
        ..Policies::default()
    };
    policy::evaluate(&request, &policies).is_allowed()
        || (deployment.grace().covers_time(role.created_at)
            && policy::evaluate(&Request { context: &context.without_added(), ..request }, &policies)
                .is_allowed())
}

/// Formats an access-denied message in AWS's wording.
pub(super) fn denial(caller: &str, check: &ActionCheck) -> String {
    let ActionCheck { action, resource, reason, .. } = check;
    format!("User: {caller} is not authorized to perform: {action} on resource: {resource} {reason}")
}

fn checked(need: Need, verdict: Verdict, reason: String) -> ActionCheck {
    ActionCheck { action: need.action, resource: need.resource.arn, verdict, reason }
}

fn allow_all() -> Vec<AttachedPolicy<'static>> {
    vec![AttachedPolicy { name: "AdministratorAccess", document: &ALLOW_ALL }]
}

// === impl Identity ===

impl<'a> Identity<'a> {
    /// Builds the identity of a principal. `inline` is the principal's inline session policy.
    fn of(
        principal: &'a Principal,
        inline: Option<&'a Document>,
        deployment: &'a View,
        now: Timestamp,
    ) -> Self {
        if let Some(assumed) = principal.assumed() {
            let mut identity = Self::of_role(&assumed.role, &assumed.session, deployment);
            // A role without policies has default permissions. Deleting a role's last policy must not give those
            // permissions to its existing sessions.
            identity.is_unrestricted &= !assumed.is_restricted;
            identity.is_audited &= !assumed.is_restricted;
            identity.is_service = assumed.is_service;
            if assumed.has_policies() {
                let managed = assumed.policy_arns.iter().filter_map(|arn| deployment.managed_policy(arn));
                let inline = inline.map(|document| AttachedPolicy { name: "Policy", document });
                identity.policies.session = Some(managed.chain(inline).collect());
            }
            for (key, value) in &assumed.tags {
                identity.context.set(&format!("aws:PrincipalTag/{key}"), value.as_str());
            }
            if let Some(source) = &assumed.source_identity {
                identity.context.set("aws:SourceIdentity", source.as_str());
            }
            return identity;
        }
        if let Some(task) = &principal.task {
            let role = berth_types::access::role_name(&task.role_arn);
            let mut identity = Self::of_role(role, &task.task_id, deployment);
            let home = deployment.in_region(task.region.as_deref().map(Region::new).as_ref());
            let cluster = ClusterName::new(&task.cluster);
            identity.home = Some(home.scope().cluster(&cluster));
            let found = task.task_id.parse().ok().and_then(|id| home.task(id));
            identity.act_for(role, found.map(AsRef::as_ref), &home);
            identity.require_trust(
                role,
                &resources::arn("ecs", format_args!("task/{cluster}/{}", task.task_id), &home),
                now,
            );
            return identity;
        }
        let key = deployment.access_key(&principal.access_key_id);
        let user = key.and_then(|key| deployment.user(key.user.as_deref()?));
        let mut identity = Self::new(principal.arn(deployment.scope()), deployment);
        if principal.role == Role::Admin {
            identity.policies.identity = allow_all();
            identity.context.add("aws:PrincipalType", ["User"]);
            identity.context.add("aws:PrincipalIsAWSService", ["false"]);
            identity.context.add("aws:username", [&principal.access_key_id]);
            identity.context.add("aws:userid", [&principal.access_key_id]);
            identity.context.set("aws:PrincipalArn", identity.arn.as_str());
            identity.context.set("aws:PrincipalAccount", deployment.scope().account.as_str());
        } else if let Some(user) = user {
            identity.policies = deployment.user_policies(user);
            identity.context = deployment.user_context(user);
        }
        identity
    }

    /// Builds the identity of a session of the role `name`.
    pub(super) fn of_role(name: &str, session: &str, deployment: &'a Installation) -> Self {
        let scope = deployment.scope();
        let arn = format!("arn:{}:sts::{}:assumed-role/{name}/{session}", scope.partition, scope.account);
        let role = deployment.role(name);
        Self {
            role_arn: Some(resources::role(name, deployment).arn),
            policies: role.map(|role| deployment.role_policies(role)).unwrap_or_default(),
            context: role.map(|role| deployment.role_context(role, session)).unwrap_or_default(),
            is_unrestricted: deployment.enforced_mode(name) == Mode::Unrestricted,
            is_audited: deployment.role_mode(name) == Mode::Audit,
            ..Self::new(arn, deployment)
        }
    }

    fn new(arn: String, deployment: &'a Installation) -> Self {
        Self {
            deployment,
            arn,
            role_arn: None,
            policies: Policies::default(),
            context: Context::default(),
            is_unrestricted: false,
            is_audited: false,
            is_service: false,
            home: None,
            disabled: None,
            restriction: None,
            in_grace: false,
        }
    }

    /// Applies the rules that depend on when a task of the role `name` was deployed. `None` is a new deployment.
    pub(super) fn act_for(&mut self, name: &str, task: Option<&Task>, home: &State) {
        self.in_grace = task.is_some_and(|task| home.is_covered_by(home.grace(), task));
        if self.is_unrestricted {
            self.restriction = self.deployment.restriction(name, task, home);
            self.is_unrestricted = self.restriction.is_none();
        }
    }

    /// Adds `berth:host-access` to a write whose content a workload with host access reads. That takes a search of all
    /// workloads, so it is skipped unless the key changes the verdict.
    fn with_host_access(&self, need: Need, deployment: &View) -> Need {
        if !host_access::WRITES.contains(&need.action.as_str()) {
            return need;
        }
        let mut marked = need.clone();
        marked.resource = marked.resource.add_key(host_access::KEY, Some(true));
        let verdict = |need: &Need| self.check(need.clone()).map(|check| check.verdict);
        let applies =
            verdict(&marked) != verdict(&need) && host_access::is_input(&need.resource.arn, deployment);
        if applies { marked } else { need }
    }

    /// Denies everything to a task if the trust policy of its role does not let ECS assume the role. This applies only
    /// if the role's policies are enforced.
    pub(super) fn require_trust(&mut self, name: &str, task_arn: &str, now: Timestamp) {
        let Some(role) = self.deployment.role(name).filter(|_| !self.is_unrestricted) else { return };
        if !trusts_service(role, TASKS, task_arn, self.deployment, now) {
            self.disabled =
                Some(format!("because the trust policy of the role {name} does not allow {TASKS}"));
        }
    }

    /// Evaluates one required permission. Returns `None` if it does not apply to this identity.
    pub(super) fn check(&self, need: Need) -> Option<ActionCheck> {
        let context = context::of_need(&self.context, &need);
        let had_defaults = self.is_unrestricted
            || (self.in_grace && matches!(self.restriction, Some(Restriction::Passed(_))));
        let enforced = match &need.rule {
            Rule::Foreign(_) if !had_defaults => return None,
            _ => self.decide(&need, &context, self.is_unrestricted),
        };
        let Err(reason) = enforced else { return Some(checked(need, Verdict::Allowed, String::new())) };
        let is_excused = (self.is_audited && self.by_default(&need, &context).is_ok())
            || (self.in_grace && self.decide(&need, &context.without_added(), had_defaults).is_ok());
        let verdict = if is_excused { Verdict::WouldDeny } else { Verdict::Denied };
        Some(checked(need, verdict, self.explain(reason)))
    }

    fn decide(&self, need: &Need, context: &Context, has_defaults: bool) -> Result<(), String> {
        match &need.rule {
            Rule::Foreign(what) => Err(format!("because a task whose role has no policy cannot {what}")),
            // If the default permissions deny the action, a resource policy may still allow it.
            _ if has_defaults => self
                .by_default(need, context)
                .or_else(|reason| self.by_policies(need, context).map_err(|_| reason)),
            _ => self.by_policies(need, context),
        }
    }

    fn explain(&self, reason: String) -> String {
        let cause = match self.restriction {
            None => return reason,
            Some(Restriction::Passed(_)) => "a stack, rule or schedule has passed it",
            Some(Restriction::PolicyRemoved) => "its last policy was removed",
        };
        let role = berth_types::access::role_name(self.role_arn.as_deref().unwrap_or_default());
        format!("{reason}. Attach a policy to the role {role}, which has no default rights since {cause}")
    }

    fn by_policies(&self, need: &Need, context: &Context) -> Result<(), String> {
        if let Some(reason) = &self.disabled {
            return Err(reason.clone());
        }
        let mut policies = self.policies.clone();
        let name = need.resource.arn.as_str();
        policies.resource = need.resource.policy.as_ref().map(|document| AttachedPolicy { name, document });
        match &need.rule {
            Rule::Administrator(what) => return Err(format!("because only an administrator may {what}")),
            Rule::Assume(role) => {
                let found = self.deployment.role(role).ok_or("because the role is not in IAM")?;
                policies.trust = Some(AttachedPolicy { name, document: &found.trust });
            }
            Rule::Policies | Rule::PassToTasks(_) | Rule::Delegated | Rule::Foreign(_) => {}
        }
        self.evaluate_policies(need, context, &policies).map_err(|reason| match need.rule {
            Rule::Delegated => format!("{reason}. The task definition has no execution role to read it with"),
            _ => reason,
        })?;
        match &need.rule {
            Rule::PassToTasks(role) => self.may_pass(role),
            Rule::Assume(role) if self.deployment.enforced_mode(role) == Mode::Unrestricted => {
                Err("because the role has no policy, and only an administrator may assume such a role"
                    .to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Checks that `role` may be passed to tasks. The role's policies must be enforced, because otherwise the tasks
    /// would have rights that no policy grants.
    fn may_pass(&self, role: &str) -> Result<(), String> {
        let state = if self.deployment.role(role).is_none() {
            "is not in IAM"
        } else if self.deployment.enforced_mode(role) == Mode::Unrestricted && !self.is_service {
            "has no policy"
        } else if self.deployment.role_mode(role) == Mode::Audit && !self.is_audited {
            "is in audit mode"
        } else {
            return Ok(());
        };
        Err(format!("because the role {state}, and only an administrator may pass such a role"))
    }

    /// Checks a required permission against the default rights, which a role has while its policies are not enforced.
    fn by_default(&self, need: &Need, context: &Context) -> Result<(), String> {
        let Some(home) = &self.home else {
            if self.policies.session.is_none() {
                return Ok(());
            }
            let session = self.policies.session.clone();
            let policies = Policies { identity: allow_all(), session, ..Policies::default() };
            let limited = Self {
                policies,
                role_arn: self.role_arn.clone(),
                ..Self::new(self.arn.clone(), self.deployment)
            };
            return limited.by_policies(need, context);
        };
        let action = need.action.as_str();
        let is_tagged_run = action == "ecs:TagResource" && context.get("ecs:CreateAction") == ["RunTask"];
        match need.rule {
            Rule::PassToTasks(_) | Rule::Delegated | Rule::Foreign(_) => Ok(()),
            Rule::Policies if TASK_ACTIONS.contains(&action) || is_tagged_run => {
                if context.get(CLUSTER) == [home.as_str()] {
                    return Ok(());
                }
                Err(format!(
                    "because a task whose role has no policy can act only in its own cluster, {home}"
                ))
            }
            Rule::Policies | Rule::Administrator(_) | Rule::Assume(_) => {
                Err(format!("because no identity-based policy allows the {action} action"))
            }
        }
    }

    fn evaluate_policies(
        &self,
        need: &Need,
        context: &Context,
        policies: &Policies<'_>,
    ) -> Result<(), String> {
        let caller = match &self.role_arn {
            Some(role_arn) => Caller::Session { arn: &self.arn, role_arn },
            None => Caller::User { arn: &self.arn },
        };
        let request = Request { caller, action: &need.action, resource: &need.resource.arn, context };
        match policy::evaluate(&request, policies) {
            Decision::Allowed(_) => Ok(()),
            denial => Err(denial.reason(&need.action)),
        }
    }
}
