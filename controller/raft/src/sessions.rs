//! The interfaces through which the `Peers` service reaches this controller's agent sessions, proxy sessions and local
//! stores.

use std::pin::Pin;

use berth_proto::admin::v1::Reconciler;
use berth_proto::agent::v1::{
    ConduitInput, ConduitOutput, HostSample, LogChunk, OpenLogs, ReadUsage, SilentPeers, TaskSample,
    TaskSamples, Usage,
};
use berth_proto::peer::v1::{
    CopyLogsRequest, CopyLogsResponse, InspectRequest, Inspection, ListLogStreamsRequest,
    ListLogStreamsResponse, MeasureLogGroupsRequest, MeasureLogGroupsResponse, OpenConduitStart, ProxyStatus,
    ReadLogEventsRequest, ReadLogEventsResponse, StoreLogsRequest,
};
use berth_proto::traffic::v1 as traffic;
use futures::Stream;
use futures::stream::BoxStream;
use tonic::Status;

use crate::ControllerId;
use crate::client_connection::ClientConnection;

/// A batch of agents' samples that a controller forwards to the leader.
#[derive(Debug, Default)]
pub struct SampleBatch {
    /// The resource usage of tasks.
    pub tasks: Vec<TaskSample>,
    /// The resource usage of hosts.
    pub hosts: Vec<HostSample>,
}

/// The output of an exec stream from a container.
pub type Outputs = BoxStream<'static, Result<ConduitOutput, Status>>;

/// A stream of log chunks.
pub type LogStream = Pin<Box<dyn Stream<Item = Result<LogChunk, Status>> + Send>>;

/// This controller's part of the audit trail.
#[tonic::async_trait]
pub trait AuditStore: Send + Sync {
    /// Stores audit records on this controller's disk.
    async fn store_audit(&self, request: StoreLogsRequest) -> Result<(), Status>;

    /// Reads audit records from this controller's disk.
    async fn read_audit(&self, request: ReadLogEventsRequest) -> Result<ReadLogEventsResponse, Status>;

    /// Returns a page of all local audit records, for a controller that may lack them.
    async fn copy_audit(&self, request: CopyLogsRequest) -> Result<CopyLogsResponse, Status>;
}

/// The requests that other controllers make of this one outside Raft, such as liveness reports to the leader, or
/// reading a task's logs through its agent's session.
#[tonic::async_trait]
pub trait Sessions: Send + Sync + 'static {
    /// Receives the resource usage samples of tasks and hosts that agents sent to another controller.
    fn receive_samples(&self, _news: SampleBatch) {}

    /// Receives the silent neighbours that agents reported to another controller, each with the reporting instance.
    fn report_silent_peers(&self, _reports: Vec<(String, SilentPeers)>) {}

    /// Stores per-minute metrics on this controller.
    async fn store_metrics(&self, _request: berth_proto::peer::v1::StoreMetricsRequest) {}

    /// Returns the local metrics of a two-hour block, for a controller that may lack them.
    async fn copy_metrics(
        &self,
        _request: berth_proto::peer::v1::CopyMetricsRequest,
    ) -> Result<berth_proto::peer::v1::CopyMetricsResponse, Status> {
        Err(Status::unavailable("this controller does not store metrics"))
    }

    /// Receives the ids of the container instances that have a live session with `controller`.
    async fn report(
        &self,
        controller: ControllerId,
        container_instance_ids: Vec<String>,
    ) -> Result<(), Status>;

    /// Receives another controller's list of the proxies that have a live session with it.
    fn report_live_proxies(&self, _proxies: Vec<traffic::Beat>) {}

    /// Receives proxy statuses and counter increments. Returns the proxies whose next status must be a full one instead
    /// of a delta.
    async fn observe_proxies(
        &self,
        _statuses: Vec<ProxyStatus>,
        _counters: Vec<traffic::Report>,
    ) -> Vec<String> {
        Vec::new()
    }

    /// Receives full proxy reports, which are used while the installation's feature level is below 17.
    fn receive_proxy_reports(&self, _reports: Vec<traffic::Report>) {}

    /// Returns the target health of a target group, or of all groups if the ARN is empty.
    async fn describe_targets(&self, _arn: String) -> Vec<traffic::Report> {
        Vec::new()
    }

    /// Receives the proxy heartbeats that another controller relays.
    fn receive_heartbeats(&self, _beats: Vec<traffic::Beat>) {}

    /// Streams the logs of a task whose agent is connected to this controller.
    async fn read_logs(&self, request: OpenLogs) -> Result<LogStream, Status>;

    /// Returns whether the agent of a container instance is connected to this controller.
    fn has_session(&self, _container_instance_id: &str) -> bool {
        false
    }

    /// Opens an exec stream to an agent that is connected to this controller.
    fn open_exec_stream(
        &self,
        _start: OpenConduitStart,
        _inputs: BoxStream<'static, ConduitInput>,
    ) -> Result<Outputs, Status> {
        Err(Status::unavailable("no agents are connected to this controller"))
    }

    /// Ends an exec stream that this controller relays. Returns whether the stream existed.
    fn end_exec_stream(&self, _request_id: &str) -> bool {
        false
    }

    /// Returns whether this controller serves the given session of the AWS Session Manager plugin.
    fn has_channel(&self, _session_id: &str) -> bool {
        false
    }

    /// Attaches a client's new connection to an existing Session Manager session on this controller.
    async fn resume_channel(&self, _session_id: &str, _line: ClientConnection) -> Result<(), Status> {
        Err(Status::not_found("the session is not on this controller"))
    }

    /// Returns the resource usage of a task whose agent is connected to this controller.
    async fn read_usage(&self, _question: ReadUsage) -> Result<Usage, Status> {
        Err(Status::unavailable("no agent is connected to this controller"))
    }

    /// Returns the resource usage of all tasks or hosts. Returns an error unless this controller is the leader.
    fn list_task_samples(
        &self,
        _request: berth_proto::peer::v1::ListTaskSamplesRequest,
    ) -> Result<TaskSamples, Status> {
        Err(Status::unavailable("this controller receives no task usage"))
    }

    /// Returns the status of each reconciler's last run. Returns an error unless this controller is the leader.
    async fn list_reconcilers(&self) -> Result<Vec<Reconciler>, Status> {
        Err(Status::unavailable("no reconcilers run on this controller"))
    }

    /// Returns the names of the local stores that have not finished copying from other controllers.
    fn copying(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns what this controller knows about its disk and its files.
    async fn inspect(&self, _: InspectRequest) -> Inspection {
        Inspection::default()
    }

    /// Returns this controller's local audit trail store, if it has one.
    fn audit(&self) -> Option<&dyn AuditStore> {
        None
    }

    /// Stores log events on this controller's disk.
    async fn store_logs(&self, _: StoreLogsRequest) -> Result<(), Status> {
        Err(Status::unavailable("this controller does not store logs"))
    }

    /// Reads log events from this controller's disk.
    async fn read_log_events(&self, _: ReadLogEventsRequest) -> Result<ReadLogEventsResponse, Status> {
        Err(Status::unavailable("this controller does not store logs"))
    }

    /// Lists the log streams that this controller stores.
    async fn list_log_streams(&self, _: ListLogStreamsRequest) -> Result<ListLogStreamsResponse, Status> {
        Err(Status::unavailable("this controller does not store logs"))
    }

    /// Returns the size of log groups on this controller's disk.
    fn measure_log_groups(&self, _: &MeasureLogGroupsRequest) -> Result<MeasureLogGroupsResponse, Status> {
        Err(Status::unavailable("this controller does not store logs"))
    }

    /// Returns a page of all locally stored logs, for a controller that may lack them.
    async fn copy_logs(&self, _: CopyLogsRequest) -> Result<CopyLogsResponse, Status> {
        Err(Status::unavailable("this controller does not store logs"))
    }
}
