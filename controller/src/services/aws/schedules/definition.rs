//! The service definition of EventBridge Scheduler.

use berth_proto::schedules::v1 as pb;

use crate::api::scope::request_scope;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.schedules.v1",
    aws: Some(AwsService {
        signing_name: "scheduler",
        target_prefix: "",
        query_version: "",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![pb::schedules_server::SchedulesServer],
    permissions: super::permissions::declare,
    reconcilers: &[super::reconcile::start],
    jobs: &[],
};

request_scope! {
    region:
    CreateScheduleRequest,
    UpdateScheduleRequest,
    GetScheduleRequest,
    ListSchedulesRequest,
    DeleteScheduleRequest,
    CreateScheduleGroupRequest,
    GetScheduleGroupRequest,
    ListScheduleGroupsRequest,
    DeleteScheduleGroupRequest,
    TagResourceRequest,
    UntagResourceRequest,
    ListTagsForResourceRequest,
}
