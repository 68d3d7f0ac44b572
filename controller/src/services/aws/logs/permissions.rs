//! The IAM permissions that each CloudWatch Logs operation requires.

use berth_proto::logs::v1 as pb;
use berth_state::state::State;
use berth_validation::logs::name_of;

use crate::api::authorization::{Operations, Resource, declare, resources};

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("logs");
    operations.any_resource(&[
        "TestMetricFilter",
        "PutResourcePolicy",
        "DescribeResourcePolicies",
        "DeleteResourcePolicy",
    ]);
    declare!(
        operations,
        PutMetricFilterRequest
            | DescribeMetricFiltersRequest
            | DeleteMetricFilterRequest
            | ListTagsLogGroupRequest,
        |request, needs| {
            needs.on(stream(request.log_group_name(), "", needs.view));
        }
    );
    declare!(operations, TagLogGroupRequest, |request, needs| {
        needs.request_tags(&request.tags);
        needs.on(stream(request.log_group_name(), "", needs.view));
    });
    declare!(operations, UntagLogGroupRequest, |request, needs| {
        needs.tag_keys(&request.tags);
        needs.on(stream(request.log_group_name(), "", needs.view));
    });
    declare!(operations, DescribeLogGroupsRequest, |_, needs| needs.on(stream("", "", needs.view)));
    declare!(operations, CreateLogGroupRequest, |request, needs| {
        needs.request_tags(&request.tags);
        needs.on(stream(request.log_group_name(), "", needs.view));
    });
    declare!(
        operations,
        DeleteLogGroupRequest | PutRetentionPolicyRequest | DeleteRetentionPolicyRequest,
        |request, needs| {
            needs.on(stream(request.log_group_name(), "", needs.view));
        }
    );
    declare!(operations, PutLogGroupDeletionProtectionRequest, |request, needs| {
        needs.on(stream(request.log_group_identifier(), "", needs.view));
    });
    declare!(
        operations,
        CreateLogStreamRequest | DeleteLogStreamRequest | PutLogEventsRequest,
        |request, needs| {
            needs.on(stream(request.log_group_name(), request.log_stream_name(), needs.view));
        }
    );
    declare!(operations, DescribeLogStreamsRequest | FilterLogEventsRequest, |request, needs| {
        let group = request.log_group_name.as_deref().unwrap_or_else(|| request.log_group_identifier());
        needs.on(stream(group, "", needs.view));
    });
    declare!(operations, GetLogEventsRequest, |request, needs| {
        let group = request.log_group_name.as_deref().unwrap_or_else(|| request.log_group_identifier());
        needs.on(stream(group, request.log_stream_name(), needs.view));
    });
    declare!(operations, StartLiveTailRequest, |request, needs| {
        let view = needs.view;
        needs.on_each(&request.log_group_identifiers, |group| stream(group, "", view));
    });
    declare!(operations, TagResourceRequest, |request, needs| {
        needs.request_tags(&request.tags);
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

fn stream(group: &str, stream: &str, view: &State) -> Resource {
    name_of(group, view).map(|group| resources::log_stream(group, stream, view)).unwrap_or_default()
}

/// Returns the IAM resource of a tagging operation. As on AWS, it is the log group's ARN without `:log-stream:`.
fn tagged(arn: &str, view: &State) -> Resource {
    let group = |name| resources::log_stream(name, "", view).sub_resource(view.scope().log_group(name));
    name_of(arn, view).map(group).unwrap_or_default()
}
