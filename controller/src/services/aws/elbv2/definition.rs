//! The service definition of Elastic Load Balancing.

use berth_proto::elb::v2 as pb;

use super::reconcile;
use crate::api::scope::request_scope;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.elb.v2",
    aws: Some(AwsService {
        signing_name: "elasticloadbalancing",
        target_prefix: "",
        query_version: "2015-12-01",
        is_strict: true,
        is_global: false,
    }),
    is_throttled: false,
    routes: routes![
        pb::listeners_server::ListenersServer,
        pb::load_balancers_server::LoadBalancersServer,
        pb::rules_server::RulesServer,
        pb::tags_server::TagsServer,
        pb::target_groups_server::TargetGroupsServer,
        pb::trust_stores_server::TrustStoresServer
    ],
    permissions: super::permissions::declare,
    reconcilers: &[reconcile::start_traffic, reconcile::start_addresses],
    jobs: &[crate::background::start::<super::login::KeyCreator>],
};

request_scope! {
    region:
    CreateLoadBalancerRequest,
    DescribeLoadBalancersRequest,
    DeleteLoadBalancerRequest,
    CreateListenerRequest,
    DescribeListenersRequest,
    ModifyListenerRequest,
    DeleteListenerRequest,
    CreateTargetGroupRequest,
    DescribeTargetGroupsRequest,
    DeleteTargetGroupRequest,
    DescribeTargetHealthRequest,
    DescribeLoadBalancerAttributesRequest,
    ModifyLoadBalancerAttributesRequest,
    SetSubnetsRequest,
    SetSecurityGroupsRequest,
    SetIpAddressTypeRequest,
    DescribeAccountLimitsRequest,
    DescribeCapacityReservationRequest,
    ModifyCapacityReservationRequest,
    DescribeListenerAttributesRequest,
    ModifyListenerAttributesRequest,
    ModifyTargetGroupRequest,
    DescribeTargetGroupAttributesRequest,
    ModifyTargetGroupAttributesRequest,
    RegisterTargetsRequest,
    DeregisterTargetsRequest,
    CreateRuleRequest,
    DescribeRulesRequest,
    ModifyRuleRequest,
    DeleteRuleRequest,
    SetRulePrioritiesRequest,
    DescribeTagsRequest,
    AddListenerCertificatesRequest,
    RemoveListenerCertificatesRequest,
    DescribeListenerCertificatesRequest,
    DescribeSslPoliciesRequest,
    CreateTrustStoreRequest,
    DescribeTrustStoresRequest,
    ModifyTrustStoreRequest,
    DeleteTrustStoreRequest,
    GetTrustStoreCaCertificatesBundleRequest,
    DescribeTrustStoreAssociationsRequest,
    DeleteSharedTrustStoreAssociationRequest,
    AddTrustStoreRevocationsRequest,
    DescribeTrustStoreRevocationsRequest,
    RemoveTrustStoreRevocationsRequest,
    GetTrustStoreRevocationContentRequest,
}
