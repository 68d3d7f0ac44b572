//! Serves the operations on KMS keys and aliases that Terraform calls. No operation uses a key.

use berth_proto::kms::v1 as pb;
use berth_state::state::State;
use berth_types::core::arn::uuid;
use berth_types::core::error::{ApiError, PlaceholderError};

use super::{Found, all, arn, delete, find};
use crate::{Accepted, Admission};

const KEY: &str = "key/";
const ALIAS: &str = "alias/";
const TARGET: &str = "TargetKeyId";
const ROTATION: &str = "RotationPeriodInDays";

type Changed = Accepted<pb::EmptyResponse>;

pub fn create_key(
    request: &pb::CreateKeyRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<pb::KeyResponse> {
    admission.installation.allow_hardening(ApiError::invalid(
        "KMS keys are not supported: Berth encrypts nothing with them.",
    ))?;
    let mut key = Found::new(format!("{KEY}{}", uuid(admission.ids.number())))
        .with("Description", request.description())
        .with("Policy", request.policy())
        .with("MultiRegion", if request.multi_region() { "true" } else { "" })
        .with_tags(request.tags.iter().map(|tag| (tag.tag_key(), tag.tag_value())));
    key.value.created_at = admission.now;
    Ok((render(&key, view), key.put(view)?))
}

pub fn describe_key(request: &pb::DescribeKeyRequest, view: &State) -> Result<pb::KeyResponse, ApiError> {
    Ok(render(&key(request.key_id(), view)?, view))
}

pub fn list_keys(view: &State) -> pb::ListKeysResponse {
    let listed = |key: Found| pb::Key {
        key_id: Some(id(&key).to_owned()),
        key_arn: Some(arn("kms", &key.name, view)),
    };
    pb::ListKeysResponse { keys: all(KEY, view).map(listed).collect() }
}

pub fn update_key_description(
    request: &pb::UpdateKeyDescriptionRequest,
    view: &State,
    _: &mut Admission,
) -> Changed {
    put(key(request.key_id(), view)?.with("Description", request.description()), view)
}

/// Deletes a key and its aliases at once, because no data depends on the key.
pub fn schedule_key_deletion(
    request: &pb::ScheduleKeyDeletionRequest,
    view: &State,
    _: &mut Admission,
) -> Changed {
    let key = key(request.key_id(), view)?;
    let aliases = all(ALIAS, view).filter(|alias| alias.get(TARGET).as_deref() == Some(id(&key)));
    Ok((pb::EmptyResponse {}, delete(aliases.map(|alias| alias.name).chain([key.name.clone()]).collect())))
}

pub fn get_key_policy(
    request: &pb::GetKeyPolicyRequest,
    view: &State,
) -> Result<pb::GetKeyPolicyResponse, ApiError> {
    let root = format!("arn:{}:iam::{}:root", view.scope().partition, view.scope().account);
    let statement = serde_json::json!({"Effect": "Allow", "Principal": {"AWS": root}, "Action": "kms:*", "Resource": "*"});
    let default = || serde_json::json!({"Version": "2012-10-17", "Statement": [statement]}).to_string();
    Ok(pb::GetKeyPolicyResponse {
        policy: Some(key(request.key_id(), view)?.get("Policy").unwrap_or_else(default)),
    })
}

pub fn put_key_policy(request: &pb::PutKeyPolicyRequest, view: &State, _: &mut Admission) -> Changed {
    put(key(request.key_id(), view)?.with("Policy", request.policy()), view)
}

pub fn get_key_rotation_status(
    request: &pb::GetKeyRotationStatusRequest,
    view: &State,
) -> Result<pb::GetKeyRotationStatusResponse, ApiError> {
    let days = key(request.key_id(), view)?.get(ROTATION).and_then(|days| days.parse().ok());
    Ok(pb::GetKeyRotationStatusResponse {
        key_rotation_enabled: Some(days.is_some()),
        rotation_period_in_days: days,
    })
}

pub fn enable_key_rotation(
    request: &pb::EnableKeyRotationRequest,
    view: &State,
    _: &mut Admission,
) -> Changed {
    put(
        key(request.key_id(), view)?
            .with(ROTATION, &request.rotation_period_in_days.unwrap_or(365).to_string()),
        view,
    )
}

pub fn disable_key_rotation(
    request: &pb::DisableKeyRotationRequest,
    view: &State,
    _: &mut Admission,
) -> Changed {
    put(key(request.key_id(), view)?.with(ROTATION, ""), view)
}

pub fn list_resource_tags(
    request: &pb::ListResourceTagsRequest,
    view: &State,
) -> Result<pb::ListResourceTagsResponse, ApiError> {
    let tags = key(request.key_id(), view)?.value.tags.into_iter();
    Ok(pb::ListResourceTagsResponse {
        tags: tags.map(|(key, value)| pb::Tag { tag_key: Some(key), tag_value: Some(value) }).collect(),
    })
}

pub fn tag_resource(request: &pb::TagResourceRequest, view: &State, _: &mut Admission) -> Changed {
    put(
        key(request.key_id(), view)?
            .with_tags(request.tags.iter().map(|tag| (tag.tag_key(), tag.tag_value()))),
        view,
    )
}

pub fn untag_resource(request: &pb::UntagResourceRequest, view: &State, _: &mut Admission) -> Changed {
    put(key(request.key_id(), view)?.without_tags(&request.tag_keys), view)
}

pub fn create_alias(request: &pb::CreateAliasRequest, view: &State, _: &mut Admission) -> Changed {
    let name = request.alias_name();
    if !name.starts_with(ALIAS)
        || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/_-".contains(&byte))
    {
        return Err(ApiError::invalid(
            "An alias must begin with alias/, and have only letters, digits, /, _ and -.",
        ));
    }
    if find(name, view).is_some() {
        return Err(ApiError::new(PlaceholderError::AliasExists.into(), format!("{name} already exists.")));
    }
    put(Found::new(name.to_owned()).with(TARGET, id(&key(request.target_key_id(), view)?)), view)
}

pub fn update_alias(request: &pb::UpdateAliasRequest, view: &State, _: &mut Admission) -> Changed {
    put(alias(request.alias_name(), view)?.with(TARGET, id(&key(request.target_key_id(), view)?)), view)
}

pub fn delete_alias(request: &pb::DeleteAliasRequest, view: &State, _: &mut Admission) -> Changed {
    Ok((pb::EmptyResponse {}, delete(vec![alias(request.alias_name(), view)?.name])))
}

pub fn list_aliases(
    request: &pb::ListAliasesRequest,
    view: &State,
) -> Result<pb::ListAliasesResponse, ApiError> {
    let only = request.key_id.as_ref().map(|given| key(given, view)).transpose()?;
    let aliases = all(ALIAS, view).map(|alias| pb::Alias {
        alias_arn: Some(arn("kms", &alias.name, view)),
        target_key_id: alias.get(TARGET),
        alias_name: Some(alias.name),
    });
    Ok(pb::ListAliasesResponse {
        aliases: aliases.filter(|it| only.as_ref().is_none_or(|key| it.target_key_id() == id(key))).collect(),
    })
}

/// Finds a key by its id, by an alias, or by the ARN of either.
fn key(reference: &str, view: &State) -> Result<Found, ApiError> {
    let name = reference.strip_prefix(&arn("kms", "", view)).unwrap_or(reference);
    let target = alias(name, view).ok().and_then(|alias| alias.get(TARGET));
    find(&format!("{KEY}{}", target.as_deref().unwrap_or(name).trim_start_matches(KEY)), view)
        .ok_or_else(|| missing(reference))
}

fn alias(name: &str, view: &State) -> Result<Found, ApiError> {
    find(name, view).filter(|_| name.starts_with(ALIAS)).ok_or_else(|| missing(name))
}

fn missing(reference: &str) -> ApiError {
    ApiError::new(PlaceholderError::KeyNotFound.into(), format!("'{reference:.256}' does not exist."))
}

fn id(key: &Found) -> &str {
    key.name.trim_start_matches(KEY)
}

fn put(changed: Found, view: &State) -> Changed {
    Ok((pb::EmptyResponse {}, changed.put(view)?))
}

fn render(key: &Found, view: &State) -> pb::KeyResponse {
    let text = |text: &str| Some(text.to_owned());
    let metadata = pb::KeyMetadata {
        aws_account_id: text(&view.scope().account),
        key_id: text(id(key)),
        arn: Some(arn("kms", &key.name, view)),
        creation_date: Some(key.value.created_at.to_message()),
        enabled: Some(true),
        description: Some(key.get("Description").unwrap_or_default()),
        key_usage: text("ENCRYPT_DECRYPT"),
        key_state: text("Enabled"),
        origin: text("AWS_KMS"),
        kind: text("CUSTOMER"),
        former_key_spec: text("SYMMETRIC_DEFAULT"),
        key_spec: text("SYMMETRIC_DEFAULT"),
        multi_region: Some(key.get("MultiRegion").is_some()),
    };
    pb::KeyResponse { key_metadata: Some(metadata) }
}
