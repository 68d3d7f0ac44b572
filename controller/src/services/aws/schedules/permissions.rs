//! The IAM permissions that each EventBridge Scheduler operation requires.

use berth_proto::schedules::v1 as pb;
use berth_state::state::State;
use berth_types::schedules::{JobKey, PRINCIPAL, group_arn};
use berth_validation::schedules::{self as validate, group_name};

use crate::api::authorization::{Operations, Resource, declare};

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("scheduler");
    operations.any_resource(&["ListSchedules", "ListScheduleGroups"]);
    declare!(operations, CreateScheduleRequest | UpdateScheduleRequest, |request, needs| {
        needs.on(schedule(request.group_name(), request.name(), needs.view));
        needs.pass_role(request.target.as_ref().map_or("", pb::Target::role_arn), PRINCIPAL);
    });
    declare!(operations, GetScheduleRequest | DeleteScheduleRequest, |request, needs| {
        needs.on(schedule(request.group_name(), request.name(), needs.view));
    });
    declare!(operations, CreateScheduleGroupRequest, |request, needs| {
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        needs.on(group(request.name(), needs.view));
        if !request.tags.is_empty() {
            needs.also("scheduler:TagResource", group(request.name(), needs.view));
        }
    });
    declare!(operations, GetScheduleGroupRequest, |request, needs| needs
        .on(group(request.name(), needs.view)));
    declare!(operations, DeleteScheduleGroupRequest, |request, needs| {
        needs.on(group(request.name(), needs.view));
        needs.also("scheduler:DeleteSchedule", schedule(request.name(), "*", needs.view));
    });
    declare!(operations, TagResourceRequest, |request, needs| {
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        needs.on(tagged(request.resource_arn(), needs.view));
    });
    declare!(operations, UntagResourceRequest, |request, needs| {
        needs.tag_keys(&request.tag_keys);
        needs.on(tagged(request.resource_arn(), needs.view));
    });
    declare!(operations, ListTagsForResourceRequest, |request, needs| {
        needs.on(tagged(request.resource_arn(), needs.view));
    });
}

/// Returns the IAM resource of a schedule, which carries the tags of its schedule group.
fn schedule(of: &str, name: &str, view: &State) -> Resource {
    let key = JobKey::Schedule(group_name(of).to_owned(), name.to_owned());
    group(group_name(of), view).sub_resource(key.arn(view.scope()))
}

fn group(name: &str, view: &State) -> Resource {
    tagged(&group_arn(view.scope(), name), view)
}

fn tagged(arn: &str, view: &State) -> Resource {
    Resource::new(arn)
        .tags(validate::group::find_by_arn(arn, view).map(|group| group.tags).unwrap_or_default())
}
