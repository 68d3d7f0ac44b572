//! The service definition of the placeholders for KMS keys.

use berth_proto::kms::v1 as pb;

use crate::api::scope::request_scope;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.kms.v1",
    aws: Some(AwsService {
        signing_name: "kms",
        target_prefix: "TrentService",
        query_version: "",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![pb::keys_server::KeysServer],
    permissions: |operations| {
        operations.prefix("kms");
        operations.any_resource(&[
            "CreateKey",
            "DescribeKey",
            "UpdateKeyDescription",
            "ScheduleKeyDeletion",
            "GetKeyPolicy",
            "PutKeyPolicy",
            "GetKeyRotationStatus",
            "EnableKeyRotation",
            "DisableKeyRotation",
            "ListResourceTags",
            "TagResource",
            "UntagResource",
            "CreateAlias",
            "UpdateAlias",
            "DeleteAlias",
            "ListAliases",
            "ListKeys",
        ]);
    },
    reconcilers: &[],
    jobs: &[],
};

request_scope! {
    region:
    CreateKeyRequest,
    DescribeKeyRequest,
    UpdateKeyDescriptionRequest,
    ScheduleKeyDeletionRequest,
    GetKeyPolicyRequest,
    PutKeyPolicyRequest,
    GetKeyRotationStatusRequest,
    EnableKeyRotationRequest,
    DisableKeyRotationRequest,
    ListResourceTagsRequest,
    TagResourceRequest,
    UntagResourceRequest,
    CreateAliasRequest,
    UpdateAliasRequest,
    DeleteAliasRequest,
    ListAliasesRequest,
    ListKeysRequest,
}
