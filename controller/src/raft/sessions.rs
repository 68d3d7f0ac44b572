//! What controllers want of the sessions that others have.

use std::pin::Pin;

use berth_proto::admin::v1::Reconciler;
use berth_proto::agent::v1::{ConduitInput, LogChunk, OpenLogs, ReadUsage, TaskSamples, Usage};
use berth_proto::peer::v1::{
    CopyLogsRequest, CopyLogsResponse, ListLogStreamsRequest, ListLogStreamsResponse,
    MeasureLogGroupsRequest, MeasureLogGroupsResponse, OpenConduitStart, ProxyStatus, ReadLogEventsRequest,
    ReadLogEventsResponse, StoreLogsRequest,
};
use berth_proto::traffic::v1 as traffic;
use futures::Stream;
use futures::stream::BoxStream;
use tonic::Status;

use super::ControllerId;
use crate::conduit::Outputs;
use crate::line::Line;
use crate::samples::News;

/// A stream of log chunks.
pub type LogStream = Pin<Box<dyn Stream<Item = Result<LogChunk, Status>> + Send>>;

/// This controller's part of the audit trail.
#[tonic::async_trait]
pub trait AuditStore: Send + Sync {
    /// Stores records.
    async fn store_audit(&self, request: StoreLogsRequest) -> Result<(), Status>;

    /// Reads records.
    async fn read_audit(&self, request: ReadLogEventsRequest) -> Result<ReadLogEventsResponse, Status>;

    /// A page of all records, for a controller that may lack them.
    async fn copy_audit(&self, request: CopyLogsRequest) -> Result<CopyLogsResponse, Status>;
}

/// What other controllers want of the agents' sessions: on the leader who is alive, elsewhere a task's logs.
#[tonic::async_trait]
pub trait Sessions: Send + Sync + 'static {
    /// What tasks and hosts used, as agents said to a controller.
    fn hear_samples(&self, _news: News) {}

    /// Minutes of metrics to keep.
    fn store_metrics(&self, _request: berth_proto::peer::v1::StoreMetricsRequest) {}

    /// Two hours of metrics, as far as they are here.
    async fn copy_metrics(
        &self,
        _request: berth_proto::peer::v1::CopyMetricsRequest,
    ) -> Result<berth_proto::peer::v1::CopyMetricsResponse, Status> {
        Err(Status::unavailable("this controller does not store metrics"))
    }

    /// A controller tells which instances have a live session with it.
    async fn report(
        &self,
        controller: ControllerId,
        container_instance_ids: Vec<String>,
    ) -> Result<(), Status>;

    /// The same controller tells which proxies have a live session with it.
    fn vouch_for_proxies(&self, _proxies: Vec<traffic::Beat>) {}

    /// Statuses of proxies and increases of their counters. Returns the proxies whose next status has to be whole.
    async fn observe_proxies(
        &self,
        _statuses: Vec<ProxyStatus>,
        _counters: Vec<traffic::Report>,
    ) -> Vec<String> {
        Vec::new()
    }

    /// Whole reports of proxies, below feature level 17.
    fn hear_proxies(&self, _reports: Vec<traffic::Report>) {}

    /// The health of the targets of a group, or with an empty ARN of all groups.
    async fn describe_targets(&self, _arn: String) -> Vec<traffic::Report> {
        Vec::new()
    }

    /// The same controller tells which proxies are there.
    fn hear_beats(&self, _beats: Vec<traffic::Beat>) {}

    /// Log bytes of a task whose agent has its session here.
    async fn read_logs(&self, request: OpenLogs) -> Result<LogStream, Status>;

    /// Whether the agent of an instance has its session here.
    fn has_session(&self, _container_instance_id: &str) -> bool {
        false
    }

    /// Opens a conduit to an agent that has its session here.
    fn open_conduit(
        &self,
        _start: OpenConduitStart,
        _inputs: BoxStream<'static, ConduitInput>,
    ) -> Result<Outputs, Status> {
        Err(Status::unavailable("no agents are connected to this controller"))
    }

    /// Ends a conduit that goes through here; whether there was one.
    fn end_conduit(&self, _request_id: &str) -> bool {
        false
    }

    /// Whether a session of AWS's plugin goes on here.
    fn has_channel(&self, _session_id: &str) -> bool {
        false
    }

    /// Gives it a new line of its client.
    async fn resume_channel(&self, _session_id: &str, _line: Line) -> Result<(), Status> {
        Err(Status::not_found("the session is not on this controller"))
    }

    /// What a task uses whose agent has its session here.
    async fn read_usage(&self, _question: ReadUsage) -> Result<Usage, Status> {
        Err(Status::unavailable("no agent is connected to this controller"))
    }

    /// What all tasks use; refused when this controller does not lead.
    fn list_task_samples(&self) -> Result<TaskSamples, Status> {
        Err(Status::unavailable("this controller receives no task usage"))
    }

    /// What the reconcilers here last did; refused when this controller does not lead.
    async fn list_reconcilers(&self) -> Result<Vec<Reconciler>, Status> {
        Err(Status::unavailable("no reconcilers run on this controller"))
    }

    /// The audit trail on the disk here.
    fn audit(&self) -> Option<&dyn AuditStore> {
        None
    }

    /// Keeps log events on the disk here.
    async fn store_logs(&self, _: StoreLogsRequest) -> Result<(), Status> {
        Err(Status::unavailable("this controller does not store logs"))
    }

    /// Log events that are on the disk here.
    async fn read_log_events(&self, _: ReadLogEventsRequest) -> Result<ReadLogEventsResponse, Status> {
        Err(Status::unavailable("this controller does not store logs"))
    }

    /// Log streams that are known here.
    async fn list_log_streams(&self, _: ListLogStreamsRequest) -> Result<ListLogStreamsResponse, Status> {
        Err(Status::unavailable("this controller does not store logs"))
    }

    /// How much of log groups is on the disk here.
    fn measure_log_groups(&self, _: &MeasureLogGroupsRequest) -> Result<MeasureLogGroupsResponse, Status> {
        Err(Status::unavailable("this controller does not store logs"))
    }

    /// A part of all logs that are on the disk here.
    async fn copy_logs(&self, _: CopyLogsRequest) -> Result<CopyLogsResponse, Status> {
        Err(Status::unavailable("this controller does not store logs"))
    }
}
