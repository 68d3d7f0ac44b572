//! IAM's handlers for outbound identity federation.

use berth_proto::iam::v1 as pb;
use berth_proto::iam::v1::outbound_federation_server::OutboundFederation;
use berth_types::core::error::FederationError;
use berth_validation::iam::federation as validate;
use tonic::Request;

use super::macros::{changes, reads};
use crate::api::handlers::{Handlers, RpcResult};
use crate::services::aws::sts::issuer;

impl OutboundFederation for Handlers {
    async fn enable_outbound_web_identity_federation(
        &self,
        request: Request<pb::EnableOutboundWebIdentityFederationRequest>,
    ) -> RpcResult<pb::EnableOutboundWebIdentityFederationResponse> {
        let initial = issuer::stored_or_new(self.shared()).await?;
        let enable = |_: &_, view: &_, _: &mut _| validate::enable(&initial, view);
        let response = self.change(request, enable, |issuer, _| {
            Ok(pb::EnableOutboundWebIdentityFederationResponse { issuer_identifier: Some(issuer) })
        });
        response.await
    }

    changes! {
        disable_outbound_web_identity_federation(DisableOutboundWebIdentityFederationRequest)
            -> DisableOutboundWebIdentityFederationResponse = |_request, view| validate::disable(view);
    }

    reads! {
        get_outbound_web_identity_federation_info(GetOutboundWebIdentityFederationInfoRequest)
            -> GetOutboundWebIdentityFederationInfoResponse =
            |_request, view| pb::GetOutboundWebIdentityFederationInfoResponse {
                issuer_identifier: Some(validate::enabled(view, FederationError::FeatureDisabled)?.issuer.clone()),
                jwt_vending_enabled: Some(true),
            };
    }
}
