//! The service definition of Classic Load Balancers. Only the API version distinguishes their requests from those of
//! `elbv2`.

use berth_proto::classic::v1 as pb;

use crate::api::scope::request_scope;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.classic.v1",
    aws: Some(AwsService {
        signing_name: "elasticloadbalancing",
        target_prefix: "",
        query_version: "2012-06-01",
        is_strict: true,
        is_global: false,
    }),
    is_throttled: false,
    routes: routes![pb::classic_load_balancers_server::ClassicLoadBalancersServer],
    permissions: super::permissions::declare,
    reconcilers: &[],
    jobs: &[],
};

request_scope! {
    region:
    CreateLoadBalancerRequest,
    DescribeLoadBalancersRequest,
    DeleteLoadBalancerRequest,
    CreateLoadBalancerListenersRequest,
    DeleteLoadBalancerListenersRequest,
    SetLoadBalancerListenerSslCertificateRequest,
    ConfigureHealthCheckRequest,
    DescribeLoadBalancerAttributesRequest,
    ModifyLoadBalancerAttributesRequest,
    ApplySecurityGroupsToLoadBalancerRequest,
    AttachLoadBalancerToSubnetsRequest,
    DetachLoadBalancerFromSubnetsRequest,
    EnableAvailabilityZonesForLoadBalancerRequest,
    DisableAvailabilityZonesForLoadBalancerRequest,
    RegisterInstancesWithLoadBalancerRequest,
    DeregisterInstancesFromLoadBalancerRequest,
    DescribeInstanceHealthRequest,
    CreateLbCookieStickinessPolicyRequest,
    CreateAppCookieStickinessPolicyRequest,
    DescribeLoadBalancerPoliciesRequest,
    SetLoadBalancerPoliciesOfListenerRequest,
    DeleteLoadBalancerPolicyRequest,
    AddTagsRequest,
    RemoveTagsRequest,
    DescribeTagsRequest,
}
