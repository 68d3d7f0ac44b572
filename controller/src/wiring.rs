//! Connects the API to the rest of the controller: implements the traits that handlers use on top of consensus,
//! reconcilers and sessions.

use std::sync::Arc;
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::admin::v1 as admin;
use berth_proto::agent::v1 as agent;
use berth_proto::host::v1::ControllerKeys;
use berth_proto::peer::v1 as peer;
use berth_proto::traffic::v1 as traffic;
use berth_raft::client_connection::ClientConnection;
use berth_raft::feed::{Recording, Views};
use berth_raft::membership::MembershipError;
use berth_raft::proposer::Proposer;
use berth_raft::sessions::Outputs;
use berth_raft::sessions::SampleBatch;
use berth_raft::sessions::{AuditStore, LogStream as PeerLogStream, Sessions as PeerSessions};
use berth_raft::unavailable::Unavailable;
use berth_raft::{Consensus, ControllerId, Storage};
use berth_state::command::{Command, Outcome};
use berth_state::state::View;
use berth_types::core::id::{InstanceId, Revision};
use berth_types::core::time::Timestamp;
use futures::stream::{self, BoxStream, StreamExt};
use tokio::sync::mpsc;
use tonic::{Code, Status, async_trait};

use crate::api;
use crate::api::auth::grant::Sessions as Channels;
use crate::api::dependencies::RemoveError;
use crate::config::Config;
use crate::limits::EXEC_CHUNKS_IN_FLIGHT;
use crate::relay::exec_stream;
use crate::services::aws::cloudwatch::collect;
use crate::session::leases::Leases;
use crate::session::logs::{LogStream, OpenError};
use crate::session::{Sessions, witnesses};
use crate::store::copies::Copies;
use crate::store::logs::{self, Disk, ReplicatedArchive};
use crate::store::metrics::{MetricStore, RegionMetrics};
use crate::traffic::ProxyReports;

mod exec_streams;
mod inspection;
pub(crate) mod leader;
mod reconcilers;
mod usage;

pub(crate) use exec_streams::ExecStreamRouter;
pub(crate) use inspection::Inspector;
pub(crate) use reconcilers::ReconcilerStatuses;

/// The timeout for a call to another controller, such as asking whether it has an agent's session.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// Serves the API's reads and writes of the replicated state.
pub(crate) struct Store {
    /// The Raft node, which serves reads.
    pub(crate) consensus: Consensus,
    /// The single path through which all writes are proposed.
    pub(crate) proposer: Proposer,
}

/// Serves the API's operations on the set of controllers, such as listing and removing them.
pub(crate) struct Members(pub(crate) Consensus, pub(crate) Copies, pub(crate) Arc<Inspector>);

/// Serves the calls from other controllers that are not part of Raft.
pub(crate) struct PeerBackend {
    /// The agent sessions on this controller.
    pub(crate) sessions: Sessions,
    /// The Session Manager data channels on this controller.
    pub(crate) channels: Channels,
    /// The liveness leases of the container instances whose sessions controllers have reported.
    pub(crate) leases: Leases,
    /// The reports and heartbeats received from proxies.
    pub(crate) proxy_reports: ProxyReports,
    /// The status of the reconcilers and jobs.
    pub(crate) reconcilers: Arc<ReconcilerStatuses>,
    pub(crate) metrics: MetricStore,
    /// The container log archive.
    pub(crate) archive: ReplicatedArchive,
    /// This controller's replica of the audit trail, if it stores one.
    pub(crate) audit: Option<Disk>,
    pub(crate) copies: Copies,
    pub(crate) inspector: Arc<Inspector>,
}

/// Opens container log streams through whichever controller has the agent's session.
pub(crate) struct LogStreams {
    /// The agent sessions on this controller.
    pub(crate) sessions: Sessions,
    /// Used to find and call the other controllers.
    pub(crate) consensus: Consensus,
}

/// Serves the API's reads and writes of metrics. Every controller stores a copy of all metrics.
pub(crate) struct ReplicatedMetrics {
    /// This controller's metric store.
    pub(crate) store: MetricStore,
    /// Used to find and call the other controllers.
    pub(crate) consensus: Consensus,
}

/// Reads the resource usage of tasks through whichever controller has the agent's session.
pub(crate) struct UsageRouter {
    /// The agent sessions on this controller.
    pub(crate) sessions: Sessions,
    /// Used to find and call the other controllers.
    pub(crate) consensus: Consensus,
}

// === impl Store ===

#[async_trait]
impl api::Consensus for Store {
    fn views(&self) -> Views {
        self.consensus.feed().views()
    }

    fn address(&self) -> &str {
        self.consensus.address()
    }

    fn history(&self) -> berth_raft::history::History {
        self.consensus.feed().history()
    }

    fn record(&self) -> Recording {
        self.consensus.feed().record()
    }

    fn generation(&self) -> u64 {
        self.consensus.generation()
    }

    async fn linearized_view(&self) -> Result<View, Unavailable> {
        self.consensus.linearize().await.map_err(unavailable)
    }

    async fn basis(&self) -> Option<api::Basis> {
        self.consensus.basis().await.map(|(view, condition)| api::Basis { view, condition })
    }

    async fn local_basis(&self) -> Option<api::Basis> {
        self.consensus.local_basis().await.map(|(view, condition)| api::Basis { view, condition })
    }

    fn check(&self, command: &Command) -> Result<(), api::ProposeError> {
        self.proposer.check(command)
    }

    async fn propose(&self, command: Command) -> Result<(Revision, Outcome), api::ProposeError> {
        self.proposer.propose(command).await
    }

    async fn propose_if(
        &self,
        condition: api::Condition,
        command: Command,
    ) -> Result<(Revision, Outcome), api::ProposeError> {
        self.proposer.propose_if(condition, command).await
    }
}

// === impl Members ===

impl Members {
    /// Asks each reachable controller what it is still copying. An earlier answer could be that of its previous run.
    async fn with_copying(&self, controllers: Vec<admin::Controller>) -> Vec<admin::Controller> {
        let calls = controllers.into_iter().map(|controller| async move {
            let copying = match controller.controller_id.parse::<ControllerId>() {
                Ok(id) if id == self.0.id() => self.1.copying(),
                Ok(id) if controller.reachable => {
                    self.0.copying_of(id, &controller.address).await.unwrap_or_else(Copies::all)
                }
                _ => Vec::new(),
            };
            admin::Controller { copying, ..controller }
        });
        futures::future::join_all(calls).await
    }
}

#[async_trait]
impl api::Membership for Members {
    async fn controllers(&self) -> Result<Vec<admin::Controller>, Unavailable> {
        let leader = self.0.leadership().borrow().leader.clone();
        if let Some(leader) = leader.filter(|leader| leader.id != self.0.id()) {
            let mut leader = self.0.peer_at(&leader.address);
            let response = leader.list_controllers(admin::ListControllersRequest {});
            if let Ok(Ok(response)) = tokio::time::timeout(PEER_TIMEOUT, response).await {
                return Ok(self.with_copying(self.0.with_versions(response.into_inner().controllers)).await);
            }
        }
        // The leader has the most accurate list of controllers. Use the local list if this controller is the leader, or
        // cannot reach the leader.
        Ok(self.with_copying(self.0.controllers()).await)
    }

    async fn inspect(
        &self,
        controller: &admin::Controller,
        request: peer::InspectRequest,
    ) -> Option<peer::Inspection> {
        self.2.ask(&self.0, controller, request).await
    }

    fn record_start_failures(&self, report: berth_proto::host::v1::ReportStartFailuresRequest) {
        self.2.start_failures.record(report);
    }

    async fn reset_time(&self) -> Result<(Timestamp, Timestamp), api::ProposeError> {
        self.0.follow_host_clock();
        let (before, time) = (self.0.now(), Timestamp::from_unix_ms(self.0.clock().unix_ms()));
        self.0.proposer().propose(Command::ResetTime(time)).await?;
        tracing::info!(back_seconds = before.since(time).as_secs(), "cluster time was reset");
        Ok((before, time))
    }

    async fn keys(&self, own: ControllerKeys) -> Vec<ControllerKeys> {
        self.0.describe_keys(own).await
    }

    async fn remove(&self, controller_id: u64) -> Result<(), RemoveError> {
        let id = ControllerId::from(controller_id);
        let leader = self.0.leadership().borrow().leader.clone();
        let leader = leader.ok_or_else(|| Unavailable("there is no leader".into()))?;
        if leader.id == self.0.id() {
            return self.0.remove(id).await.map_err(|error| match error {
                MembershipError::Unknown(_) => RemoveError::Unknown(controller_id),
                MembershipError::NoMajority { .. } => RemoveError::Rejected(error.to_string()),
                other => RemoveError::Unavailable(unavailable(other)),
            });
        }
        let request = admin::RemoveControllerRequest { controller_id: id.to_string() };
        let response = self.0.peer_at(&leader.address).remove_controller(request).await;
        response.map(drop).map_err(|status| match status.code() {
            Code::NotFound => RemoveError::Unknown(controller_id),
            Code::FailedPrecondition => RemoveError::Rejected(status.message().to_owned()),
            _ => RemoveError::Unavailable(unavailable(status.message())),
        })
    }
}

// === impl PeerBackend ===

#[async_trait]
impl PeerSessions for PeerBackend {
    async fn report(
        &self,
        _controller: ControllerId,
        container_instance_ids: Vec<String>,
    ) -> Result<(), Status> {
        self.leases.renew(container_instance_ids.iter().filter_map(|id| id.parse().ok()));
        Ok(())
    }

    fn report_silent_peers(&self, reports: Vec<(String, agent::SilentPeers)>) {
        let reports =
            reports.iter().filter_map(|(id, it)| Some((id.parse().ok()?, witnesses::from_message(it))));
        self.leases.record_silence(reports.collect());
    }

    fn report_live_proxies(&self, proxies: Vec<traffic::Beat>) {
        self.proxy_reports.record_live(proxies);
    }

    async fn observe_proxies(
        &self,
        statuses: Vec<peer::ProxyStatus>,
        counters: Vec<traffic::Report>,
    ) -> Vec<String> {
        self.proxy_reports.on_blocking_thread(move |heard| heard.observe(statuses, &counters)).await
    }

    fn receive_proxy_reports(&self, reports: Vec<traffic::Report>) {
        self.proxy_reports.record_full_reports(reports);
    }

    async fn describe_targets(&self, arn: String) -> Vec<traffic::Report> {
        self.proxy_reports.on_blocking_thread(move |heard| heard.targets(&arn)).await
    }

    async fn store_metrics(&self, request: peer::StoreMetricsRequest) {
        // Use a compute thread: storing samples that arrive late requires reading block files from disk, which must not
        // delay Raft.
        let metrics = self.metrics.clone();
        berth_process::compute::run_now(move || metrics.store(&request)).await;
    }

    async fn copy_metrics(
        &self,
        request: peer::CopyMetricsRequest,
    ) -> Result<peer::CopyMetricsResponse, Status> {
        let metrics = self.metrics.clone();
        Ok(berth_process::compute::run_now(move || metrics.page(&request)).await)
    }

    fn receive_samples(&self, sample_batch: SampleBatch) {
        if !sample_batch.tasks.is_empty() || !sample_batch.hosts.is_empty() {
            self.sessions.samples().receive(sample_batch);
        }
    }

    fn receive_heartbeats(&self, beats: Vec<traffic::Beat>) {
        self.proxy_reports.record_heartbeats(beats);
    }

    async fn read_logs(&self, request: agent::OpenLogs) -> Result<PeerLogStream, Status> {
        let task = request.task_id.parse().map_err(|_| Status::invalid_argument("not a task id"))?;
        let view = self.reconcilers.consensus.view();
        let task = view.task_anywhere(task).ok_or_else(|| Status::not_found("no such task"))?;
        let stream = self.sessions.logs().open(task.instance, request);
        stream.map(chunks).map_err(|error| Status::unavailable(error.to_string()))
    }

    fn has_session(&self, container_instance_id: &str) -> bool {
        container_instance_id
            .parse()
            .is_ok_and(|instance| self.sessions.exec_streams().is_agent_connected(instance))
    }

    fn open_exec_stream(
        &self,
        start: peer::OpenConduitStart,
        inputs: BoxStream<'static, agent::ConduitInput>,
    ) -> Result<Outputs, Status> {
        let instance = start.container_instance_id.parse();
        let instance = instance.map_err(|_| Status::invalid_argument("not a container instance id"))?;
        let (sender, input) = mpsc::channel(EXEC_CHUNKS_IN_FLIGHT);
        let outputs = self.sessions.exec_streams().open(instance, start.open.unwrap_or_default(), input);
        let outputs = outputs.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(exec_stream::relay(inputs, sender, outputs, None))
    }

    fn end_exec_stream(&self, request_id: &str) -> bool {
        let has_channel = self.channels.terminate(request_id);
        self.sessions.exec_streams().end(request_id) || has_channel
    }

    fn has_channel(&self, session_id: &str) -> bool {
        self.channels.contains(session_id)
    }

    async fn resume_channel(
        &self,
        session_id: &str,
        client_connection: ClientConnection,
    ) -> Result<(), Status> {
        let resumed = self.channels.resume(session_id, client_connection).await;
        resumed.map_err(|_| Status::not_found("the session is not on this controller"))
    }

    async fn read_usage(&self, question: agent::ReadUsage) -> Result<agent::Usage, Status> {
        let view = self.reconcilers.consensus.view();
        let instance = match &question.disks {
            Some(disks) => disks.container_instance_id.parse().ok(),
            None => question.task_id.parse().ok().and_then(|task| Some(view.task_anywhere(task)?.instance)),
        };
        let instance = instance.ok_or_else(|| Status::not_found("no such task or host"))?;
        let response = self.sessions.usage().query(instance, question).await;
        response.map_err(|error| Status::unavailable(error.to_string()))
    }

    fn list_task_samples(
        &self,
        request: berth_proto::peer::v1::ListTaskSamplesRequest,
    ) -> Result<agent::TaskSamples, Status> {
        let leads = self.reconcilers.consensus.leadership().borrow().is_leader;
        let samples = || self.sessions.samples().list(request);
        leads.then(samples).ok_or_else(|| Status::unavailable("this controller is not the leader"))
    }

    async fn list_reconcilers(&self) -> Result<Vec<admin::Reconciler>, Status> {
        self.reconcilers.local().ok_or_else(|| Status::unavailable("this controller is not the leader"))
    }

    async fn inspect(&self, request: peer::InspectRequest) -> peer::Inspection {
        self.inspector.own(request).await
    }

    fn copying(&self) -> Vec<String> {
        self.copies.copying()
    }

    fn audit(&self) -> Option<&dyn AuditStore> {
        self.audit.as_ref().map(|disk| disk as _)
    }

    async fn store_logs(&self, request: peer::StoreLogsRequest) -> Result<(), Status> {
        self.disk()?.store(request).await.map_err(|error| Status::unavailable(error.to_string()))
    }

    async fn read_log_events(
        &self,
        request: peer::ReadLogEventsRequest,
    ) -> Result<peer::ReadLogEventsResponse, Status> {
        self.disk()?.read(request).await.map_err(|error| Status::unavailable(error.to_string()))
    }

    async fn list_log_streams(
        &self,
        request: peer::ListLogStreamsRequest,
    ) -> Result<peer::ListLogStreamsResponse, Status> {
        self.disk()?.streams(request).await.map_err(|error| Status::unavailable(error.to_string()))
    }

    fn measure_log_groups(
        &self,
        request: &peer::MeasureLogGroupsRequest,
    ) -> Result<peer::MeasureLogGroupsResponse, Status> {
        Ok(self.disk()?.group_sizes(request))
    }

    async fn copy_logs(&self, request: peer::CopyLogsRequest) -> Result<peer::CopyLogsResponse, Status> {
        self.disk()?.page(request).await.map_err(|error| Status::unavailable(error.to_string()))
    }
}

impl PeerBackend {
    fn disk(&self) -> Result<&Disk, Status> {
        self.archive.disk().map_err(|error| Status::unavailable(error.0))
    }
}

// === impl LogStreams ===

#[async_trait]
impl api::LogSource for LogStreams {
    async fn open(
        &self,
        instance: InstanceId,
        request: agent::OpenLogs,
    ) -> Result<BoxStream<'static, Result<agent::LogChunk, Status>>, Unavailable> {
        match self.sessions.logs().open(instance, request.clone()) {
            Ok(stream) => return Ok(chunks(stream)),
            Err(error @ OpenError::TooMany) => return Err(unavailable(error)),
            Err(OpenError::AgentNotConnected) => {}
        }
        let others = self.consensus.members().into_iter().filter(|member| member.id != self.consensus.id());
        for member in others {
            let mut peer = self.consensus.peer_at(&member.address);
            if let Ok(Ok(stream)) = tokio::time::timeout(PEER_TIMEOUT, peer.read_logs(request.clone())).await
            {
                return Ok(stream.into_inner().boxed());
            }
        }
        Err(Unavailable("the task's agent is not connected to any controller".into()))
    }
}

// === impl ReplicatedMetrics ===

#[async_trait]
impl api::MetricSource for ReplicatedMetrics {
    fn for_region(&self, region: &str) -> RegionMetrics {
        self.store.for_region(region)
    }

    async fn put(&self, request: peer::StoreMetricsRequest) -> usize {
        collect::replicate(&self.store, &self.consensus, request).await
    }
}

/// Converts an agent's log stream into a stream of chunks. Dropping the result makes the agent stop sending.
pub(crate) fn chunks(stream: LogStream) -> BoxStream<'static, Result<agent::LogChunk, Status>> {
    stream::unfold(stream, |mut stream| async {
        let chunk = stream.next().await?.map_err(|ended| Status::unavailable(ended.to_string()));
        Some((chunk, stream))
    })
    .boxed()
}

fn unavailable(error: impl std::fmt::Display) -> Unavailable {
    Unavailable(error.to_string())
}

/// Opens this controller's replica of the log archive and starts its writer. Returns `None` for a simulated controller,
/// which has no data directory.
pub(crate) fn open_archive(
    storage: &Storage,
    config: &Config,
    entropy: &Entropy,
    shutdown: &Shutdown,
) -> Result<Option<Disk>, logs::OpenError> {
    let Some(data_dir) = storage.directory() else { return Ok(None) };
    let (disk, writer) = Disk::open(data_dir, config.log_archive_mib << 20)?;
    let writing = writer.run(shutdown.token().clone(), entropy.clone());
    shutdown.spawn("log archive", OnError::Shutdown, writing);
    Ok(Some(disk))
}
