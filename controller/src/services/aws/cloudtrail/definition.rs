//! The service definition of CloudTrail.

use berth_proto::cloudtrail::v1 as pb;

use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.cloudtrail.v1",
    aws: Some(AwsService {
        signing_name: "cloudtrail",
        target_prefix: "CloudTrail_20131101",
        query_version: "",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![pb::trails_server::TrailsServer],
    permissions: |operations| {
        operations.prefix("cloudtrail");
        operations.any_resource(&["LookupEvents"]);
    },
    reconcilers: &[],
    jobs: &[],
};
