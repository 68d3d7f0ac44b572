//! The operations of CloudFormation.

use berth_proto::cloudformation::v1 as cloudformation;
use berth_proto::cloudformation::v1::stacks_client::StacksClient;

use super::{MAX_RESPONSE_BYTES, Operation, ResponseFuture, RetrySafety, SignedChannel, never, safe};
use crate::json::HasDescriptor;

operations! { cloudformation, StacksClient:
    CreateStackRequest => CreateStackResponse by create_stack, never;
    UpdateStackRequest => UpdateStackResponse by update_stack, never;
    DeleteStackRequest => DeleteStackResponse by delete_stack, safe;
    DescribeStacksRequest => DescribeStacksResponse by describe_stacks, safe;
    DescribeStackEventsRequest => DescribeStackEventsResponse by describe_stack_events, safe;
    DescribeStackResourcesRequest => DescribeStackResourcesResponse by describe_stack_resources, safe;
}

described! { "berth.cloudformation.v1", cloudformation:
    CreateStackRequest, CreateStackResponse, UpdateStackRequest, UpdateStackResponse, DeleteStackRequest, DeleteStackResponse,
    DescribeStacksRequest, DescribeStacksResponse, DescribeStackEventsRequest, DescribeStackEventsResponse,
    DescribeStackResourcesRequest, DescribeStackResourcesResponse, Stack, StackEvent, StackResource,
}
