//! The service definition of the placeholders for DB subnet groups.

use berth_proto::rds::v1 as pb;

use crate::api::scope::request_scope;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.rds.v1",
    aws: Some(AwsService {
        signing_name: "rds",
        target_prefix: "",
        query_version: "2014-10-31",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![pb::subnet_groups_server::SubnetGroupsServer],
    permissions: |operations| {
        operations.prefix("rds");
        operations.any_resource(&[
            "CreateDBSubnetGroup",
            "ModifyDBSubnetGroup",
            "DescribeDBSubnetGroups",
            "DeleteDBSubnetGroup",
            "ListTagsForResource",
            "AddTagsToResource",
            "RemoveTagsFromResource",
        ]);
    },
    reconcilers: &[],
    jobs: &[],
};

request_scope! {
    region:
    CreateDbSubnetGroupRequest,
    ModifyDbSubnetGroupRequest,
    DescribeDbSubnetGroupsRequest,
    DeleteDbSubnetGroupRequest,
    ListTagsForResourceRequest,
    AddTagsToResourceRequest,
    RemoveTagsFromResourceRequest,
}
