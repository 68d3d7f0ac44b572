//! The `Peers` gRPC service, which other controllers call.
//!
//! Only the controllers' peer key is accepted. A message names the controller that it is intended for, and any other
//! controller rejects it. So a controller that takes over an address never responds on behalf of the previous one.

use std::sync::Arc;

use berth_proto::admin::v1::{
    ListControllersRequest, ListControllersResponse, ListReconcilersRequest, ListReconcilersResponse,
    RemoveControllerRequest, RemoveControllerResponse,
};
use berth_proto::agent::v1::{OpenLogs, ReadUsage, TaskSamples, Usage};
use berth_proto::host::v1::{ControllerKeys, DescribeKeyRotationRequest};
use berth_proto::peer::v1 as peer;
use berth_proto::peer::v1::open_conduit_request::Message;
use berth_proto::peer::v1::peers_server::{Peers, PeersServer};
use berth_proto::peer::v1::{
    ChannelFrame, CopyLogsRequest, CopyLogsResponse, CopyMetricsRequest, CopyMetricsResponse,
    EndConduitRequest, EndConduitResponse, GreetRequest, GreetResponse, HasChannelRequest,
    HasChannelResponse, HasSessionRequest, HasSessionResponse, InspectRequest, Inspection, JoinRequest,
    JoinResponse, ListLogStreamsRequest, ListLogStreamsResponse, ListTaskSamplesRequest,
    MeasureLogGroupsRequest, MeasureLogGroupsResponse, OpenConduitRequest, ProposeRequest, ProposeResponse,
    RaftMessage, ReadIndexRequest, ReadIndexResponse, ReadLogEventsRequest, ReadLogEventsResponse,
    ReportBeatsRequest, ReportBeatsResponse, ReportSessionsRequest, ReportSessionsResponse, StoreLogsRequest,
    StoreLogsResponse, StoreMetricsRequest, StoreMetricsResponse,
};
use berth_types::core::messagepack::Malformed;
use futures::future::ready;
use futures::stream::{BoxStream, StreamExt};
use openraft::raft::InstallSnapshotRequest;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use crate::client_connection::{self, ClientConnection};
use crate::consensus::Consensus;
use crate::election::PreVote;
use crate::keyring::Keyring;
use crate::limits::PEER_MESSAGE_BYTES;
use crate::membership::MembershipError;
use crate::network::{SnapshotChunk, decode, encode};
use crate::peers::{NOT_PROPOSED, TARGET_ID_KEY};
use crate::sessions::Outputs;
use crate::sessions::SampleBatch;
use crate::sessions::{AuditStore, LogStream, Sessions};

mod authentication;
mod leader;

/// The implementation of the `Peers` gRPC service, which other controllers call.
#[derive(Clone)]
pub struct PeerService {
    consensus: Consensus,
    sessions: Arc<dyn Sessions>,
    keyring: Option<Keyring>,
}

// === impl PeerService ===

impl PeerService {
    /// Builds the routes of the service, which also accept the peer keys of all generations in `keyring`. Routes hide
    /// the server's type, so that its code is compiled in this crate (see [`Consensus::start`]).
    #[inline(never)]
    pub fn routes(consensus: Consensus, sessions: Arc<dyn Sessions>, keyring: Option<Keyring>) -> Routes {
        let server = PeersServer::new(Self { consensus, sessions, keyring })
            .max_decoding_message_size(PEER_MESSAGE_BYTES)
            .max_encoding_message_size(PEER_MESSAGE_BYTES);
        Routes::new(server)
    }

    fn audit(&self) -> Result<&dyn AuditStore, Status> {
        self.sessions.audit().ok_or_else(|| Status::unimplemented("this controller has no audit trail"))
    }

    /// Returns an error unless this controller is the leader.
    fn require_leader(&self) -> Result<(), Status> {
        if self.consensus.leadership().borrow().is_led_by(self.consensus.id()) {
            Ok(())
        } else {
            Err(not_proposed(Status::failed_precondition("this controller is not the leader")))
        }
    }
}

impl Peers for PeerService {
    async fn append_entries(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let message = payload(&self.verify(request)?)?;
        Ok(raft_response(&self.consensus.raft().append_entries(message).await))
    }

    type ExchangeAppendsStream = BoxStream<'static, Result<RaftMessage, Status>>;

    async fn exchange_appends(
        &self,
        request: Request<Streaming<RaftMessage>>,
    ) -> Result<Response<Self::ExchangeAppendsStream>, Status> {
        let messages = self.verify(request)?;
        let raft = self.consensus.raft().clone();
        let responses = messages.then(move |message| {
            let raft = raft.clone();
            async move { Ok(raft_response(&raft.append_entries(payload(&message?)?).await).into_inner()) }
        });
        // End the stream at shutdown, because the server waits for all open calls.
        let ending = self.consensus.ending().clone().cancelled_owned();
        Ok(Response::new(responses.take_until(ending).boxed()))
    }

    async fn vote(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let message = payload(&self.verify(request)?)?;
        Ok(raft_response(&self.consensus.raft().vote(message).await))
    }

    async fn pre_vote(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let question: PreVote = payload(&self.verify(request)?)?;
        Ok(raft_response(&question.is_granted_by(self.consensus.raft()).await))
    }

    async fn install_snapshot(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let chunk: SnapshotChunk = payload(&self.verify(request)?)?;
        let message = InstallSnapshotRequest::from(chunk);
        Ok(raft_response(&self.consensus.raft().install_snapshot(message).await))
    }

    async fn propose(&self, request: Request<ProposeRequest>) -> Result<Response<ProposeResponse>, Status> {
        self.clone().accept_proposals(self.verify(request)?).await.map(Response::new)
    }

    type ExchangeProposalsStream = leader::Responses<ProposeResponse>;

    async fn exchange_proposals(
        &self,
        request: Request<Streaming<ProposeRequest>>,
    ) -> Result<Response<Self::ExchangeProposalsStream>, Status> {
        self.serve_each(request, Self::accept_proposals)
    }

    async fn read_index(
        &self,
        request: Request<ReadIndexRequest>,
    ) -> Result<Response<ReadIndexResponse>, Status> {
        self.clone().confirm_read(self.verify(request)?).await.map(Response::new)
    }

    type ExchangeReadIndexesStream = leader::Responses<ReadIndexResponse>;

    async fn exchange_read_indexes(
        &self,
        request: Request<Streaming<ReadIndexRequest>>,
    ) -> Result<Response<Self::ExchangeReadIndexesStream>, Status> {
        self.serve_each(request, Self::confirm_read)
    }

    async fn report_sessions(
        &self,
        request: Request<ReportSessionsRequest>,
    ) -> Result<Response<ReportSessionsResponse>, Status> {
        let message = self.verify_as_leader(request)?;
        self.sessions.report(message.controller_id.into(), message.container_instance_ids).await?;
        self.sessions.report_silent_peers(message.silent_peers.into_iter().collect());
        self.sessions.report_live_proxies(message.live_proxies);
        if message.is_liveness_only {
            return Ok(Response::new(ReportSessionsResponse::default()));
        }
        self.sessions.receive_proxy_reports(message.proxies);
        self.sessions.receive_samples(SampleBatch { tasks: message.samples, hosts: message.hosts });
        let proxies = self.sessions.describe_targets(String::new()).await;
        Ok(Response::new(ReportSessionsResponse { proxies }))
    }

    async fn report_observations(
        &self,
        request: Request<peer::ReportObservationsRequest>,
    ) -> Result<Response<peer::ReportObservationsResponse>, Status> {
        let message = self.verify_as_leader(request)?;
        self.sessions.receive_samples(SampleBatch { tasks: message.samples, hosts: message.hosts });
        let unknown_proxies = self.sessions.observe_proxies(message.proxies, message.counters).await;
        Ok(Response::new(peer::ReportObservationsResponse { unknown_proxies }))
    }

    async fn describe_targets(
        &self,
        request: Request<peer::DescribeTargetsRequest>,
    ) -> Result<Response<peer::DescribeTargetsResponse>, Status> {
        let summaries = self.sessions.describe_targets(self.verify_as_leader(request)?.target_group).await;
        Ok(Response::new(peer::DescribeTargetsResponse { summaries }))
    }

    async fn store_metrics(
        &self,
        request: Request<StoreMetricsRequest>,
    ) -> Result<Response<StoreMetricsResponse>, Status> {
        self.sessions.store_metrics(self.verify(request)?).await;
        Ok(Response::new(StoreMetricsResponse {}))
    }

    async fn copy_metrics(
        &self,
        request: Request<CopyMetricsRequest>,
    ) -> Result<Response<CopyMetricsResponse>, Status> {
        let request = self.verify(request)?;
        Ok(Response::new(self.sessions.copy_metrics(request).await?))
    }

    async fn report_beats(
        &self,
        request: Request<ReportBeatsRequest>,
    ) -> Result<Response<ReportBeatsResponse>, Status> {
        self.sessions.receive_heartbeats(self.verify(request)?.beats);
        Ok(Response::new(ReportBeatsResponse {}))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        // A forwarded join request names its target controller, which must not forward it again.
        let is_passed_on = request.metadata().contains_key(TARGET_ID_KEY);
        let message = self.verify(request)?;
        if message.controller_id == 0 || !message.address.contains(':') {
            return Err(Status::invalid_argument(
                "a join request requires an id and an address as host:port",
            ));
        }
        if !is_passed_on && self.require_leader().is_err() {
            return self.consensus.forward_join(message).await.map(Response::new);
        }
        let id = message.controller_id.into();
        let members =
            self.consensus.admit((id, message.former_id.into()), &message.address, message.level).await;
        let members = members.map_err(|error| match error {
            MembershipError::NotLeader | MembershipError::TooOld => {
                Status::failed_precondition(error.to_string())
            }
            error => Status::unavailable(error.to_string()),
        })?;
        Ok(Response::new(JoinResponse { members: members.into_iter().map(Into::into).collect() }))
    }

    async fn greet(&self, request: Request<GreetRequest>) -> Result<Response<GreetResponse>, Status> {
        // Controllers use `Greet` calls to decide whether a jump of the host's clock is correct, so accept tokens that
        // match the clock after the jump. No other call may accept them: a controller that started with the same wrong
        // time could then vote, and write that time to the log.
        let message =
            self.verify_at(request, &[self.consensus.clock(), self.consensus.bounded_clock().host()])?;
        Ok(Response::new(self.consensus.respond_to_greeting(&message, self.sessions.copying())))
    }

    type ReadLogsStream = LogStream;

    async fn read_logs(&self, request: Request<OpenLogs>) -> Result<Response<LogStream>, Status> {
        let message = self.verify(request)?;
        self.sessions.read_logs(message).await.map(Response::new)
    }

    async fn has_session(
        &self,
        request: Request<HasSessionRequest>,
    ) -> Result<Response<HasSessionResponse>, Status> {
        let id = self.verify(request)?.container_instance_id;
        Ok(Response::new(HasSessionResponse { has_session: self.sessions.has_session(&id) }))
    }

    type OpenConduitStream = Outputs;

    async fn open_conduit(
        &self,
        request: Request<Streaming<OpenConduitRequest>>,
    ) -> Result<Response<Outputs>, Status> {
        let mut requests = self.verify(request)?;
        let first = requests.message().await?.and_then(|first| first.message);
        let Some(Message::Start(start)) = first else {
            return Err(Status::invalid_argument("the first message must identify the exec stream"));
        };
        let inputs = requests.take_while(|request| ready(request.is_ok())).filter_map(|request| async {
            match request.ok()?.message {
                Some(Message::Input(input)) => Some(input),
                Some(Message::Start(_)) | None => None,
            }
        });
        self.sessions.open_exec_stream(start, inputs.boxed()).map(Response::new)
    }

    async fn end_conduit(
        &self,
        request: Request<EndConduitRequest>,
    ) -> Result<Response<EndConduitResponse>, Status> {
        let id = self.verify(request)?.request_id;
        Ok(Response::new(EndConduitResponse { ended: self.sessions.end_exec_stream(&id) }))
    }

    async fn describe_keys(
        &self,
        request: Request<DescribeKeyRotationRequest>,
    ) -> Result<Response<ControllerKeys>, Status> {
        self.verify(request)?;
        let keys = self.keyring.as_ref().map(|keyring| keyring.describe(&self.consensus.view()));
        Ok(Response::new(keys.unwrap_or_default()))
    }

    async fn has_channel(
        &self,
        request: Request<HasChannelRequest>,
    ) -> Result<Response<HasChannelResponse>, Status> {
        let id = self.verify(request)?.session_id;
        Ok(Response::new(HasChannelResponse { has_channel: self.sessions.has_channel(&id) }))
    }

    type ResumeChannelStream = BoxStream<'static, Result<ChannelFrame, Status>>;

    async fn resume_channel(
        &self,
        request: Request<Streaming<ChannelFrame>>,
    ) -> Result<Response<Self::ResumeChannelStream>, Status> {
        let mut frames = self.verify(request)?;
        let first = frames.message().await?;
        let first =
            first.ok_or_else(|| Status::invalid_argument("the first frame must identify the session"))?;
        let frames = frames.take_while(|frame| ready(frame.is_ok()));
        let (line, responses) = ClientConnection::from_frames(
            frames.filter_map(async |frame| client_connection::from_message(frame.ok()?)),
        );
        self.sessions.resume_channel(&first.session_id, line).await?;
        Ok(Response::new(
            responses.filter_map(async |frame| client_connection::to_message(frame).map(Ok)).boxed(),
        ))
    }

    async fn read_usage(&self, request: Request<ReadUsage>) -> Result<Response<Usage>, Status> {
        let question = self.verify(request)?;
        self.sessions.read_usage(question).await.map(Response::new)
    }

    async fn inspect(&self, request: Request<InspectRequest>) -> Result<Response<Inspection>, Status> {
        Ok(Response::new(self.sessions.inspect(self.verify(request)?).await))
    }

    async fn list_task_samples(
        &self,
        request: Request<ListTaskSamplesRequest>,
    ) -> Result<Response<TaskSamples>, Status> {
        self.sessions.list_task_samples(self.verify(request)?).map(Response::new)
    }

    async fn remove_controller(
        &self,
        request: Request<RemoveControllerRequest>,
    ) -> Result<Response<RemoveControllerResponse>, Status> {
        let id = self.verify(request)?.controller_id;
        let id = id.parse().map_err(|_| Status::invalid_argument(format!("{id} is not a controller id")))?;
        match self.consensus.remove(id).await {
            Ok(()) => Ok(Response::new(RemoveControllerResponse {})),
            Err(error @ MembershipError::Unknown(_)) => Err(Status::not_found(error.to_string())),
            Err(error @ MembershipError::NoMajority { .. }) => {
                Err(Status::failed_precondition(error.to_string()))
            }
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }

    async fn list_controllers(
        &self,
        request: Request<ListControllersRequest>,
    ) -> Result<Response<ListControllersResponse>, Status> {
        self.verify(request)?;
        let controllers = self.consensus.controllers();
        Ok(Response::new(ListControllersResponse { controllers, ..ListControllersResponse::default() }))
    }

    async fn list_reconcilers(
        &self,
        request: Request<ListReconcilersRequest>,
    ) -> Result<Response<ListReconcilersResponse>, Status> {
        self.verify(request)?;
        let reconcilers = self.sessions.list_reconcilers().await?;
        Ok(Response::new(ListReconcilersResponse { reconcilers }))
    }

    async fn store_audit(
        &self,
        request: Request<StoreLogsRequest>,
    ) -> Result<Response<StoreLogsResponse>, Status> {
        let message = self.verify(request)?;
        self.audit()?.store_audit(message).await.map(|()| Response::new(StoreLogsResponse {}))
    }

    async fn read_audit(
        &self,
        request: Request<ReadLogEventsRequest>,
    ) -> Result<Response<ReadLogEventsResponse>, Status> {
        let message = self.verify(request)?;
        self.audit()?.read_audit(message).await.map(Response::new)
    }

    async fn copy_audit(
        &self,
        request: Request<CopyLogsRequest>,
    ) -> Result<Response<CopyLogsResponse>, Status> {
        let message = self.verify(request)?;
        self.audit()?.copy_audit(message).await.map(Response::new)
    }

    async fn store_logs(
        &self,
        request: Request<StoreLogsRequest>,
    ) -> Result<Response<StoreLogsResponse>, Status> {
        let message = self.verify(request)?;
        self.sessions.store_logs(message).await?;
        Ok(Response::new(StoreLogsResponse {}))
    }

    async fn read_log_events(
        &self,
        request: Request<ReadLogEventsRequest>,
    ) -> Result<Response<ReadLogEventsResponse>, Status> {
        let message = self.verify(request)?;
        self.sessions.read_log_events(message).await.map(Response::new)
    }

    async fn list_log_streams(
        &self,
        request: Request<ListLogStreamsRequest>,
    ) -> Result<Response<ListLogStreamsResponse>, Status> {
        let message = self.verify(request)?;
        self.sessions.list_log_streams(message).await.map(Response::new)
    }

    async fn measure_log_groups(
        &self,
        request: Request<MeasureLogGroupsRequest>,
    ) -> Result<Response<MeasureLogGroupsResponse>, Status> {
        let message = self.verify(request)?;
        self.sessions.measure_log_groups(&message).map(Response::new)
    }

    async fn copy_logs(
        &self,
        request: Request<CopyLogsRequest>,
    ) -> Result<Response<CopyLogsResponse>, Status> {
        let message = self.verify(request)?;
        self.sessions.copy_logs(message).await.map(Response::new)
    }
}

fn payload<T: DeserializeOwned>(message: &RaftMessage) -> Result<T, Status> {
    decode(&message.payload)
        .map_err(|error| Status::invalid_argument(format!("cannot decode the message: {error}")))
}

fn raft_response(payload: &impl Serialize) -> Response<RaftMessage> {
    Response::new(RaftMessage { payload: encode(payload) })
}

fn malformed(error: &Malformed) -> Status {
    Status::invalid_argument(format!("cannot decode the message: {error}"))
}

/// Marks an error status to tell the proposer that its commands are in no log and may be retried.
fn not_proposed(mut status: Status) -> Status {
    status.metadata_mut().insert(NOT_PROPOSED, "1".parse().expect("a digit is ASCII"));
    status
}
