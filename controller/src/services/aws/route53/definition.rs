//! The service definition of Route 53.

use berth_proto::route53::v1 as pb;

use crate::api::scope::request_scope;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.route53.v1",
    aws: Some(AwsService {
        signing_name: "route53",
        target_prefix: "",
        query_version: "",
        is_strict: false,
        is_global: true,
    }),
    is_throttled: true,
    routes: routes![pb::hosted_zones_server::HostedZonesServer],
    permissions: super::permissions::declare,
    reconcilers: &[],
    jobs: &[],
};

request_scope! {
    global:
    CreateHostedZoneRequest,
    GetHostedZoneRequest,
    DeleteHostedZoneRequest,
    ListHostedZonesRequest,
    ListHostedZonesByNameRequest,
    ListHostedZonesByVpcRequest,
    UpdateHostedZoneCommentRequest,
    AssociateVpcWithHostedZoneRequest,
    DisassociateVpcFromHostedZoneRequest,
    GetDnssecRequest,
    ChangeResourceRecordSetsRequest,
    ListResourceRecordSetsRequest,
    GetChangeRequest,
    ChangeTagsForResourceRequest,
    ListTagsForResourceRequest,
    ListTagsForResourcesRequest,
}
