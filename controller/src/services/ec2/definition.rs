//! The service definition of EC2.

use berth_proto::ec2::v1 as pb;

use crate::api::scope::request_scope;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.ec2.v1",
    aws: Some(AwsService {
        signing_name: "ec2",
        target_prefix: "",
        query_version: "2016-11-15",
        is_strict: true,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![
        pb::launch_templates_server::LaunchTemplatesServer,
        pb::networks_server::NetworksServer,
        pb::security_groups_server::SecurityGroupsServer,
        pb::tags_server::TagsServer
    ],
    permissions: super::permissions::declare,
    reconcilers: &[],
};

request_scope! {
    region:
    DescribeAvailabilityZonesRequest,
    DescribeVpcsRequest,
    DescribeSubnetsRequest,
    DescribeSecurityGroupsRequest,
    DescribeNetworkInterfacesRequest,
    DescribeRouteTablesRequest,
    DescribeInstancesRequest,
    CreateSecurityGroupRequest,
    DeleteSecurityGroupRequest,
    ChangeRulesRequest,
    DescribeSecurityGroupRulesRequest,
    DescribeTagsRequest,
    DescribeInstanceTypesRequest,
    DescribeImagesRequest,
    CreateLaunchTemplateRequest,
    DescribeLaunchTemplatesRequest,
    ModifyLaunchTemplateRequest,
    DeleteLaunchTemplateRequest,
    CreateLaunchTemplateVersionRequest,
    DescribeLaunchTemplateVersionsRequest,
    DeleteLaunchTemplateVersionsRequest,
}
