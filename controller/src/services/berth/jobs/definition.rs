//! The service definition of the jobs API.

use berth_proto::jobs::v1 as pb;

use crate::api::scope::request_scope;
use crate::services::definition::{Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.jobs.v1",
    aws: None,
    is_throttled: true,
    routes: routes![pb::jobs_server::JobsServer],
    permissions: super::permissions::declare,
    reconcilers: &[],
    jobs: &[],
};

request_scope! { region: DescribeJobRequest, PutJobRequest, UpdateJobRequest, RunJobRequest, DeleteJobRequest }
request_scope! { cluster(|request| Some(&request.cluster)): ListJobsRequest }
