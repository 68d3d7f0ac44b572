//! The commands for users, groups, managed policies and instance profiles.
//!
//! A `Put` carries the next generation of the entity, and a `Delete` carries the `Header` (name, id and generation)
//! that validation read. Either is rejected as stale if the entity has changed since, and the request is then validated
//! again.

use serde::{Deserialize, Serialize};

use crate::iam::entity::{Group, Header, InstanceProfile, ManagedPolicy, User};
use crate::iam::federation::Federation;

/// A change of the IAM tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Creates or replaces a user.
    PutUser(User),
    /// Replaces the user with the given old name by the renamed user, and updates its access keys to the new name.
    RenameUser(String, User),
    /// Deletes a user that has no access keys.
    DeleteUser(Header),
    /// Creates or replaces a group.
    PutGroup(Group),
    /// Replaces the group with the given old name by the renamed group, and updates its members to the new name.
    RenameGroup(String, Group),
    /// Deletes a group that has no users.
    DeleteGroup(Header),
    /// Creates or replaces a managed policy.
    PutPolicy(ManagedPolicy),
    /// Deletes a managed policy that nothing uses.
    DeletePolicy(Header),
    /// Changes the provider or the sessions of single sign-on.
    Login(crate::iam::login::Command),
    /// Creates or replaces an instance profile.
    PutInstanceProfile(InstanceProfile),
    /// Deletes an instance profile.
    DeleteInstanceProfile(Header),
    /// Creates or replaces the issuer of outbound identity federation.
    PutFederation(Federation),
}
