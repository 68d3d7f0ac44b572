//! The IAM permissions that each Secrets Manager operation requires.

use berth_proto::secretsmanager::v1 as pb;
use berth_validation::secretsmanager as validate;

use crate::api::authorization::{Needs, Operations, Resource, declare, resources};

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("secretsmanager");
    operations.any_resource(&["ListSecrets", "GetRandomPassword"]);
    declare!(operations, CreateSecretRequest, |request, needs| {
        needs.add_key("secretsmanager:Description", request.description.as_ref());
        needs.add_key("secretsmanager:KmsKeyId", request.kms_key_id.as_ref());
        needs.add_key("secretsmanager:Type", request.r#type.as_ref());
        needs.key("secretsmanager:Name", request.name());
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        needs.on(resources::new_secret(request.name(), needs.view));
    });
    declare!(operations, GetSecretValueRequest, |request, needs| {
        needs.optional_key("secretsmanager:VersionId", request.version_id.as_ref());
        needs.optional_key("secretsmanager:VersionStage", request.version_stage.as_ref());
        secret(request.secret_id(), needs);
    });
    declare!(operations, BatchGetSecretValueRequest, |request, needs| {
        if !request.filters.is_empty() {
            needs.also("secretsmanager:ListSecrets", Resource::any());
        }
        for id in validate::batch(request, needs.view).map(|page| page.items).unwrap_or_default() {
            needs.also("secretsmanager:GetSecretValue", resources::secret(&id, needs.view));
        }
    });
    declare!(operations, DeleteSecretRequest, |request, needs| {
        let is_forced = request.force_delete_without_recovery();
        let days = request.recovery_window_in_days.unwrap_or(validate::DEFAULT_RECOVERY_DAYS);
        needs.add_key("secretsmanager:RecoveryWindowInDays", [if is_forced { 0 } else { days }]);
        needs
            .optional_key("secretsmanager:ForceDeleteWithoutRecovery", request.force_delete_without_recovery);
        secret(request.secret_id(), needs);
    });
    declare!(operations, UpdateSecretRequest, |request, needs| {
        needs.add_key("secretsmanager:Description", request.description.as_ref());
        needs.add_key("secretsmanager:KmsKeyId", request.kms_key_id.as_ref());
        needs.add_key("secretsmanager:Type", request.r#type.as_ref());
        secret(request.secret_id(), needs);
    });
    declare!(operations, UpdateSecretVersionStageRequest, |request, needs| {
        needs.add_key("secretsmanager:VersionStage", request.version_stage.as_ref());
        secret(request.secret_id(), needs);
    });
    declare!(
        operations,
        PutSecretValueRequest
            | DescribeSecretRequest
            | ListSecretVersionIdsRequest
            | RestoreSecretRequest
            | GetResourcePolicyRequest
            | DeleteResourcePolicyRequest,
        |request, needs| secret(request.secret_id(), needs)
    );
    declare!(operations, PutResourcePolicyRequest, |request, needs| {
        needs.optional_key("secretsmanager:BlockPublicPolicy", request.block_public_policy);
        secret(request.secret_id(), needs);
    });
    declare!(operations, ValidateResourcePolicyRequest, |request, needs| {
        if let Some(reference) = &request.secret_id {
            secret(reference, needs);
        }
    });
    declare!(operations, TagResourceRequest, |request, needs| {
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        secret(request.secret_id(), needs);
    });
    declare!(operations, UntagResourceRequest, |request, needs| {
        needs.tag_keys(&request.tag_keys);
        secret(request.secret_id(), needs);
    });
}

fn secret(reference: &str, needs: &mut Needs<'_>) {
    let resource = resources::secret(reference, needs.view);
    needs.key("secretsmanager:SecretId", &resource.arn);
    needs.on(resource);
}
