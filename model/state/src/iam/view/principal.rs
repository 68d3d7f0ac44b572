//! Collects the policies and condition keys of a user or a role for the policy evaluator.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use berth_types::iam::Role;
use berth_types::iam::entity::User;
use berth_types::iam::policy::{AttachedPolicy, Context, Document, Policies};

use crate::state::Installation;

/// A policy that denies everything. It stands in for a permissions boundary whose policy is missing, which happens if
/// one request deletes the policy while another sets it as a boundary.
static DENY_ALL: LazyLock<Document> = LazyLock::new(|| {
    Document::stored(
        r#"{"Statement":{"Sid":"BoundaryIsMissing","Effect":"Deny","Action":"*","Resource":"*"}}"#,
    )
});

// === impl Installation ===

impl Installation {
    /// Returns the default version of a customer managed or built-in policy.
    pub fn managed_policy<'a>(&'a self, arn: &'a str) -> Option<AttachedPolicy<'a>> {
        Some(AttachedPolicy { name: arn, document: self.policy_by_arn(arn)?.document()? })
    }

    /// Returns an identity's inline and managed policies. The ARN of an unknown policy grants nothing.
    pub fn identity_policies<'a>(
        &'a self,
        inline: &'a BTreeMap<String, Document>,
        attached: &'a BTreeSet<String>,
    ) -> impl Iterator<Item = AttachedPolicy<'a>> {
        let inline = inline.iter().map(|(name, document)| AttachedPolicy { name, document });
        inline.chain(attached.iter().filter_map(|arn| self.managed_policy(arn)))
    }

    /// Returns the policies of a user and its groups, and the user's permissions boundary.
    pub fn user_policies<'a>(&'a self, user: &'a User) -> Policies<'a> {
        let groups = user.groups.iter().filter_map(|name| self.group(name));
        let shared = groups.flat_map(|group| self.identity_policies(&group.inline, &group.attached));
        let identity = self.identity_policies(&user.inline, &user.attached).chain(shared).collect();
        Policies { identity, boundary: self.boundary(user.boundary.as_deref()), ..Policies::default() }
    }

    /// Returns a role's policies and permissions boundary.
    pub fn role_policies<'a>(&'a self, role: &'a Role) -> Policies<'a> {
        let identity = self.identity_policies(&role.inline, &role.attached).collect();
        Policies { identity, boundary: self.boundary(role.boundary.as_deref()), ..Policies::default() }
    }

    /// Returns the condition keys that describe a user.
    pub fn user_context(&self, user: &User) -> Context {
        let mut context = self.principal_context("User", self.user_arn(user), &user.header.tags);
        context.set("aws:username", &user.header.name);
        context.set("aws:userid", &user.header.id);
        context
    }

    /// Returns the condition keys that describe a session of a role.
    pub fn role_context(&self, role: &Role, session_name: &str) -> Context {
        let mut context = self.principal_context("AssumedRole", self.role_arn(role), &role.tags);
        context.set("aws:userid", format!("{}:{session_name}", role.id));
        context
    }

    fn principal_context(&self, kind: &str, arn: String, tags: &BTreeMap<String, String>) -> Context {
        let mut context = Context::default();
        context.set("aws:PrincipalType", kind);
        context.set("aws:PrincipalArn", arn);
        context.set("aws:PrincipalAccount", &self.scope.account);
        context.set("aws:PrincipalIsAWSService", "false");
        context.set_tags("aws:PrincipalTag", tags);
        context
    }

    fn boundary<'a>(&'a self, arn: Option<&'a str>) -> Option<AttachedPolicy<'a>> {
        arn.map(|name| {
            self.managed_policy(name).unwrap_or_else(|| AttachedPolicy { name, document: &DENY_ALL })
        })
    }
}
