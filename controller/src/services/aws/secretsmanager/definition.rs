//! The service definition of Secrets Manager.

use berth_proto::secretsmanager::v1 as pb;

use crate::api::scope::request_scope;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.secretsmanager.v1",
    aws: Some(AwsService {
        signing_name: "secretsmanager",
        target_prefix: "secretsmanager",
        query_version: "",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![pb::secrets_server::SecretsServer],
    permissions: super::permissions::declare,
    reconcilers: &[],
    jobs: &[],
};

request_scope! {
    region:
    CreateSecretRequest,
    GetSecretValueRequest,
    BatchGetSecretValueRequest,
    PutSecretValueRequest,
    UpdateSecretRequest,
    DescribeSecretRequest,
    ListSecretsRequest,
    ListSecretVersionIdsRequest,
    UpdateSecretVersionStageRequest,
    GetRandomPasswordRequest,
    DeleteSecretRequest,
    RestoreSecretRequest,
    TagResourceRequest,
    UntagResourceRequest,
    GetResourcePolicyRequest,
    PutResourcePolicyRequest,
    DeleteResourcePolicyRequest,
    ValidateResourcePolicyRequest,
}
