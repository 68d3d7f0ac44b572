//! Runs an open session: applies the controller's messages, and sends the reports in the outbox.

use std::time::Duration;

use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::agent_message::Message as Up;
use berth_proto::agent::v1::controller_message::Message as Down;
use berth_proto::rpc::Portable as _;
use berth_types::task_network::update::merge;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::address_book::AddressBook;
use super::identity::{Exchange, ManifestSummary};
use super::logs::Logs;
use super::prefetch::Prefetch;
use super::resume::RetainedState;
use super::{Error, Parts, usage};
use crate::channels::Client;
use crate::ledger::Verdict;
use crate::{lease, limits, monitor};

pub(super) mod disk;

/// The heartbeat interval if the controller specifies none.
const DEFAULT_HEARTBEAT: Duration = Duration::from_secs(1);
/// The minimum heartbeat interval. A shorter one would only waste CPU.
const MIN_HEARTBEAT: Duration = Duration::from_millis(50);
/// The number of heartbeat intervals without a message after which the peer is considered dead. The controller uses the
/// same number.
const MAX_MISSED_HEARTBEATS: u32 = 3;
/// How long to wait for the controller to close the session when the agent shuts down.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);
/// How much of the outbound channel's capacity is reserved for heartbeats and replies. Reports cannot use it.
const RESERVED_SLOTS: usize = 4;

pub(super) struct Stream<'a> {
    parts: &'a Parts,
    address_book: &'a mut AddressBook,
    sender: mpsc::Sender<Box<wire::AgentMessage>>,
    logs: Logs,
    /// The address of this session's controller.
    controller: &'a str,
    prefetch: Prefetch,
    monitoring: monitor::Link<'a>,
    retained: &'a mut RetainedState,
    /// The pieces received so far of an incomplete DNS names update.
    names: Vec<u8>,
    /// The host health that was last reported in this session.
    health: wire::HostHealth,
    boot: wire::BootReport,
    identity: Exchange,
    heartbeat_interval: Duration,
    last_received_at: Instant,
    /// The number of heartbeats sent since `last_received_at`. Counting heartbeats instead of elapsed time means that a stall
    /// of this process is not mistaken for a silent controller.
    missed_heartbeats: u32,
    /// Whether the controller has ever sent a heartbeat in this session. A silent controller is considered dead only if
    /// this is true.
    peer_sends_heartbeats: bool,
    /// When to send the current batch of reports.
    send_at: Option<Instant>,
    /// When reports were last sent. A report that follows a quiet period is sent at once.
    last_sent_at: Instant,
    /// When to resend unacknowledged reports.
    resend_at: Option<Instant>,
}

// === impl Stream ===

impl<'a> Stream<'a> {
    pub(super) fn new(
        parts: &'a Parts,
        address_book: &'a mut AddressBook,
        retained: &'a mut RetainedState,
        controller: &'a str,
        client: Client,
        sender: mpsc::Sender<Box<wire::AgentMessage>>,
        welcome: &wire::Welcome,
    ) -> Self {
        let interval = match welcome.heartbeat_interval_ms {
            0 => DEFAULT_HEARTBEAT,
            ms => Duration::from_millis(ms.into()).max(MIN_HEARTBEAT),
        };
        let now = Instant::now();
        Self {
            parts,
            address_book,
            sender,
            controller,
            logs: Logs::new(client, parts.engine.clone(), parts.runtime.clone(), parts.shutdown.child()),
            prefetch: Prefetch::new(parts.images.clone(), parts.shutdown.child()),
            monitoring: monitor::Link::new(&parts.monitor),
            retained,
            names: Vec::new(),
            health: wire::HostHealth::default(),
            boot: wire::BootReport::default(),
            identity: Exchange::default(),
            heartbeat_interval: interval,
            last_received_at: now,
            missed_heartbeats: 0,
            peer_sends_heartbeats: false,
            send_at: Some(now),
            last_sent_at: now,
            resend_at: None,
        }
    }

    pub(super) async fn run(
        mut self,
        mut inbound: tonic::Streaming<wire::ControllerMessage>,
        token: &CancellationToken,
    ) -> Result<(), Error> {
        let mut heartbeat = tokio::time::interval(self.heartbeat_interval);
        heartbeat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut silent_peers = self.parts.health.silent_peers();

        loop {
            tokio::select! {
                biased;
                // Cancel-safe: the token stays cancelled.
                () = token.cancelled() => {
                    self.send_goodbye(inbound).await;
                    return Ok(());
                }
                // Cancel-safe: a missed tick fires immediately on the next poll. This branch precedes incoming
                // messages, so that a long update does not delay heartbeats.
                _ = heartbeat.tick() => {
                    self.send_heartbeat()?;
                    self.request_lease();
                    self.send_monitoring();
                }
                // Cancel-safe: the write is stored in `self`.
                verdict = self.retained.overdue.ended() => self.catch_up(verdict?).await?,
                // Cancel-safe: a partly read message stays in the stream's buffer.
                message = inbound.message() => match message? {
                    Some(message) => self.receive(message).await?,
                    None => return Err(Error::Ended),
                },
                // Cancel-safe: an unconsumed notification is retained for the next wait.
                () = self.parts.outbox.changed(), if self.send_at.is_none() => {
                    self.send_at = Some(self.last_sent_at + self.parts.report_delay);
                }
                // Cancel-safe: an unconsumed notification is retained for the next wait.
                () = self.parts.usage.sampled() => self.send_usage()?,
                // Cancel-safe: an unconsumed notification is retained for the next wait.
                () = self.monitoring.changed() => self.send_monitoring(),
                // Cancel-safe: `changed` marks a value as seen only when it completes.
                Ok(()) = silent_peers.changed(), if self.sender.capacity() > RESERVED_SLOTS => {
                    self.push(Up::SilentPeers(silent_peers.borrow_and_update().clone()))?;
                }
                // Cancel-safe: the deadline is stored in `self`.
                () = sleep_until(self.send_at) => self.send(),
                // Cancel-safe: the deadline is stored in `self`.
                () = sleep_until(self.resend_at) => {
                    tracing::info!(reports = self.parts.outbox.backlog(), "reports are not acknowledged; sending them again");
                    self.resend_at = None;
                    self.parts.outbox.resend();
                }
            }
        }
    }

    /// Notifies the controller that the agent is shutting down, so that no new tasks are placed here, and waits briefly
    /// for the session to close.
    async fn send_goodbye(self, mut inbound: tonic::Streaming<wire::ControllerMessage>) {
        if self.push(Up::Goodbye(wire::Goodbye {})).is_err() {
            return;
        }
        // Closing the outbound stream ends the session even with a controller that does not understand `Goodbye`.
        drop(self.sender);
        let ended = async { while let Ok(Some(_)) = inbound.message().await {} };
        // Cancel-safe: incoming messages are discarded.
        let _ = tokio::time::timeout(GOODBYE_TIMEOUT, ended).await;
    }

    async fn receive(&mut self, message: wire::ControllerMessage) -> Result<(), Error> {
        self.last_received_at = Instant::now();
        self.missed_heartbeats = 0;
        self.retained.record_digests(&message);

        if self.parts.simulated_network.as_ref().is_some_and(|network| network.consume(&message)) {
            return Ok(());
        }

        let Some(message) = message.message else {
            // The controller is newer than this agent, and has sent an unknown type of message.
            return Ok(());
        };
        if self.retained.overdue.skips(&message) {
            return Ok(());
        }

        match message {
            Down::Manifest(manifest) => {
                let ledger = self.parts.ledger.clone();
                self.store_manifest(Box::pin(async move { ledger.accept(manifest).await })).await?;
            }
            Down::ManifestDelta(delta) => {
                let ledger = self.parts.ledger.clone();
                self.store_manifest(Box::pin(async move { ledger.accept_delta(delta).await })).await?;
            }
            Down::ReportsAck(ack) => {
                let acknowledged = self.parts.outbox.acknowledge(ack.sequence);
                self.parts.metrics.acknowledged(acknowledged.len());
                self.parts.engine.acknowledge(acknowledged).await;
                self.expect_acknowledgement(true);
            }
            Down::StopConfirmation(confirmation) => self.parts.engine.confirm(confirmation).await,
            Down::Lease(lease) => self.renew_lease(lease).await,
            Down::OpenLogs(request) => self.logs.open(request),
            Down::OpenConduit(request) => {
                // This may be a backup. Raising the counter makes a later rollback of the disk to before that backup
                // noticeable.
                if request.task_id.is_empty() {
                    self.parts.identity.raise_soon();
                }
                self.parts.exec_streams.open(self.controller, request);
            }
            Down::CloseLogs(request) => self.logs.close(&request.request_id),
            Down::Prefetch(wanted) => self.prefetch.set_images(wanted),
            Down::ReadUsage(wire::ReadUsage { request_id, disks: Some(disks), .. }) => {
                usage::read_disks(self.parts, request_id, disks.prune, self.sender.clone());
            }
            Down::ReadUsage(question) => {
                let response = usage::read_usage(self.parts, question).await;
                match self.push(Up::Usage(response)) {
                    // Drop the response if the channel is full. The caller will retry.
                    Err(Error::OutboundFull) => {}
                    result => result?,
                }
            }
            Down::Controllers(controllers) => {
                if let Some(reported) = self.address_book.learn(controllers.addresses) {
                    self.parts.task_controllers.set_addresses(self.address_book.all());
                    self.parts.store_controllers(reported).await;
                }
                let known = self.address_book.all();
                if self.parts.address.reconsider(&known).await {
                    return Err(Error::AddressChosen);
                }
            }
            Down::Network(whole) => {
                self.retained.network = whole;
                self.apply_network();
            }
            Down::NetworkDelta(delta) => {
                merge(&mut self.retained.network, delta);
                self.apply_network();
            }
            Down::Names(news) => self.apply_names(news, &[]),
            Down::NamesUpdate(piece) => {
                if let Err(error) = self.add_names(piece) {
                    // The digests already count this update, so the next session has to ask for all names.
                    self.retained.digests.names.clear();
                    return Err(error);
                }
            }
            Down::Monitoring(monitoring) => self.monitoring.configure(monitoring),
            Down::DetectionsAck(ack) => self.monitoring.acknowledge(ack),
            Down::Identity(check) => self.identity.check = Some(check),
            Down::Orders(orders) => {
                self.parts.health.set_public_ports(&orders.public_ports);
                self.parts.autonomy.remember_floating_ips(&orders.floating_ips);
                self.parts.system.set_orders(Some(orders));
            }
            Down::Heartbeat(_) => self.peer_sends_heartbeats = true,
            // Ignore a repeated welcome.
            Down::Welcome(_) => {}
        }
        Ok(())
    }

    /// Buffers a piece of a DNS names update. The update is applied when its last piece arrives, so the resolver never
    /// sees a partial one.
    fn add_names(&mut self, mut piece: wire::NamesUpdate) -> Result<(), Error> {
        self.names.append(&mut piece.names);
        if self.names.len() > limits::MESSAGE_BYTES {
            return Err(Error::InvalidNames);
        }
        if !piece.has_more {
            let news =
                wire::Names::read(&std::mem::take(&mut self.names)).map_err(|_| Error::InvalidNames)?;
            self.apply_names(news, &piece.replaced_parts);
        }
        Ok(())
    }

    fn apply_names(&self, mut news: wire::Names, replaced_parts: &[u32]) {
        let Some(names) = &self.parts.names else { return };
        names.add_replaced(replaced_parts, &mut news);
        if let Some(network) = &self.parts.network {
            network.follow_aliases(&news);
        }
        names.apply_update(news);
    }

    fn apply_network(&self) {
        if let Some(network) = &self.parts.network {
            network.apply_update(&self.retained.network);
            self.parts.autonomy.remember_network(&self.retained.network);
        }
    }

    async fn apply_verdict(&mut self, verdict: Verdict) -> Result<(), Error> {
        let reply = verdict.reply;
        if reply.verdict() == wire::manifest_reply::Verdict::Refused {
            self.parts.metrics.manifest_rejected();
            tracing::warn!(generation = reply.generation, reason = reply.reason, "manifest rejected");
        }
        self.push(Up::ManifestReply(reply))?;
        if let Some(set) = verdict.set {
            self.parts.engine.apply_manifest(set).await;
        }
        Ok(())
    }

    fn send_heartbeat(&mut self) -> Result<(), Error> {
        self.missed_heartbeats = self.missed_heartbeats.saturating_add(1);
        if self.peer_sends_heartbeats && self.missed_heartbeats > MAX_MISSED_HEARTBEATS {
            return Err(Error::HeartbeatTimeout { silent_ms: self.last_received_at.elapsed().as_millis() });
        }

        if self.send_at.is_none() && self.sender.capacity() > RESERVED_SLOTS {
            // Send any reports that were held back while the channel was full.
            self.send_at = Some(Instant::now());
        }

        if self.parts.runtime.observed_host().is_some_and(|host| !self.parts.inventory.is_current(&host)) {
            return Err(Error::RuntimeChanged);
        }
        if self.parts.follow_address(self.address_book) {
            return Err(Error::AddressChosen);
        }

        self.send_identity();
        self.parts.health.note_progress();
        disk::require_lease_file(self.parts)?;

        let health = self.parts.health.current();
        if health != self.health && self.push(Up::Health(health.clone())).is_ok() {
            self.health = health;
        }

        let boot = self.parts.system.report();
        if boot != self.boot {
            match self.push(Up::Boot(boot.clone())) {
                // A heartbeat before the first report would mean that this agent is too old to send any.
                Err(Error::OutboundFull) => return Ok(()),
                result => result?,
            }
            self.boot = boot;
        }

        match self.push(Up::Heartbeat(wire::Heartbeat {})) {
            // Skip the heartbeat if the channel is full. The connection's keepalive pings detect a dead peer.
            Err(Error::OutboundFull) => Ok(()),
            result => result,
        }
    }

    fn send_identity(&mut self) {
        let manifest = self.parts.ledger.manifest();
        let has_volumes = manifest.tasks.values().any(|task| !task.volumes.is_empty());
        let summary = ManifestSummary { generation: manifest.generation, has_volumes };
        if let Some(claim) = self.parts.identity.on_heartbeat(&mut self.identity, summary)
            && self.push(Up::Identity(claim.clone())).is_ok()
        {
            self.identity.sent = claim;
        }
    }

    /// Requests a renewal of the host's lease. Only hosts that run tasks of `atMostOne` services need a lease.
    fn request_lease(&self) {
        if self.parts.ledger.manifest().tasks.values().any(|task| task.is_fenced) {
            let requested_at_ms = u64::try_from(lease::now().unwrap_or_default().as_millis()).unwrap_or(0);
            // If the send fails, the next heartbeat retries.
            let _ = self.push(Up::RenewLease(wire::Lease { requested_at_ms }));
        }
    }

    fn send(&mut self) {
        self.send_at = None;
        let mut has_sent = false;
        while self.sender.capacity() > RESERVED_SLOTS {
            let Some(message) = self.parts.outbox.next_message() else { break };
            has_sent = true;
            self.last_sent_at = Instant::now();
            // The channel has room, so this fails only if the session has ended. The next session then resends all
            // unacknowledged reports.
            let _ = self.push(message);
        }
        self.expect_acknowledgement(has_sent);
    }

    /// Sends the latest resource usage samples. They are skipped if the channel is nearly full, because new samples
    /// follow in the next sampling period.
    fn send_usage(&self) -> Result<(), Error> {
        let mut reported = self.parts.usage.latest(self.parts.clock.unix_ms());
        if let Some(host) = &mut reported.host {
            host.manifest_generation = self.parts.ledger.manifest().generation;
        }

        let is_empty = reported.tasks.is_empty() && reported.host.is_none();
        if is_empty || self.sender.capacity() <= RESERVED_SLOTS {
            return Ok(());
        }
        self.push(Up::Samples(reported))
    }

    fn send_monitoring(&mut self) {
        while self.sender.capacity() > RESERVED_SLOTS
            && let Some(message) = self.monitoring.next_message()
        {
            // This fails only if the session has ended, and the next one sends everything again.
            let _ = self.push(message);
        }
    }

    fn expect_acknowledgement(&mut self, anew: bool) {
        if !self.parts.outbox.is_unacknowledged() {
            self.resend_at = None;
        } else if anew || self.resend_at.is_none() {
            self.resend_at = Some(Instant::now() + limits::ACKNOWLEDGEMENT_TIMEOUT);
        }
    }

    fn push(&self, message: Up) -> Result<(), Error> {
        match self.sender.try_send(Box::new(wire::AgentMessage { message: Some(message) })) {
            Ok(()) => Ok(()),
            Err(mpsc::error::TrySendError::Full(_)) => Err(Error::OutboundFull),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(Error::Ended),
        }
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
