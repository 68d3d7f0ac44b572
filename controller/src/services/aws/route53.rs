//! Route 53: the handlers of hosted zones and record sets.

use berth_proto::route53::v1 as pb;
use berth_proto::route53::v1::hosted_zones_server::HostedZones;
use berth_state::state::Installation;
use berth_types::core::error::ApiError;
use berth_types::route53::Edit;
use berth_validation::Accepted;
use berth_validation::route53::{self as validate, read};
use tonic::Request;

use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult, ScopedRequest};

pub(crate) mod definition;
mod permissions;

// === impl Handlers ===

impl Handlers {
    /// Applies a change to a hosted zone, for operations that respond with a `ChangeInfo`.
    async fn change_zone<Q: ScopedRequest<Scope = Installation>, A: Send + 'static>(
        &self,
        (comment, request): (Option<String>, Request<Q>),
        validate: fn(&Q, &Installation) -> Accepted<String>,
        respond: fn(Option<pb::ChangeInfo>) -> A,
    ) -> RpcResult<A> {
        let info = read::change(self.shared().now(), comment);
        self.change(request, |request, view, _| validate(request, view), |_, _| Ok(respond(Some(info)))).await
    }
}

impl HostedZones for Handlers {
    async fn create_hosted_zone(
        &self,
        request: Request<pb::CreateHostedZoneRequest>,
    ) -> RpcResult<pb::CreateHostedZoneResponse> {
        let now = self.shared().now();
        let response = self.change(request, validate::create, |id, view| {
            let zone = read::get(&id, view).map_err(|_| Error::DeletedConcurrently("the hosted zone"))?;
            Ok(pb::CreateHostedZoneResponse {
                hosted_zone: zone.hosted_zone,
                change_info: Some(read::change(now, None)),
                delegation_set: zone.delegation_set,
                vpc: zone.vpcs.into_iter().next(),
                location: Some(format!("/2013-04-01/hostedzone/{id}")),
            })
        });
        response.await
    }

    fn get_hosted_zone(
        &self,
        request: Request<pb::GetHostedZoneRequest>,
    ) -> Reply<'_, pb::GetHostedZoneResponse> {
        self.read(request, |request, view| read::get(request.id(), view))
    }

    async fn delete_hosted_zone(
        &self,
        request: Request<pb::DeleteHostedZoneRequest>,
    ) -> RpcResult<pb::DeleteHostedZoneResponse> {
        let delete = |request: &pb::DeleteHostedZoneRequest, view: &Installation| {
            validate::edit(request.id(), Edit::Delete, view)
        };
        self.change_zone((None, request), delete, |change_info| pb::DeleteHostedZoneResponse { change_info })
            .await
    }

    fn list_hosted_zones(
        &self,
        request: Request<pb::ListHostedZonesRequest>,
    ) -> Reply<'_, pb::ListHostedZonesResponse> {
        self.read(request, |request, view| read::list(request, view))
    }

    fn list_hosted_zones_by_name(
        &self,
        request: Request<pb::ListHostedZonesByNameRequest>,
    ) -> Reply<'_, pb::ListHostedZonesByNameResponse> {
        self.read(request, |request, view| read::list_by_name(request, view))
    }

    fn list_hosted_zones_by_vpc(
        &self,
        request: Request<pb::ListHostedZonesByVpcRequest>,
    ) -> Reply<'_, pb::ListHostedZonesByVpcResponse> {
        self.read(request, |request, view| read::list_by_vpc(request, view))
    }

    fn update_hosted_zone_comment(
        &self,
        request: Request<pb::UpdateHostedZoneCommentRequest>,
    ) -> Reply<'_, pb::UpdateHostedZoneCommentResponse> {
        let update = |request: &pb::UpdateHostedZoneCommentRequest, view: &_, _: &mut _| {
            validate::edit(request.id(), Edit::Comment(request.comment.clone()), view)
        };
        self.change(request, update, |id, view| {
            let zone = read::get(&id, view).map_err(|_| Error::DeletedConcurrently("the hosted zone"))?;
            Ok(pb::UpdateHostedZoneCommentResponse { hosted_zone: zone.hosted_zone })
        })
    }

    async fn associate_vpc_with_hosted_zone(
        &self,
        request: Request<pb::AssociateVpcWithHostedZoneRequest>,
    ) -> RpcResult<pb::AssociateVpcWithHostedZoneResponse> {
        let respond = |change_info| pb::AssociateVpcWithHostedZoneResponse { change_info };
        self.change_zone((request.get_ref().comment.clone(), request), validate::associate, respond).await
    }

    async fn disassociate_vpc_from_hosted_zone(
        &self,
        request: Request<pb::DisassociateVpcFromHostedZoneRequest>,
    ) -> RpcResult<pb::DisassociateVpcFromHostedZoneResponse> {
        let respond = |change_info| pb::DisassociateVpcFromHostedZoneResponse { change_info };
        self.change_zone((request.get_ref().comment.clone(), request), validate::disassociate, respond).await
    }

    fn get_dnssec(&self, request: Request<pb::GetDnssecRequest>) -> Reply<'_, pb::GetDnssecResponse> {
        self.read(request, |request, view| {
            view.route53().zone(request.hosted_zone_id())?;
            let status = pb::DnssecStatus { serve_signature: Some("NOT_SIGNING".to_owned()) };
            Ok(pb::GetDnssecResponse { status: Some(status), key_signing_keys: Vec::new() })
        })
    }

    async fn change_resource_record_sets(
        &self,
        request: Request<pb::ChangeResourceRecordSetsRequest>,
    ) -> RpcResult<pb::ChangeResourceRecordSetsResponse> {
        let comment = request.get_ref().change_batch.as_ref().and_then(|batch| batch.comment.clone());
        let respond = |change_info| pb::ChangeResourceRecordSetsResponse { change_info };
        self.change_zone((comment, request), validate::change_records, respond).await
    }

    fn list_resource_record_sets(
        &self,
        request: Request<pb::ListResourceRecordSetsRequest>,
    ) -> Reply<'_, pb::ListResourceRecordSetsResponse> {
        self.read(request, |request, view| read::list_records(request, view))
    }

    async fn get_change(&self, request: Request<pb::GetChangeRequest>) -> RpcResult<pb::GetChangeResponse> {
        let now = self.shared().now();
        let response = self.read(request, |request, _| {
            Ok(pb::GetChangeResponse { change_info: Some(read::get_change(request.id(), now)?) })
        });
        response.await
    }

    async fn change_tags_for_resource(
        &self,
        request: Request<pb::ChangeTagsForResourceRequest>,
    ) -> RpcResult<pb::ChangeTagsForResourceResponse> {
        self.change_zone((None, request), validate::change_tags, |_| pb::ChangeTagsForResourceResponse {})
            .await
    }

    fn list_tags_for_resource(
        &self,
        request: Request<pb::ListTagsForResourceRequest>,
    ) -> Reply<'_, pb::ListTagsForResourceResponse> {
        self.read(request, |request, view| {
            let tags = read::tags(request.resource_type(), request.resource_id(), view)?;
            Ok(pb::ListTagsForResourceResponse { resource_tag_set: Some(tags) })
        })
    }

    fn list_tags_for_resources(
        &self,
        request: Request<pb::ListTagsForResourcesRequest>,
    ) -> Reply<'_, pb::ListTagsForResourcesResponse> {
        self.read(request, |request, view| {
            let all = request.resource_ids.iter().map(|id| read::tags(request.resource_type(), id, view));
            Ok(pb::ListTagsForResourcesResponse { resource_tag_sets: all.collect::<Result<_, ApiError>>()? })
        })
    }
}
