//! What each operation of EC2 needs of its caller.

use berth_model::ec2::validate::permission::{known, tagged};
use berth_proto::ec2::v1 as pb;

use crate::api::authorization::resources::security_group;
use crate::api::authorization::{Needs, Operations, declare};

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("ec2");
    operations.any_resource(&[
        "DescribeAvailabilityZones",
        "DescribeVpcs",
        "DescribeSubnets",
        "DescribeSecurityGroups",
        "DescribeSecurityGroupRules",
        "DescribeNetworkInterfaces",
        "DescribeRouteTables",
        "DescribeInstances",
        "DescribeTags",
    ]);
    declare!(operations, CreateSecurityGroupRequest, |request, needs| {
        let tags = request.tag_specifications.iter().flat_map(|specification| &specification.tags);
        needs.request_tags(tags.map(|tag| (tag.key(), tag.value())));
        needs.on(security_group(None, needs.view));
    });
    declare!(operations, DeleteSecurityGroupRequest, |request, needs| {
        group(request.group_id.as_deref(), request.group_name.as_deref(), needs);
    });
    for name in [
        "AuthorizeSecurityGroupIngress",
        "AuthorizeSecurityGroupEgress",
        "RevokeSecurityGroupIngress",
        "RevokeSecurityGroupEgress",
    ] {
        operations.add::<pb::ChangeRulesRequest>(name, |request, needs| {
            group(request.group_id.as_deref(), request.group_name.as_deref(), needs);
        });
    }
    declare!(operations, CreateTagsRequest | DeleteTagsRequest, |request, needs| {
        let view = needs.view;
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        needs.on_each(&request.resources, |id| security_group(tagged(id, view).ok(), view));
    });
}

fn group(id: Option<&str>, name: Option<&str>, needs: &mut Needs<'_>) {
    needs.on(security_group(known(id, name, needs.view).ok(), needs.view));
}
