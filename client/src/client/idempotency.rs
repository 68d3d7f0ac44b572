//! Decides whether a request may be sent again when its outcome is unknown.

use std::any::Any;

use berth_proto::admin::v1::{ConfigureServiceRequest, ExposeServiceRequest};
use berth_proto::ecs::v1::{UpdateExpressGatewayServiceRequest, UpdateServiceRequest};
use berth_proto::scheduler::v1::RebalanceRequest;

use super::RetrySafety;

/// `is_idempotent` is what the schema says about the operation. For some operations, a field overrides that.
pub(super) fn retry_safety(request: &dyn Any, is_idempotent: bool) -> RetrySafety {
    let is_dry = request.downcast_ref().is_some_and(|request: &RebalanceRequest| request.dry_run);
    if (is_idempotent && !differs_when_repeated(request)) || is_dry {
        RetrySafety::Safe
    } else {
        RetrySafety::Unsafe
    }
}

/// A forced deployment would start twice, and a creation without a token would be rejected because of its own service.
fn differs_when_repeated(request: &dyn Any) -> bool {
    if let Some(ConfigureServiceRequest { create_express, update_express, .. }) = request.downcast_ref() {
        return create_express.is_some()
            || update_express.as_ref().is_some_and(|update| update.force_new_deployment());
    }
    if let Some(ExposeServiceRequest { create: Some(create), .. }) = request.downcast_ref() {
        return create.client_token().is_empty();
    }
    request.downcast_ref().is_some_and(UpdateServiceRequest::force_new_deployment)
        || request.downcast_ref().is_some_and(UpdateExpressGatewayServiceRequest::force_new_deployment)
}

#[cfg(test)]
mod tests {
    use berth_proto::ecs::v1::CreateServiceRequest;

    use super::*;

    #[test]
    fn a_compound_call_is_repeated_only_if_its_inner_request_may_be() {
        let update = |is_forced| ConfigureServiceRequest {
            update_express: Some(UpdateExpressGatewayServiceRequest {
                force_new_deployment: Some(is_forced),
                ..Default::default()
            }),
            ..Default::default()
        };
        let expose = |client_token| ExposeServiceRequest {
            create: Some(CreateServiceRequest { client_token, ..Default::default() }),
            ..Default::default()
        };
        let create =
            ConfigureServiceRequest { create_express: Some(Default::default()), ..Default::default() };
        let requests: [&dyn Any; 5] =
            [&update(false), &update(true), &expose(Some("1".to_owned())), &expose(None), &create];
        assert_eq!(
            requests.map(|request| retry_safety(request, true) == RetrySafety::Safe),
            [true, false, true, false, false]
        );
    }
}
