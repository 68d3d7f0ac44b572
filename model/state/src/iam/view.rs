//! Read-only queries on the state of IAM.

use berth_types::iam::access_key::AccessKey;
use berth_types::iam::entity::{Group, InstanceProfile, ManagedPolicy, User, split_arn};
use berth_types::iam::{IdentityProvider, Role, built_in};

use crate::state::Installation;

pub mod owner;
mod principal;
mod warnings;

// === impl Installation ===

impl Installation {
    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name).map(AsRef::as_ref)
    }

    /// Returns all roles, sorted by name.
    pub fn roles(&self) -> impl Iterator<Item = &Role> {
        self.roles.values().map(AsRef::as_ref)
    }

    /// Returns the role with exactly this ARN, including the path.
    pub fn role_by_arn(&self, arn: &str) -> Option<&Role> {
        let (_, _, name) = split_arn("role", arn)?;
        self.role(name).filter(|role| self.role_arn(role) == arn)
    }

    pub fn role_arn(&self, role: &Role) -> String {
        self.scope.role(&role.path, &role.name)
    }

    /// Returns the issuer of outbound identity federation, even if it is disabled.
    pub fn federation(&self) -> Option<&berth_types::iam::federation::Federation> {
        self.iam.federation.as_deref()
    }

    pub fn user(&self, name: &str) -> Option<&User> {
        self.iam.users.get(name).map(AsRef::as_ref)
    }

    /// Returns all users, sorted by name.
    pub fn users(&self) -> impl Iterator<Item = &User> {
        self.iam.users.values().map(AsRef::as_ref)
    }

    pub fn user_arn(&self, user: &User) -> String {
        user.header.arn("user", &self.scope)
    }

    /// Returns a user's access keys, sorted by id.
    pub fn keys_of(&self, user: &str) -> impl Iterator<Item = &AccessKey> {
        self.access_keys().filter(move |key| key.user.as_deref() == Some(user))
    }

    /// Returns the IAM group with this name.
    pub fn group(&self, name: &str) -> Option<&Group> {
        self.iam.groups.get(name).map(AsRef::as_ref)
    }

    /// Returns all IAM groups, sorted by name.
    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.iam.groups.values().map(AsRef::as_ref)
    }

    /// Returns the users in a group, sorted by name.
    pub fn users_in(&self, group: &str) -> impl Iterator<Item = &User> {
        self.users().filter(move |user| user.groups.contains(group))
    }

    /// Returns the customer managed or built-in policy with this ARN.
    pub fn policy_by_arn(&self, arn: &str) -> Option<&ManagedPolicy> {
        let (account, path, name) = split_arn("policy", arn)?;
        let policy = match account {
            _ if arn.split(':').nth(1) != Some(&self.scope.partition) => None,
            "aws" => built_in::get(name),
            _ if account == self.scope.account => self.iam.policies.get(name).map(AsRef::as_ref),
            _ => None,
        };
        policy.filter(|policy| policy.header.path == path)
    }

    /// Returns all customer managed policies, sorted by name.
    pub fn customer_policies(&self) -> impl Iterator<Item = &ManagedPolicy> {
        self.iam.policies.values().map(AsRef::as_ref)
    }

    /// Returns the ARNs of attached managed policies, with one entry for each attachment to a role, user or group.
    pub fn policy_attachments(&self) -> impl Iterator<Item = &String> {
        let roles = self.roles().flat_map(|role| &role.attached);
        let users = self.users().flat_map(|user| &user.attached);
        roles.chain(users).chain(self.groups().flat_map(|group| &group.attached))
    }

    /// Returns the ARNs of permissions boundaries, with one entry for each role or user that has a boundary.
    pub fn boundary_uses(&self) -> impl Iterator<Item = &String> {
        self.roles().flat_map(|role| &role.boundary).chain(self.users().flat_map(|user| &user.boundary))
    }

    /// Whether a managed policy is attached or is a permissions boundary.
    pub fn is_policy_in_use(&self, arn: &str) -> bool {
        self.policy_attachments().chain(self.boundary_uses()).any(|used| used == arn)
    }

    pub fn instance_profile(&self, name: &str) -> Option<&InstanceProfile> {
        self.iam.instance_profiles.get(name).map(AsRef::as_ref)
    }

    /// Returns all instance profiles, sorted by name.
    pub fn instance_profiles(&self) -> impl Iterator<Item = &InstanceProfile> {
        self.iam.instance_profiles.values().map(AsRef::as_ref)
    }

    /// Looks up an identity provider by its URL without the scheme.
    pub fn identity_provider(&self, place: &str) -> Option<&IdentityProvider> {
        self.identity_providers.get(place).map(AsRef::as_ref)
    }

    pub fn identity_providers(&self) -> impl Iterator<Item = &IdentityProvider> {
        self.identity_providers.values().map(AsRef::as_ref)
    }
}
