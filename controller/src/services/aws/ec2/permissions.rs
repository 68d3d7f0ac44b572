//! The IAM permissions that each EC2 operation requires.

use berth_proto::ec2::v1 as pb;
use berth_state::ec2::view::launch_template::find;
use berth_state::state::State;
use berth_types::ec2::image;
use berth_types::ec2::vpc::Spec;
use berth_validation::ec2::permission::find_group;
use berth_validation::ec2::tag::group_of;

use crate::api::authorization::resources::{arn, in_vpc, parameter, security_group};
use crate::api::authorization::{Needs, Operations, Resource, declare};

mod vpc;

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
        "DescribeInstanceTypes",
        "DescribeImages",
        "DescribeLaunchTemplates",
        "DescribeLaunchTemplateVersions",
    ]);
    launch_templates(operations);
    vpc::declare(operations);
    declare!(operations, CreateSecurityGroupRequest, |request, needs| {
        let tags = request.tag_specifications.iter().flat_map(|specification| &specification.tags);
        needs.request_tags(tags.map(|tag| (tag.key(), tag.value())));
        needs.on(in_vpc(security_group(None, needs.view), request.vpc_id.as_deref(), needs.view));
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
            vpc::requested_tags(&request.tag_specifications, needs);
            group(request.group_id.as_deref(), request.group_name.as_deref(), needs);
        });
    }
    for name in ["UpdateSecurityGroupRuleDescriptionsIngress", "UpdateSecurityGroupRuleDescriptionsEgress"] {
        operations.add::<pb::UpdateRuleDescriptionsRequest>(name, |request, needs| {
            group(request.group_id.as_deref(), request.group_name.as_deref(), needs);
        });
    }
    declare!(operations, ModifySecurityGroupRulesRequest, |request, needs| {
        group(Some(request.group_id()), None, needs);
    });
    declare!(operations, CreateTagsRequest | DeleteTagsRequest, |request, needs| {
        let view = needs.view;
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        needs.on_each(&request.resources, |id| {
            match (view.launch_templates().by_id(id), Spec::type_of(id)) {
                (Some(_), _) => launch_template(Some(id), None, view),
                (None, Some(kind)) => vpc::resource(kind, id, view),
                // Tagging a security group rule is authorised against its group.
                (None, None) => security_group(group_of(id, view).as_ref(), view),
            }
        });
    });
}

fn launch_templates(operations: &mut Operations) {
    declare!(operations, CreateLaunchTemplateRequest, |request, needs| {
        let tags = request.tag_specifications.iter().flat_map(|specification| &specification.tags);
        needs.request_tags(tags.map(|tag| (tag.key(), tag.value())));
        needs.on(launch_template(None, None, needs.view));
        contents(request.launch_template_data.as_ref(), needs);
    });
    declare!(operations, CreateLaunchTemplateVersionRequest, |request, needs| {
        let (id, name) = (request.launch_template_id.as_deref(), request.launch_template_name.as_deref());
        needs.on(launch_template(id, name, needs.view));
        contents(request.launch_template_data.as_ref(), needs);
    });
    declare!(
        operations,
        ModifyLaunchTemplateRequest | DeleteLaunchTemplateRequest | DeleteLaunchTemplateVersionsRequest,
        |request, needs| {
            let (id, name) = (request.launch_template_id.as_deref(), request.launch_template_name.as_deref());
            needs.on(launch_template(id, name, needs.view));
        }
    );
}

/// Adds the permissions needed to set launch template data. Setting it counts as access to the host, because user data
/// runs as root on every machine launched from the template.
fn contents(data: Option<&pb::LaunchTemplateData>, needs: &mut Needs<'_>) {
    needs.key("berth:host-access", true);
    let reference = data.and_then(|data| data.image_id().strip_prefix(image::ALIAS));
    if let Some(private) = reference.filter(|reference| image::public_name(reference).is_none()) {
        needs.also("ssm:GetParameters", parameter(private, needs.view).via("ec2.amazonaws.com"));
    }
}

/// Returns the IAM resource of a launch template. The id in its ARN is `*` if the template does not exist.
fn launch_template(id: Option<&str>, name: Option<&str>, view: &State) -> Resource {
    let found = find(id, name, view).ok();
    let id = found.map_or("*", |template| &template.id);
    let tags = found.into_iter().flat_map(|template| &template.tags);
    Resource::new(arn("ec2", format_args!("launch-template/{id}"), view)).tags(tags)
}

fn group(id: Option<&str>, name: Option<&str>, needs: &mut Needs<'_>) {
    needs.on(security_group(find_group(id, name, needs.view).ok().as_deref(), needs.view));
}
