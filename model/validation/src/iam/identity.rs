//! Validates the requests that roles, users and groups share: inline and managed policies, permissions boundaries and
//! tags.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::iam::v1 as pb;
use berth_state::state::Installation;
use berth_types::core::error::{ApiError, Exception};
use berth_types::iam::entity::split_arn;
use berth_types::iam::limits::{
    ATTACHED_POLICIES, GROUP_INLINE_SIZE, POLICIES_PER_GROUP, POLICIES_PER_USER, ROLE_INLINE_SIZE,
    USER_INLINE_SIZE,
};
use berth_types::iam::policy::{Document, Kind};

use super::{
    LONG_NAME_LENGTH, check_quota, checked_name, document, group, managed_policy, missing, retag, user,
};
use crate::Accepted;

/// A role, user or group, by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Identity<'a> {
    Role(&'a str),
    User(&'a str),
    Group(&'a str),
}

/// The policies and tags of an identity.
#[derive(Clone, Copy, Debug)]
pub struct IdentityRef<'a> {
    /// The ARNs of the attached managed policies.
    pub attached: &'a BTreeSet<String>,
    /// The inline policies, by name.
    pub inline: &'a BTreeMap<String, Document>,
    pub tags: &'a BTreeMap<String, String>,
}

/// Mutable references to the policies, boundary and tags in a copy of an identity that is being changed.
struct Draft<'a> {
    attached: &'a mut BTreeSet<String>,
    inline: &'a mut BTreeMap<String, Document>,
    tags: &'a mut BTreeMap<String, String>,
    boundary: &'a mut Option<String>,
}

/// Checks that the policy for a permissions boundary exists. An unknown policy is rejected, because as a boundary it
/// would deny everything.
pub(super) fn boundary(arn: Option<&str>, view: &Installation) -> Result<Option<String>, ApiError> {
    arn.map(|arn| managed_policy::find(arn, view).map(|_| arn.to_owned())).transpose()
}

// === impl Identity ===

impl Identity<'_> {
    /// Returns the policies and tags of the role, user or group.
    pub fn find(self, view: &Installation) -> Result<IdentityRef<'_>, ApiError> {
        match self {
            Self::Role(name) => super::role(Some(name), view).map(|it| IdentityRef {
                attached: &it.attached,
                inline: &it.inline,
                tags: &it.tags,
            }),
            Self::User(name) => user::find(name, view).map(|it| IdentityRef {
                attached: &it.attached,
                inline: &it.inline,
                tags: &it.header.tags,
            }),
            Self::Group(name) => group::find(name, view).map(|it| IdentityRef {
                attached: &it.attached,
                inline: &it.inline,
                tags: &it.header.tags,
            }),
        }
    }

    /// Attaches a managed policy.
    pub fn attach(self, arn: &str, view: &Installation) -> Accepted<()> {
        let (quota, limit) = match self {
            Self::Role(_) => ("PoliciesPerRole", ATTACHED_POLICIES),
            Self::User(_) => ("PoliciesPerUser", POLICIES_PER_USER),
            Self::Group(_) => ("PoliciesPerGroup", POLICIES_PER_GROUP),
        };
        self.change(view, |draft| {
            managed_policy::check_attachable(arn, view)?;
            draft.attached.insert(arn.to_owned());
            check_quota(quota, draft.attached.len(), limit)
        })
    }

    /// Detaches a managed policy.
    pub fn detach(self, arn: &str, view: &Installation) -> Accepted<()> {
        self.change(view, |draft| {
            draft.attached.take(arn).map(drop).ok_or_else(|| missing(format!("Policy {arn} was not found.")))
        })
    }

    /// Returns the ARNs of the attached managed policies whose path starts with `prefix`.
    pub fn attached<'a>(self, prefix: &str, view: &'a Installation) -> Result<Vec<&'a String>, ApiError> {
        let is_below =
            |arn: &&String| split_arn("policy", arn).map_or("/", |(_, path, _)| path).starts_with(prefix);
        Ok(self.find(view)?.attached.iter().filter(is_below).collect())
    }

    /// Adds or replaces an inline policy.
    pub fn put_policy(self, name: &str, text: &str, view: &Installation) -> Accepted<()> {
        let limit = match self {
            Self::Role(_) => ROLE_INLINE_SIZE,
            Self::User(_) => USER_INLINE_SIZE,
            Self::Group(_) => GROUP_INLINE_SIZE,
        };
        self.change(view, |draft| {
            let name = checked_name("policyName", name, LONG_NAME_LENGTH)?;
            draft.inline.insert(name.to_owned(), document(text, Kind::Identity, limit)?);
            let size: usize = draft.inline.values().map(Document::size).sum();
            let bytes: usize = draft.inline.values().map(|document| document.text().len()).sum();
            if size > limit || bytes > limit * berth_types::iam::limits::WHITE_SPACE_FACTOR {
                let (kind, name) = self.describe();
                let text = format!("Maximum policy size of {limit} bytes exceeded for {kind} {name}");
                return Err(ApiError::new(Exception::LimitExceeded, text));
            }
            Ok(())
        })
    }

    /// Returns the inline policy with this name.
    pub fn policy<'a>(self, name: &str, view: &'a Installation) -> Result<&'a Document, ApiError> {
        self.find(view)?.inline.get(name).ok_or_else(|| self.no_policy(name))
    }

    /// Deletes an inline policy.
    pub fn delete_policy(self, name: &str, view: &Installation) -> Accepted<()> {
        self.change(view, |draft| draft.inline.remove(name).map(drop).ok_or_else(|| self.no_policy(name)))
    }

    /// Sets or removes the permissions boundary of a role or user.
    pub fn set_boundary(self, arn: Option<&str>, view: &Installation) -> Accepted<()> {
        self.change(view, |draft| boundary(arn, view).map(|arn| *draft.boundary = arn))
    }

    /// Adds and removes tags of a role or user.
    pub fn retag(self, put: &[pb::Tag], remove: &[String], view: &Installation) -> Accepted<()> {
        self.change(view, |draft| retag(draft.tags, put, remove))
    }

    fn change(
        self,
        view: &Installation,
        edit: impl FnOnce(Draft<'_>) -> Result<(), ApiError>,
    ) -> Accepted<()> {
        match self {
            Self::Role(name) => {
                let mut role = super::role(Some(name), view)?.clone();
                let berth_types::iam::Role { attached, inline, tags, boundary, .. } = &mut role;
                edit(Draft { attached, inline, tags, boundary })?;
                Ok(super::put_next(role))
            }
            Self::User(name) => {
                let mut user = user::find(name, view)?.clone();
                let berth_types::iam::entity::User { attached, inline, header, boundary, .. } = &mut user;
                edit(Draft { attached, inline, tags: &mut header.tags, boundary })?;
                Ok(((), user::put_next(name, user)))
            }
            Self::Group(name) => {
                let mut group = group::find(name, view)?.clone();
                let berth_types::iam::entity::Group { attached, inline, header } = &mut group;
                edit(Draft { attached, inline, tags: &mut header.tags, boundary: &mut None })?;
                Ok(((), group::put_next(name, group)))
            }
        }
    }

    fn no_policy(self, name: &str) -> ApiError {
        missing(format!("The {} policy with name {name} cannot be found.", self.describe().0))
    }

    pub(super) fn describe(&self) -> (&'static str, &str) {
        match self {
            Self::Role(name) => ("role", name),
            Self::User(name) => ("user", name),
            Self::Group(name) => ("group", name),
        }
    }
}
