//! Checks whether a workload may pull from a repository of the built-in registry.
//!
//! The workload's execution role is checked, as it is for secrets. Without an execution role the host pulls with its
//! own identity, as with ECS's EC2 launch type. A host may pull from every repository whose policy does not deny it.

use std::sync::LazyLock;

use berth_state::state::{RegionView, View};
use berth_types::access::role_name;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::ClusterName;
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::iam::policy::{AttachedPolicy, Context, Document, Policies};

use super::context::set_internal;
use super::evaluate::{Identity, denial};
use super::needs::{Need, Rule};
use super::resources;
use crate::api::audit::record::{ActionCheck, CallRecord, Verdict};

const ACTIONS: [&str; 2] = ["ecr:BatchGetImage", "ecr:GetDownloadUrlForLayer"];

/// The role that hosts appear as in repository policies. Source: the default name of ECS's instance role.
const HOST_ROLE: &str = "ecsInstanceRole";

static HOST_POLICY: LazyLock<Document> = LazyLock::new(|| {
    Document::stored(
        r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"ecr:*","Resource":"*"}]}"#,
    )
});

/// The workload and the container instance on whose behalf an image is pulled.
pub(crate) struct Puller<'a> {
    /// The execution role, as a name or an ARN.
    pub(crate) role: Option<&'a str>,
    /// The workload's cluster. On Fargate it may differ from the instance's.
    pub(crate) cluster: &'a ClusterName,
    /// The name of the role's session: a task's ID, or `prefetch`.
    pub(crate) session: &'a str,
    pub(crate) instance: &'a ContainerInstance,
    /// The state of the instance's region.
    pub(crate) home: &'a RegionView,
    pub(crate) deployment: &'a View,
}

// === impl Puller ===

impl Puller<'_> {
    /// Checks the permissions that a pull needs, and returns the first denial.
    pub(crate) fn check(
        &self,
        repository: &str,
        now: Timestamp,
        record: Option<&CallRecord>,
    ) -> Result<(), ApiError> {
        let (caller, checks) = self.evaluate(repository, now);
        for check in checks {
            let denied = (check.verdict == Verdict::Denied).then(|| denial(&caller, &check));
            match (record, self.role.map(role_name)) {
                (Some(record), Some(role)) => record.add_role_check(role, check),
                (Some(record), None) if check.verdict != Verdict::Allowed => record.add_check(check),
                _ => {}
            }
            if let Some(denied) = denied {
                return Err(ApiError::new(Exception::AccessDenied, denied));
            }
        }
        Ok(())
    }

    /// Returns the ARN of the identity that pulls, and its verdicts.
    pub(super) fn evaluate(&self, repository: &str, now: Timestamp) -> (String, [ActionCheck; 2]) {
        let (role, scope) = (self.role.map(role_name), self.home.scope());
        let mut identity =
            role.map_or_else(|| self.host(), |role| Identity::of_role(role, self.session, self.deployment));
        let task = self.session.parse().ok().and_then(|id| self.home.task(id));
        identity.act_for(role.unwrap_or(HOST_ROLE), task.map(AsRef::as_ref), self.home);
        if let Some(role) = role {
            let task = format_args!("task/{}/{}", self.cluster, self.session);
            identity.require_trust(role, &resources::arn("ecs", task, self.home), now);
        }
        set_internal(&mut identity.context, scope, self.instance.address, now);
        let resource = resources::repository(repository, self.home);
        let checks = ACTIONS.map(|action| {
            let need = Need { action: action.to_owned(), resource: resource.clone(), rule: Rule::Policies };
            identity.check(need).expect("only Rule::Foreign checks are skipped")
        });
        (identity.arn, checks)
    }

    fn host(&self) -> Identity<'_> {
        let (scope, id) = (self.deployment.scope(), self.instance.id);
        let role_arn = format!("arn:{}:iam::{}:role/{HOST_ROLE}", scope.partition, scope.account);
        let mut context = Context::default();
        context.set("aws:PrincipalArn", role_arn.as_str());
        context.set("aws:PrincipalAccount", scope.account.as_str());
        context.add("aws:PrincipalType", ["AssumedRole"]);
        context.add("aws:PrincipalIsAWSService", ["false"]);
        let identity = vec![AttachedPolicy { name: HOST_ROLE, document: &HOST_POLICY }];
        Identity {
            deployment: self.deployment,
            arn: format!("arn:{}:sts::{}:assumed-role/{HOST_ROLE}/{id}", scope.partition, scope.account),
            role_arn: Some(role_arn),
            policies: Policies { identity, ..Policies::default() },
            context,
            is_unrestricted: false,
            is_audited: false,
            is_service: false,
            home: None,
            disabled: None,
            restriction: None,
            in_grace: false,
        }
    }
}
