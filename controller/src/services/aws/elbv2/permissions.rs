//! The IAM permissions that each Elastic Load Balancing operation requires.

use berth_proto::elb::v2 as pb;
use berth_state::state::State;
use berth_types::elbv2::limits::REVOCATION_LISTS;
use berth_types::elbv2::tls_policy;
use berth_validation::elbv2::tag;

use crate::api::authorization::{Needs, Operations, Resource, declare, resources};

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("elasticloadbalancing");
    operations.any_resource(&[
        "DescribeAccountLimits",
        "DescribeCapacityReservation",
        "DescribeListenerAttributes",
        "DescribeListenerCertificates",
        "DescribeListeners",
        "DescribeLoadBalancerAttributes",
        "DescribeLoadBalancers",
        "DescribeRules",
        "DescribeSSLPolicies",
        "DescribeTags",
        "DescribeTargetGroupAttributes",
        "DescribeTargetGroups",
        "DescribeTargetHealth",
        "DescribeTrustStoreAssociations",
        "DescribeTrustStoreRevocations",
        "DescribeTrustStores",
    ]);
    creations(operations);
    trust_stores(operations);
    declare!(operations, SetSubnetsRequest, |request, needs| {
        subnet_key(&request.subnets, &request.subnet_mappings, needs);
        needs.on(resource(request.load_balancer_arn(), needs.view));
    });
    declare!(operations, SetSecurityGroupsRequest, |request, needs| {
        needs.add_key("elasticloadbalancing:SecurityGroup", &request.security_groups);
        needs.on(resource(request.load_balancer_arn(), needs.view));
    });
    declare!(
        operations,
        DeleteLoadBalancerRequest
            | ModifyLoadBalancerAttributesRequest
            | SetIpAddressTypeRequest
            | ModifyCapacityReservationRequest,
        |request, needs| needs.on(resource(request.load_balancer_arn(), needs.view))
    );
    declare!(operations, ModifyListenerRequest, |request, needs| {
        let view = needs.view;
        let current = view.elb().listener(request.listener_arn(), view.scope()).map(|(_, it)| &it.spec);
        let protocol =
            request.protocol.as_deref().filter(|it| !it.is_empty()).or_else(|| Some(current?.protocol()));
        let policy = request.ssl_policy.as_deref().or_else(|| Some(current?.ssl_policy()));
        needs.add_key("elasticloadbalancing:ListenerProtocol", protocol);
        security_policy_key(protocol.unwrap_or_default(), policy.unwrap_or_default(), needs);
        needs.on(resource(request.listener_arn(), view));
    });
    declare!(
        operations,
        DeleteListenerRequest
            | ModifyListenerAttributesRequest
            | AddListenerCertificatesRequest
            | RemoveListenerCertificatesRequest,
        |request, needs| needs.on(resource(request.listener_arn(), needs.view))
    );
    declare!(
        operations,
        ModifyTargetGroupRequest
            | DeleteTargetGroupRequest
            | ModifyTargetGroupAttributesRequest
            | RegisterTargetsRequest
            | DeregisterTargetsRequest,
        |request, needs| needs.on(resource(request.target_group_arn(), needs.view))
    );
    declare!(operations, ModifyRuleRequest | DeleteRuleRequest, |request, needs| {
        needs.on(resource(request.rule_arn(), needs.view));
    });
    declare!(operations, SetRulePrioritiesRequest, |request, needs| {
        let view = needs.view;
        needs.on_each(&request.rule_priorities, |pair| resource(pair.rule_arn(), view));
    });
    declare!(operations, AddTagsRequest, |request, needs| {
        let view = needs.view;
        request_tags(&request.tags, needs);
        needs.on_each(&request.resource_arns, |arn| resource(arn, view));
    });
    declare!(operations, RemoveTagsRequest, |request, needs| {
        let view = needs.view;
        needs.tag_keys(&request.tag_keys);
        needs.on_each(&request.resource_arns, |arn| resource(arn, view));
    });
}

fn subnet_key(subnets: &[String], mappings: &[pb::SubnetMapping], needs: &mut Needs<'_>) {
    let mapped = mappings.iter().filter_map(|mapping| mapping.subnet_id.as_ref());
    needs.add_key("elasticloadbalancing:Subnet", subnets.iter().chain(mapped));
}

fn security_policy_key(protocol: &str, policy: &str, needs: &mut Needs<'_>) {
    let default = ["HTTPS", "TLS"].contains(&protocol).then_some(tls_policy::DEFAULT);
    needs
        .add_key("elasticloadbalancing:SecurityPolicy", Some(policy).filter(|it| !it.is_empty()).or(default));
}

fn creations(operations: &mut Operations) {
    declare!(operations, CreateLoadBalancerRequest, |request, needs| {
        subnet_key(&request.subnets, &request.subnet_mappings, needs);
        needs
            .add_key("elasticloadbalancing:Scheme", request.scheme().is_empty().then_some("internet-facing"));
        let family = if request.r#type() == "network" { "net" } else { "app" };
        request_tags(&request.tags, needs);
        needs.optional_key("elasticloadbalancing:Scheme", request.scheme.as_ref());
        needs.keys("elasticloadbalancing:SecurityGroup", &request.security_groups);
        needs.on(Resource::new(
            needs.view.scope().elb(format_args!("loadbalancer/{family}/{}/*", request.name())),
        ));
    });
    declare!(operations, CreateTargetGroupRequest, |request, needs| {
        request_tags(&request.tags, needs);
        needs.on(Resource::new(needs.view.scope().elb(format_args!("targetgroup/{}/*", request.name()))));
    });
    declare!(operations, CreateListenerRequest, |request, needs| {
        security_policy_key(request.protocol(), request.ssl_policy(), needs);
        request_tags(&request.tags, needs);
        needs.optional_key("elasticloadbalancing:ListenerProtocol", request.protocol.as_ref());
        needs.on(resource(request.load_balancer_arn(), needs.view));
    });
    declare!(operations, CreateRuleRequest, |request, needs| {
        request_tags(&request.tags, needs);
        needs.on(resource(request.listener_arn(), needs.view));
    });
}

fn trust_stores(operations: &mut Operations) {
    declare!(operations, CreateTrustStoreRequest, |request, needs| {
        request_tags(&request.tags, needs);
        needs.on(Resource::new(needs.view.scope().elb(format_args!("truststore/{}/*", request.name()))));
        read_object(
            request.ca_certificates_bundle_s3_bucket(),
            request.ca_certificates_bundle_s3_key(),
            needs,
        );
    });
    declare!(operations, ModifyTrustStoreRequest, |request, needs| {
        needs.on(resource(request.trust_store_arn(), needs.view));
        read_object(
            request.ca_certificates_bundle_s3_bucket(),
            request.ca_certificates_bundle_s3_key(),
            needs,
        );
    });
    declare!(operations, AddTrustStoreRevocationsRequest, |request, needs| {
        needs.on(resource(request.trust_store_arn(), needs.view));
        // The handler rejects a request with more lists before it reads any.
        for content in request.revocation_contents.iter().take(REVOCATION_LISTS) {
            read_object(content.s3_bucket(), content.s3_key(), needs);
        }
    });
    declare!(
        operations,
        DeleteTrustStoreRequest
            | DeleteSharedTrustStoreAssociationRequest
            | RemoveTrustStoreRevocationsRequest
            | GetTrustStoreCaCertificatesBundleRequest
            | GetTrustStoreRevocationContentRequest,
        |request, needs| needs.on(resource(request.trust_store_arn(), needs.view))
    );
}

fn read_object(bucket: &str, key: &str, needs: &mut Needs<'_>) {
    needs.also(
        "s3:GetObject",
        resources::object(bucket, key, needs.deployment).via("elasticloadbalancing.amazonaws.com"),
    );
}

/// Returns the IAM resource for `arn`, with its tags. The ARN is used as given, because handlers accept only exact
/// ARNs.
fn resource(arn: &str, view: &State) -> Resource {
    let found = tag::describe(&[arn.to_owned()], view).unwrap_or_default();
    Resource::new(arn).tags(found.iter().flat_map(|one| &one.tags).map(|tag| (tag.key(), tag.value())))
}

fn request_tags(tags: &[pb::Tag], needs: &mut Needs<'_>) {
    needs.request_tags(tags.iter().map(|tag| (tag.key(), tag.value())));
}
