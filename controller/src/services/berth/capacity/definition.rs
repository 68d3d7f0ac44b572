//! The service definition of the capacity API.

use berth_proto::capacity::v1 as pb;

use crate::api::scope::request_scope;
use crate::services::definition::{Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.capacity.v1",
    aws: None,
    is_throttled: true,
    routes: routes![pb::capacity_server::CapacityServer],
    permissions: super::permissions::declare,
    reconcilers: &[],
    jobs: &[],
};

request_scope! { global: DescribeMachineDriversRequest }
request_scope! { region: DescribeCapacityGroupRequest }
request_scope! { cluster(|request| Some(&request.cluster)): ListCapacityGroupsRequest }
