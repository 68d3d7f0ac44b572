//! The event loop of one agent session, from the agent's hello until the session ends.

mod host;

use berth_raft::peer_addresses::PeerAddresses;
use berth_raft::proposer::ProposeError;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::mpsc::error::SendTimeoutError;
use tokio::sync::watch;
use tokio::time::Instant;

use super::health::ReportedHealth;
use super::identity::Machine;
use super::manifest::{SentManifest, confirm_stops};
use super::monitoring::Monitoring;
use super::network::SentNetwork;
use super::reports::{Batch, PendingReports, commit};
use super::restore::{DeferredStops, stale_reports};
use super::*;
use crate::threads::pacing::Turn;

/// The session ends if a message cannot be queued for this long, because the agent is not reading.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// The session ends after this many consecutive missed heartbeats.
const MISSED_HEARTBEATS: u32 = 3;

/// If the heartbeat timeout fires more than this long after its deadline, the controller itself was stalled and may not
/// have read the agent's heartbeats yet. The deadline is then extended by one heartbeat interval, at most
/// [`MISSED_HEARTBEATS`] times.
const STALL: Duration = Duration::from_millis(100);

/// A chunk of a DNS names update is queued only when fewer messages than this are waiting, which bounds memory use
/// during a mass reconnect.
const MAX_QUEUED_CHUNKS: usize = 2;

/// A proposal that is on its way, with the sequence number to acknowledge after it, or 0 for none.
type InFlight = BoxFuture<'static, (u64, Result<(), ProposeError>)>;

/// The identity of the agent that a session belongs to.
pub(super) struct AgentIdentity {
    /// The instance's region, or `None` for the home region.
    pub(super) region: Option<Region>,
    pub(super) instance: InstanceId,
    /// The credential that the agent authenticated with.
    pub(super) credential: HostCredential,
}

/// The state of one agent session, owned by the task that runs it.
pub(super) struct Connection {
    sessions: Sessions,
    region: Option<Region>,
    instance: InstanceId,
    credential: HostCredential,
    end: CancellationToken,
    manifest_changed: Arc<Notify>,
    directory: watch::Receiver<PeerAddresses>,
    fleet: watch::Receiver<Arc<Fleet>>,
    sent_network: SentNetwork,
    names: watch::Receiver<dns::NamesByRegion>,
    sent_names: dns::SentNames,
    outbound: mpsc::Sender<pb::ControllerMessage>,
    sent: SentManifest,
    pending_reports: PendingReports,
    health: ReportedHealth,
    machine: Machine,
    monitoring: Monitoring,
    deferred: DeferredStops,
    in_flight: Option<InFlight>,
    /// The session's place in the queue that rate-limits updates to agents. It is set while the agent may need an
    /// update of the task network or the DNS names.
    turn: Option<Turn>,
    has_manifest: bool,
    /// The read that decides on a request for a lease.
    lease_read: Option<BoxFuture<'static, (pb::Lease, bool)>>,
    sent_orders: Option<pb::HostOrders>,
}

/// The reason why a session ended, for the log.
pub(super) type EndReason = &'static str;

// === impl Connection ===

impl Connection {
    pub(super) fn new(
        sessions: Sessions,
        AgentIdentity { region, instance, credential }: AgentIdentity,
        end: CancellationToken,
        manifest_changed: Arc<Notify>,
        outbound: mpsc::Sender<pb::ControllerMessage>,
    ) -> Self {
        let directory = sessions.consensus.directory();
        let fleet = sessions.fleet.subscribe();
        let names = sessions.names.subscribe();
        Self {
            sessions,
            region,
            instance,
            credential,
            end,
            manifest_changed,
            directory,
            fleet,
            sent_network: SentNetwork::default(),
            names,
            sent_names: dns::SentNames::default(),
            outbound,
            sent: SentManifest::default(),
            pending_reports: PendingReports::default(),
            health: ReportedHealth::default(),
            machine: Machine::default(),
            monitoring: Monitoring::new(),
            deferred: DeferredStops::default(),
            in_flight: None,
            turn: None,
            has_manifest: false,
            lease_read: None,
            sent_orders: None,
        }
    }

    fn view(&self) -> RegionView {
        self.sessions.view(self.region.as_ref())
    }

    /// Runs the session until it ends, and returns the reason.
    pub(super) async fn run(
        mut self,
        mut inbound: Streaming<pb::AgentMessage>,
        hello: pb::Hello,
    ) -> EndReason {
        let greeted = self.send_welcome(&hello).await;
        // It has a report for every task, and would otherwise stay in memory as long as the session.
        drop(hello);
        if let Err(end) = greeted {
            return end;
        }

        let mut heard = Instant::now();
        let mut stalls = 0;
        loop {
            self.propose_identity();
            self.propose_health();
            self.propose_reports();
            self.monitoring.start_write(&self.sessions, self.region.as_ref(), self.instance);

            let silence = heard + HEARTBEAT_INTERVAL * MISSED_HEARTBEATS;
            let step = tokio::select! {
                biased;
                // Cancel-safe: a token stays cancelled.
                () = self.end.cancelled() => Err("it was replaced by a newer session, or closed by this controller"),
                // Cancel-safe: the future stays in `in_flight` and resumes where it left off.
                (sequence, result) = pending_or(&mut self.in_flight) => self.on_proposal_result(sequence, result).await,
                // Cancel-safe: the future stays in `lease_read`.
                (lease, is_granted) = pending_or(&mut self.lease_read) => self.renew_lease(lease, is_granted).await,
                // Cancel-safe: the future stays in `monitoring`.
                ack = pending_or(&mut self.monitoring.write) => self.on_sensor_write(ack).await,
                // Cancel-safe: `Notify` retains a permit that was not consumed.
                () = self.manifest_changed.notified(), if self.has_manifest => self.send_manifest_delta().await,
                // Cancel-safe: `changed` marks a value as seen only when it completes.
                Ok(()) = self.directory.changed() => self.send_controllers().await,
                // Cancel-safe: `changed` marks a value as seen only when it completes.
                Ok(()) = self.fleet.changed(), if self.turn.is_none() => {
                    self.turn = Some(self.sessions.turns.request());
                    Ok(())
                }
                // Cancel-safe: `changed` marks a value as seen only when it completes.
                Ok(()) = self.names.changed(), if self.turn.is_none() => {
                    self.turn = Some(self.sessions.turns.request());
                    Ok(())
                }
                // Cancel-safe: the future is stored in `self.turn`, so it is not dropped if another branch wins.
                _ = pending_or(&mut self.turn) => self.send_updates().await,
                // Cancel-safe: a message that was not returned stays in the stream.
                message = inbound.message() => {
                    heard = Instant::now();
                    stalls = 0;
                    match message {
                        Ok(Some(message)) => self.receive(message).await,
                        Ok(None) => Err("the agent closed it"),
                        Err(_) => Err("the connection was lost"),
                    }
                }
                // Cancel-safe: the deadline is computed outside the `select!`.
                () = tokio::time::sleep_until(silence) => {
                    let late = silence.elapsed();
                    if late > STALL && stalls < MISSED_HEARTBEATS {
                        heard += late + HEARTBEAT_INTERVAL;
                        stalls += 1;
                        Ok(())
                    } else {
                        Err("the agent's heartbeat timed out")
                    }
                }
            };
            if let Err(end) = step {
                return end;
            }
        }
    }

    async fn send_welcome(&mut self, hello: &pb::Hello) -> Result<(), EndReason> {
        self.sent_network = SentNetwork::from_hello(hello);
        self.sent_names = dns::SentNames::from_hello(hello);
        let caught_up = self.sessions.view_with_generation(
            self.region.as_ref(),
            self.instance,
            hello.manifest_generation,
        );
        let view = caught_up.await.map_err(|_| "this controller is behind the agent's manifest")?;
        let cluster = view.instance(self.instance).map(|instance| instance.cluster.clone());
        let cluster = cluster.ok_or("the instance no longer exists")?;

        tracing::info!(
            container_instance = %self.instance,
            %cluster,
            host = hello.host_name,
            "an agent's session started"
        );

        let welcome = pb::Welcome {
            controller_id: self.sessions.consensus.id().to_string(),
            container_instance_arn: view.scope().container_instance(&cluster, self.instance),
            stale_reports: stale_reports(&view, self.instance, hello),
            heartbeat_interval_ms: u32::try_from(HEARTBEAT_INTERVAL.as_millis()).unwrap_or(u32::MAX),
        };

        self.sent = SentManifest::from_hello(hello, &view, self.instance).unwrap_or_default();
        self.machine = Machine::new(hello, &view, self.instance);
        self.pending_reports.add(0, &hello.tasks);

        self.send(controller_message::Message::Welcome(welcome)).await?;
        self.send_controllers().await?;
        self.turn = Some(self.sessions.turns.request());
        Ok(())
    }

    /// Sends the changes to the task network and the DNS names. The first manifest is sent after these updates, because
    /// its tasks need both the network and the names.
    async fn send_updates(&mut self) -> Result<(), EndReason> {
        self.turn = None;
        self.send_network().await?;
        self.send_names().await?;
        if !self.has_manifest {
            self.send_first_manifest().await?;
        }
        Ok(())
    }

    async fn receive(&mut self, message: pb::AgentMessage) -> Result<(), EndReason> {
        use agent_message::Message;
        self.check_credential().await?;

        // Ignore unknown message types, which a newer agent may send.
        let Some(message) = message.message else { return Ok(()) };
        match message {
            Message::Reports(reports) => self.pending_reports.add(reports.sequence, &reports.tasks),
            Message::ManifestReply(reply) => self.on_manifest_reply(&reply).await?,
            Message::RenewLease(lease) => self.request_lease(lease),
            Message::Identity(claim) => self.machine.set(&claim),
            Message::Boot(report) => self.health.boot = Some(report),
            Message::StopCandidates(candidates) => self.confirm(&candidates).await?,
            Message::Health(health) => self.health.set(&health),
            Message::Heartbeat(_) => self.on_heartbeat().await?,
            Message::SilentPeers(peers) => {
                self.sessions.registry.set_silent_peers(self.instance, &peers);
                self.sessions.report_now.notify_one();
            }
            Message::SensorStatus(status) => self.monitoring.set_status(&status),
            Message::Detections(batch) => self.monitoring.set_batch(batch),
            Message::Usage(response) => self.sessions.usage.deliver_response(response),
            Message::Samples(reported) => {
                self.sessions.samples.enqueue(&self.view(), self.instance, reported)
            }
            Message::Goodbye(_) => {
                self.record_agent_shutdown().await;
                return Err("the agent shut down");
            }
            Message::Hello(_) => return Err("the agent sent a second hello"),
        }
        Ok(())
    }

    async fn on_heartbeat(&mut self) -> Result<(), EndReason> {
        self.health.note_heartbeat();
        self.monitoring.note_heartbeat();

        let view = self.view();
        self.send_monitoring(&view).await?;
        self.send_identity_check(&view).await?;
        self.send_orders(&view).await?;
        if let Some(candidates) = self.deferred.pending.clone() {
            self.confirm(&candidates).await?;
        }
        self.send(controller_message::Message::Heartbeat(pb::Heartbeat {})).await
    }

    /// Records in the state that the agent has shut down, so that no new tasks are placed on its instance for now.
    async fn record_agent_shutdown(&mut self) {
        let command = self.view().addressed(Command::EndAgent(self.instance));
        if let Err(error) = self.sessions.proposer.propose(command).await {
            // The leader still notices the agent's shutdown a few seconds later, from the missing heartbeats.
            tracing::debug!(container_instance = %self.instance, %error, "cannot record an agent's shutdown");
        }
    }

    async fn on_manifest_reply(&mut self, reply: &pb::ManifestReply) -> Result<(), EndReason> {
        match reply.verdict() {
            pb::manifest_reply::Verdict::Gap => {
                self.sent = SentManifest::default();
                self.send_first_manifest().await
            }
            pb::manifest_reply::Verdict::Refused => {
                // No retry is needed: the next change sends a new manifest.
                tracing::info!(
                    container_instance = %self.instance,
                    generation = reply.generation,
                    reason = reply.reason,
                    "an agent rejected a manifest"
                );
                Ok(())
            }
            pb::manifest_reply::Verdict::Accepted | pb::manifest_reply::Verdict::Unspecified => Ok(()),
        }
    }

    async fn confirm(&mut self, candidates: &pb::StopCandidates) -> Result<(), EndReason> {
        // Tell the agent to stop tasks only after a linearizable read. Stale state could lack a task that should run.
        let Ok(view) = self.sessions.consensus.linearize().await else { return Ok(()) };
        let view = view.in_region(self.region.as_ref());

        self.deferred.pending = None;
        match confirm_stops(&view, self.instance, candidates) {
            Some(mut confirmation) => {
                let now = self.sessions.proposer.now();
                self.deferred.defer(&view, candidates, &mut confirmation.task_ids, now);
                self.send(controller_message::Message::StopConfirmation(confirmation)).await
            }
            None => self.send_manifest_delta().await,
        }
    }

    async fn send_first_manifest(&mut self) -> Result<(), EndReason> {
        let view = self.view();
        self.send_monitoring(&view).await?;
        self.has_manifest = true;
        let manifest = self.sent.first(&view, self.instance);
        self.send(manifest).await
    }

    /// Switches the sensor. This precedes every manifest, so that the sensor sees a new task's first action.
    async fn send_monitoring(&mut self, view: &RegionView) -> Result<(), EndReason> {
        let Some(update) = self.monitoring.next_update(view, self.instance) else { return Ok(()) };
        self.send(controller_message::Message::Monitoring(update)).await
    }

    async fn on_sensor_write(&mut self, ack: Option<pb::DetectionsAck>) -> Result<(), EndReason> {
        self.monitoring.finish_write();
        let Some(ack) = ack else { return Ok(()) };
        self.send(controller_message::Message::DetectionsAck(ack)).await
    }

    async fn send_controllers(&mut self) -> Result<(), EndReason> {
        let addresses = self.directory.borrow_and_update().to_vec();
        self.send(controller_message::Message::Controllers(pb::Controllers { addresses })).await
    }

    async fn send_network(&mut self) -> Result<(), EndReason> {
        let fleet = Arc::clone(&self.fleet.borrow_and_update());
        match self.sent_network.next_update(fleet, self.region.as_ref(), self.instance) {
            Some(message) => self.send(message).await,
            None => Ok(()),
        }
    }

    async fn send_names(&mut self) -> Result<(), EndReason> {
        let all = self.names.borrow_and_update().clone();
        match self.sent_names.next_update(&all, self.region.as_ref()) {
            Some(dns::PendingUpdate::Chunks(pieces)) => {
                for piece in pieces {
                    if piece.has_more {
                        let room = self.outbound.reserve_many(SESSION_QUEUE - MAX_QUEUED_CHUNKS + 1);
                        let room = tokio::time::timeout(SEND_TIMEOUT, room).await;
                        drop(room.map_err(|_| "the agent is not reading messages")?);
                    }
                    self.send(controller_message::Message::NamesUpdate(piece)).await?;
                }
                Ok(())
            }
            Some(dns::PendingUpdate::Legacy(names)) => {
                self.send(controller_message::Message::Names(*names)).await
            }
            None => Ok(()),
        }
    }

    async fn send_manifest_delta(&mut self) -> Result<(), EndReason> {
        if !self.has_manifest {
            return self.send_updates().await;
        }
        let view = self.view();
        self.send_monitoring(&view).await?;
        match self.sent.delta(&view, self.instance) {
            Some(delta) => self.send(controller_message::Message::ManifestDelta(delta)).await,
            None => Ok(()),
        }
    }

    fn propose_reports(&mut self) {
        if self.in_flight.is_some() || self.pending_reports.is_empty() {
            return;
        }

        let view = self.view();
        let Batch { command, sequence } = self.pending_reports.take(self.instance, &view);
        let command = command.map(|command| view.addressed(command));
        let proposer = self.sessions.proposer.clone();
        let write = async move {
            let result = match command {
                Some(command) => commit(&proposer, command).await,
                None => Ok(()),
            };
            (sequence, result)
        };
        self.in_flight = Some(write.boxed());
    }

    async fn on_proposal_result(
        &mut self,
        sequence: u64,
        result: Result<(), ProposeError>,
    ) -> Result<(), EndReason> {
        self.in_flight = None;
        match result {
            Ok(()) if sequence > 0 => {
                self.send(controller_message::Message::ReportsAck(pb::ReportsAck { sequence })).await
            }
            Ok(()) => Ok(()),
            // The reports are not acknowledged, so the agent resends them to this or another controller.
            Err(error) => {
                tracing::info!(
                    container_instance = %self.instance,
                    %error,
                    "cannot commit an agent's reports"
                );
                Err("its reports could not be recorded")
            }
        }
    }

    async fn send(&mut self, message: controller_message::Message) -> Result<(), EndReason> {
        self.check_credential().await?;
        let message = pb::ControllerMessage { message: Some(message) };
        self.outbound.send_timeout(message, SEND_TIMEOUT).await.map_err(|error| match error {
            SendTimeoutError::Timeout(_) => "the agent is not reading messages",
            SendTimeoutError::Closed(_) => "the connection was lost",
        })
    }
}

/// Awaits `future`, or stays pending forever if it is `None`.
async fn pending_or<F: Future + Unpin>(future: &mut Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
