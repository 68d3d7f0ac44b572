//! The CloudWatch Logs handlers. Log groups are in the replicated state; streams and events are in the log archive.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::logs::v1 as pb;
use berth_proto::logs::v1::logs_server::Logs;
use berth_state::state::State;
use berth_types::logs::{LogGroup, Position};
use berth_validation::logs as validate;
use tonic::{Request, Response, Status};

use crate::api::error::{Error, IntoStatus};
use crate::api::handlers::{Handlers, Reply, RpcResult};
use crate::api::tagging::tag_handlers;
use crate::config::region::SelectedRegion;

pub(crate) mod definition;
mod event;
pub(crate) mod filtering;
mod metric_filter;
mod permissions;
mod policy;
mod tail;

impl Logs for Handlers {
    type StartLiveTailStream = tail::Tail;

    fn create_log_group(
        &self,
        request: Request<pb::CreateLogGroupRequest>,
    ) -> Reply<'_, pb::CreateLogGroupResponse> {
        self.change(request, validate::create, |(), _| Ok(pb::CreateLogGroupResponse {}))
    }

    fn delete_log_group(
        &self,
        request: Request<pb::DeleteLogGroupRequest>,
    ) -> Reply<'_, pb::DeleteLogGroupResponse> {
        let validate = |request: &_, view: &State, _: &mut _| validate::delete(request, view);
        self.change(request, validate, |(), _| Ok(pb::DeleteLogGroupResponse {}))
    }

    async fn describe_log_groups(
        &self,
        request: Request<pb::DescribeLogGroupsRequest>,
    ) -> RpcResult<pb::DescribeLogGroupsResponse> {
        let mut ids = Vec::new();
        let response = self.read(request, |request, view| {
            let page = validate::describe(request, view)?;
            let accounts = &request.account_identifiers;
            if request.include_linked_accounts()
                && !accounts.is_empty()
                && !accounts.contains(&view.scope().account)
            {
                return Ok(pb::DescribeLogGroupsResponse::default());
            }
            ids.extend(page.items.iter().map(|group| group.id));
            let log_groups = page.items.iter().map(|group| group_of(group, view)).collect();
            Ok(pb::DescribeLogGroupsResponse { log_groups, next_token: page.next_token })
        });
        let mut response = response.await?;
        // If no quorum of the log archive can report the sizes, return the log groups without them.
        if !ids.is_empty()
            && let Ok(sizes) = self.shared().parts.archive.group_sizes(&ids).await
        {
            for (group, bytes) in response.get_mut().log_groups.iter_mut().zip(sizes) {
                group.stored_bytes = i64::try_from(bytes).ok();
            }
        }
        Ok(response)
    }

    fn put_retention_policy(
        &self,
        request: Request<pb::PutRetentionPolicyRequest>,
    ) -> Reply<'_, pb::PutRetentionPolicyResponse> {
        let validate = |request: &_, view: &State, _: &mut _| validate::put_retention(request, view);
        self.change(request, validate, |(), _| Ok(pb::PutRetentionPolicyResponse {}))
    }

    fn delete_retention_policy(
        &self,
        request: Request<pb::DeleteRetentionPolicyRequest>,
    ) -> Reply<'_, pb::DeleteRetentionPolicyResponse> {
        let validate = |request: &_, view: &State, _: &mut _| validate::delete_retention(request, view);
        self.change(request, validate, |(), _| Ok(pb::DeleteRetentionPolicyResponse {}))
    }

    fn put_log_group_deletion_protection(
        &self,
        request: Request<pb::PutLogGroupDeletionProtectionRequest>,
    ) -> Reply<'_, pb::PutLogGroupDeletionProtectionResponse> {
        let validate = |request: &_, view: &State, _: &mut _| validate::protect(request, view);
        self.change(request, validate, |(), _| Ok(pb::PutLogGroupDeletionProtectionResponse {}))
    }

    tag_handlers!(validate::change_resource_tags, validate::tags_of);

    fn tag_log_group(&self, request: Request<pb::TagLogGroupRequest>) -> Reply<'_, pb::TagLogGroupResponse> {
        let tag = |request: &pb::TagLogGroupRequest, view: &State, _: &mut _| {
            validate::change_tags(
                validate::find(Some(request.log_group_name()), None, view)?,
                &request.tags,
                &[],
            )
        };
        self.change(request, tag, |(), _| Ok(pb::TagLogGroupResponse {}))
    }

    fn untag_log_group(
        &self,
        request: Request<pb::UntagLogGroupRequest>,
    ) -> Reply<'_, pb::UntagLogGroupResponse> {
        let untag = |request: &pb::UntagLogGroupRequest, view: &State, _: &mut _| {
            validate::change_tags(
                validate::find(Some(request.log_group_name()), None, view)?,
                &BTreeMap::new(),
                &request.tags,
            )
        };
        self.change(request, untag, |(), _| Ok(pb::UntagLogGroupResponse {}))
    }

    fn list_tags_log_group(
        &self,
        request: Request<pb::ListTagsLogGroupRequest>,
    ) -> Reply<'_, pb::ListTagsLogGroupResponse> {
        self.read(request, |request, view| {
            let group = validate::find(Some(request.log_group_name()), None, view)?;
            Ok(pb::ListTagsLogGroupResponse { tags: group.tags.clone() })
        })
    }

    async fn create_log_stream(
        &self,
        request: Request<pb::CreateLogStreamRequest>,
    ) -> RpcResult<pb::CreateLogStreamResponse> {
        let view = self.view_for(&request).await?;
        let request = request.get_ref();
        let found = validate::event::stream(request.log_group_name(), request.log_stream_name(), &view);
        let (group, stream) = found.map_err(IntoStatus::into_status)?;
        self.shared().create_stream(group.id, stream).await?;
        Ok(Response::new(pb::CreateLogStreamResponse {}))
    }

    async fn delete_log_stream(
        &self,
        request: Request<pb::DeleteLogStreamRequest>,
    ) -> RpcResult<pb::DeleteLogStreamResponse> {
        let view = self.view_for(&request).await?;
        let request = request.get_ref();
        let found = validate::event::stream(request.log_group_name(), request.log_stream_name(), &view);
        let (group, stream) = found.map_err(IntoStatus::into_status)?;
        self.shared().delete_stream(group.id, stream).await?;
        Ok(Response::new(pb::DeleteLogStreamResponse {}))
    }

    async fn describe_log_streams(
        &self,
        request: Request<pb::DescribeLogStreamsRequest>,
    ) -> RpcResult<pb::DescribeLogStreamsResponse> {
        let view = self.view_for(&request).await?;
        let requested =
            validate::event::describe(request.get_ref(), &view).map_err(IntoStatus::into_status)?;
        let arn = view.scope().log_group(&requested.group.name);
        self.shared().describe_streams(requested, &arn).await.map(Response::new)
    }

    async fn put_log_events(
        &self,
        request: Request<pb::PutLogEventsRequest>,
    ) -> RpcResult<pb::PutLogEventsResponse> {
        let view = self.view_for(&request).await?;
        let request = request.into_inner();
        let put =
            validate::event::put(&request, &view, self.shared().now()).map_err(IntoStatus::into_status)?;
        // Berth cannot search log events by the request's CloudWatch `entity`. It stores the events, and reports the
        // entity as rejected.
        let unsupported =
            || pb::RejectedEntityInfo { error_type: Some("UnsupportedLogGroupType".to_owned()) };
        let reported = request.entity.is_some().then(unsupported);
        let response = self.shared().put_events(put, request.log_events).await?;
        Ok(Response::new(pb::PutLogEventsResponse { rejected_entity_info: reported, ..response }))
    }

    async fn get_log_events(
        &self,
        request: Request<pb::GetLogEventsRequest>,
    ) -> RpcResult<pb::GetLogEventsResponse> {
        let view = self.view_for(&request).await?;
        let now = self.shared().now();
        let read = validate::event::get(request.get_ref(), &view, now).map_err(IntoStatus::into_status)?;
        self.shared().get_events(read).await.map(Response::new)
    }

    async fn filter_log_events(
        &self,
        request: Request<pb::FilterLogEventsRequest>,
    ) -> RpcResult<pb::FilterLogEventsResponse> {
        let view = self.view_for(&request).await?;
        let now = self.shared().now();
        let read = validate::event::filter(request.get_ref(), &view, now).map_err(IntoStatus::into_status)?;
        self.shared().filter_events(read).await.map(Response::new)
    }

    async fn start_live_tail(&self, request: Request<pb::StartLiveTailRequest>) -> RpcResult<tail::Tail> {
        let view = self.view_for(&request).await?;
        let request = request.into_inner();
        let watched = validate::tail::start(&request, &view).map_err(IntoStatus::into_status)?;
        let arns = watched.iter().map(|watched| view.scope().log_group(&watched.group.name)).collect();
        let slot = self.shared().load.open_stream()?;
        Ok(Response::new(tail::begin(self.shared().clone(), request, watched, arns, slot)))
    }
}

// === impl Handlers ===

impl Handlers {
    /// Returns a linearizable view of the request's region.
    async fn view_for<Q>(&self, request: &Request<Q>) -> Result<Arc<State>, Status> {
        let region = SelectedRegion::of(request.extensions());
        self.shared().linearized_view(region).await.map_err(Error::into)
    }
}

fn group_of(group: &LogGroup, view: &State) -> pb::LogGroup {
    let arn = view.scope().log_group(&group.name);
    pb::LogGroup {
        log_group_name: Some(group.name.clone()),
        creation_time: Some(group.created_at.unix_ms()),
        retention_in_days: group.retention_days.and_then(|days| i32::try_from(days).ok()),
        metric_filter_count: i32::try_from(group.metric_filters.len()).ok(),
        arn: Some(format!("{arn}:*")),
        stored_bytes: None,
        kms_key_id: Some(group.key_id.clone()).filter(|key| !key.is_empty()),
        log_group_class: Some(group.class.clone()),
        log_group_arn: Some(arn),
        deletion_protection_enabled: Some(group.is_protected),
    }
}

/// Converts a log event's key to a `Position`. A missing key gives the default position.
fn position(key: Option<&berth_proto::peer::v1::LogEventKey>) -> Position {
    key.map(Position::from_message).unwrap_or_default()
}
