//! The service definition of the task endpoint.

use berth_proto::agent::v1 as pb;

use crate::services::definition::{Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.agent.v1",
    aws: None,
    is_throttled: false,
    routes: routes![pb::task_endpoints_server::TaskEndpointsServer, pb::image_pulls_server::ImagePullsServer],
    // Only agents may call this service, and IAM policies do not apply to them.
    permissions: |_| {},
    reconcilers: &[],
    jobs: &[],
};
