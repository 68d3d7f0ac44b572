//! Renders IAM entities as API messages.

use std::collections::BTreeMap;

use berth_proto::iam::v1 as pb;
use berth_state::state::Installation;
use berth_types::iam::Role;
use berth_types::iam::access_key::{AccessKey, KeyStatus};
use berth_types::iam::entity::{Group, InstanceProfile, ManagedPolicy, User, Version};
use berth_types::iam::policy::Document;

/// For each managed policy, the number of its attachments and of its uses as a permissions boundary.
pub(super) struct Usage<'a>(BTreeMap<&'a str, (i32, i32)>);

pub(super) fn role(role: &Role, view: &Installation) -> pb::Role {
    pb::Role {
        path: Some(role.path.clone()),
        role_name: Some(role.name.clone()),
        role_id: Some(role.id.clone()),
        arn: Some(view.role_arn(role)),
        create_date: Some(role.created_at.to_message()),
        assume_role_policy_document: Some(encoded(&role.trust)),
        description: Some(role.description.clone()).filter(|text| !text.is_empty()),
        max_session_duration: i32::try_from(role.max_session_s).ok(),
        tags: tags(&role.tags),
        permissions_boundary: role.boundary.as_deref().map(boundary),
    }
}

pub(super) fn user(user: &User, view: &Installation) -> pb::User {
    pb::User {
        path: Some(user.header.path.clone()),
        user_name: Some(user.header.name.clone()),
        user_id: Some(user.header.id.clone()),
        arn: Some(view.user_arn(user)),
        create_date: Some(user.header.created_at.to_message()),
        permissions_boundary: user.boundary.as_deref().map(boundary),
        tags: tags(&user.header.tags),
    }
}

pub(super) fn group(group: &Group, view: &Installation) -> pb::Group {
    pb::Group {
        path: Some(group.header.path.clone()),
        group_name: Some(group.header.name.clone()),
        group_id: Some(group.header.id.clone()),
        arn: Some(group.header.arn("group", view.scope())),
        create_date: Some(group.header.created_at.to_message()),
    }
}

pub(super) fn instance_profile(profile: &InstanceProfile, view: &Installation) -> pb::InstanceProfile {
    pb::InstanceProfile {
        path: Some(profile.header.path.clone()),
        instance_profile_name: Some(profile.header.name.clone()),
        instance_profile_id: Some(profile.header.id.clone()),
        arn: Some(profile.header.arn("instance-profile", view.scope())),
        create_date: Some(profile.header.created_at.to_message()),
        roles: profile.role.iter().filter_map(|name| view.role(name)).map(|one| role(one, view)).collect(),
        tags: tags(&profile.header.tags),
    }
}

pub(super) fn policy(policy: &ManagedPolicy, usage: &Usage<'_>, view: &Installation) -> pb::Policy {
    let arn = policy.arn(view.scope());
    let (attachments, boundaries) = usage.0.get(arn.as_str()).copied().unwrap_or_default();
    pb::Policy {
        policy_name: Some(policy.header.name.clone()),
        policy_id: Some(policy.header.id.clone()),
        arn: Some(arn),
        path: Some(policy.header.path.clone()),
        default_version_id: Some(format!("v{}", policy.default_version)),
        attachment_count: Some(attachments),
        permissions_boundary_usage_count: Some(boundaries),
        is_attachable: Some(true),
        description: Some(policy.description.clone()).filter(|text| !text.is_empty()),
        create_date: Some(policy.header.created_at.to_message()),
        update_date: policy.versions.values().next_back().map(|version| version.created_at.to_message()),
        tags: tags(&policy.header.tags),
    }
}

/// Renders a policy version without its document, which only GetPolicyVersion returns.
pub(super) fn version(policy: &ManagedPolicy, (number, version): (&u32, &Version)) -> pb::PolicyVersion {
    pb::PolicyVersion {
        document: None,
        version_id: Some(format!("v{number}")),
        is_default_version: Some(*number == policy.default_version),
        create_date: Some(version.created_at.to_message()),
    }
}

pub(super) fn attached(arn: &str) -> pb::AttachedPolicy {
    pb::AttachedPolicy {
        policy_name: arn.rsplit('/').next().map(str::to_owned),
        policy_arn: Some(arn.to_owned()),
    }
}

pub(super) fn key(key: &AccessKey) -> pb::AccessKeyMetadata {
    pb::AccessKeyMetadata {
        user_name: key.user.clone(),
        access_key_id: Some(key.id.clone()),
        status: Some(if key.status == KeyStatus::Active { "Active" } else { "Inactive" }.to_owned()),
        create_date: Some(key.created_at.to_message()),
    }
}

pub(super) fn tags(tags: &BTreeMap<String, String>) -> Vec<pb::Tag> {
    tags.iter().map(tag).collect()
}

pub(super) fn tag((key, value): (&String, &String)) -> pb::Tag {
    pb::Tag { key: Some(key.clone()), value: Some(value.clone()) }
}

/// Percent-encodes a policy document as IAM does: a space becomes `%20`, not `+`.
pub(super) fn encoded(document: &Document) -> String {
    form_urlencoded::byte_serialize(document.text().as_bytes()).collect::<String>().replace('+', "%20")
}

fn boundary(arn: &str) -> pb::AttachedPermissionsBoundary {
    pb::AttachedPermissionsBoundary {
        permissions_boundary_type: Some("Policy".to_owned()),
        permissions_boundary_arn: Some(arn.to_owned()),
    }
}

// === impl Usage ===

impl<'a> Usage<'a> {
    pub(super) fn of(view: &'a Installation) -> Self {
        let mut counts = BTreeMap::<&str, (i32, i32)>::new();
        view.policy_attachments().for_each(|arn| counts.entry(arn).or_default().0 += 1);
        view.boundary_uses().for_each(|arn| counts.entry(arn).or_default().1 += 1);
        Self(counts)
    }
}
