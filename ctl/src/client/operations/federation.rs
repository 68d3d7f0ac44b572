//! The operations of outbound identity federation.

use berth_proto::admin::v1 as admin;
use berth_proto::admin::v1::federation_client::FederationClient;

use super::{MAX_RESPONSE_BYTES, Operation, ResponseFuture, RetrySafety, SignedChannel, never, safe};
use crate::json::HasDescriptor;

operations! { admin, FederationClient:
    DescribeFederationRequest => FederationSettings by describe_federation, safe;
    UpdateFederationRequest => FederationSettings by update_federation, safe;
    RotateFederationKeysRequest => FederationSettings by rotate_federation_keys, never;
    CheckFederationRequest => CheckFederationResponse by check_federation, safe;
    GetFederationTrustPolicyRequest => GetFederationTrustPolicyResponse by get_federation_trust_policy, safe;
}

described! { "berth.admin.v1", admin:
    DescribeFederationRequest, UpdateFederationRequest, RotateFederationKeysRequest, FederationSettings,
    CheckFederationRequest, CheckFederationResponse, GetFederationTrustPolicyRequest, GetFederationTrustPolicyResponse,
}
