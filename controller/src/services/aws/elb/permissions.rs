//! The IAM permissions that each operation on Classic Load Balancers requires.

use berth_proto::classic::v1 as pb;
use berth_state::state::State;
use berth_types::elbv2::classic;

use crate::api::authorization::{Operations, Resource, declare};

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("elasticloadbalancing");
    operations.any_resource(&[
        "DescribeLoadBalancers",
        "DescribeLoadBalancerAttributes",
        "DescribeInstanceHealth",
        "DescribeLoadBalancerPolicies",
        "DescribeTags",
    ]);
    declare!(operations, CreateLoadBalancerRequest, |request, needs| {
        let protocols = request.listeners.iter().map(|it| it.protocol().to_ascii_uppercase());
        needs.add_key("elasticloadbalancing:ListenerProtocol", protocols);
        needs.add_key("elasticloadbalancing:Subnet", &request.subnets);
        needs
            .add_key("elasticloadbalancing:Scheme", request.scheme().is_empty().then_some("internet-facing"));
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        needs.optional_key("elasticloadbalancing:Scheme", request.scheme.as_ref());
        needs.keys("elasticloadbalancing:SecurityGroup", &request.security_groups);
        needs.on(balancer(request.load_balancer_name(), needs.view));
    });
    declare!(operations, CreateLoadBalancerListenersRequest, |request, needs| {
        let protocols = request.listeners.iter().map(|it| it.protocol().to_ascii_uppercase());
        needs.add_key("elasticloadbalancing:ListenerProtocol", protocols);
        needs.on(balancer(request.load_balancer_name(), needs.view));
    });
    declare!(operations, ApplySecurityGroupsToLoadBalancerRequest, |request, needs| {
        needs.add_key("elasticloadbalancing:SecurityGroup", &request.security_groups);
        needs.on(balancer(request.load_balancer_name(), needs.view));
    });
    declare!(operations, AttachLoadBalancerToSubnetsRequest, |request, needs| {
        needs.add_key("elasticloadbalancing:Subnet", &request.subnets);
        needs.on(balancer(request.load_balancer_name(), needs.view));
    });
    declare!(
        operations,
        DeleteLoadBalancerRequest
            | DeleteLoadBalancerListenersRequest
            | ConfigureHealthCheckRequest
            | ModifyLoadBalancerAttributesRequest
            | DetachLoadBalancerFromSubnetsRequest
            | EnableAvailabilityZonesForLoadBalancerRequest
            | DisableAvailabilityZonesForLoadBalancerRequest
            | RegisterInstancesWithLoadBalancerRequest
            | DeregisterInstancesFromLoadBalancerRequest
            | CreateAppCookieStickinessPolicyRequest
            | SetLoadBalancerPoliciesOfListenerRequest
            | DeleteLoadBalancerPolicyRequest,
        |request, needs| needs.on(balancer(request.load_balancer_name(), needs.view))
    );
    // These two operations are declared by name, because their Rust type names differ in case from AWS's.
    operations.add::<pb::CreateLbCookieStickinessPolicyRequest>(
        "CreateLBCookieStickinessPolicy",
        |request, needs| {
            needs.on(balancer(request.load_balancer_name(), needs.view));
        },
    );
    operations.add::<pb::SetLoadBalancerListenerSslCertificateRequest>(
        "SetLoadBalancerListenerSSLCertificate",
        |request, needs| {
            needs.on(balancer(request.load_balancer_name(), needs.view));
        },
    );
    declare!(operations, AddTagsRequest, |request, needs| {
        let view = needs.view;
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        needs.on_each(&request.load_balancer_names, |name| balancer(name, view));
    });
    declare!(operations, RemoveTagsRequest, |request, needs| {
        let view = needs.view;
        let keys: Vec<String> = request.tags.iter().map(|tag| tag.key().to_owned()).collect();
        needs.tag_keys(&keys);
        needs.on_each(&request.load_balancer_names, |name| balancer(name, view));
    });
}

fn balancer(name: &str, view: &State) -> Resource {
    let tags = view.elb().classic(name).into_iter().flat_map(|balancer| &balancer.settings.tags);
    Resource::new(classic::arn(name, view.scope())).tags(tags)
}
