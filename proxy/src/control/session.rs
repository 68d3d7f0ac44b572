//! The proxy's session with any controller that responds. The proxy receives routing table changes, and sends changes
//! of target health and counters.
//!
//! The proxy sends full reports until the controller has sent an incremental update, because the controller may run an
//! older Berth version that expects them. While the proxy waits for its first table it sends only heartbeats, to avoid
//! adding load to a controller that is already busy.

use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_process::entropy::Entropy;
use berth_process::net::{Connector, Rotation};
use berth_process::ops::Readiness;
use berth_process::shutdown::Shutdown;
use berth_process::telemetry::chain;
use berth_process::token::Signer;
use berth_proto::traffic::v1::proxies_client::ProxiesClient;
use berth_proto::traffic::v1::{Report, Table};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};
use tracing::{info, warn};

use crate::control::fallback;
pub(crate) use crate::control::replica::Observer;
use crate::control::replica::Replica;
use crate::control::reporter::Reporter;
use crate::limits::{REPORT_INTERVAL, TABLE_LEVEL};
use crate::millis;
use crate::traffic::Traffic;
use crate::virtual_ip::address;

/// The capacity of the queue of outgoing reports. The proxy disconnects from a controller that lets it fill up.
const OUTBOUND: usize = 8;

/// The longest time until a restarting proxy serves again, including the time to drain requests.
const RESTART_TIME: Duration = Duration::from_secs(8);

/// How long the proxy waits at shutdown for its final report to be sent.
const FINAL_REPORT_TIMEOUT: Duration = Duration::from_millis(200);

/// The proxy's session with the controllers, and the state that outlives each connection.
pub(crate) struct Session {
    pub(crate) controllers: Vec<String>,
    pub(crate) connector: Connector,
    pub(crate) signer: Signer,
    pub(crate) proxy_id: String,
    /// The id of the previous proxy process on this host.
    pub(crate) predecessor: String,
    pub(crate) host_name: String,
    pub(crate) entropy: Entropy,
    pub(crate) traffic: Traffic,
    pub(crate) replica: Replica,
    pub(crate) readiness: Readiness,
}

/// The state of one connection to a controller.
#[derive(Default)]
struct ConnectionState {
    reporter: Reporter,
    has_table: bool,
    /// Whether the controller sends incremental updates, which shows that it also understands delta reports.
    has_updates: bool,
    /// The parts of a multi-part update that have arrived so far.
    partial: Option<Table>,
    /// The revision of the last update that was applied without an error.
    revision: u64,
}

/// The reason for sending a report.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReportReason {
    /// A target may have changed. A report is sent only if some target really has, or if requests are held.
    TargetChanged,
    Applied,
    /// The proxy's periodic report to the controller, which includes its traffic counters.
    Tick,
    Heartbeat,
}

// === impl Session ===

impl Session {
    /// Creates the session of a simulated proxy. Such a proxy opens no other sockets, has no cache, and retains only
    /// the target groups that it health-checks.
    pub(crate) fn simulated(
        controllers: Vec<String>,
        connector: Connector,
        signer: Signer,
        host_name: String,
        shutdown: &Shutdown,
        observer: Observer,
    ) -> Self {
        let entropy = Entropy::system();
        let mut replica = Replica::default();
        replica.observer = Some(observer);
        replica.is_sparse = true;

        Self {
            controllers,
            connector,
            signer,
            proxy_id: format!("{:032x}", entropy.u128()),
            predecessor: String::new(),
            host_name,
            entropy,
            traffic: Traffic::simulated(shutdown.child()),
            replica,
            readiness: Readiness::new(),
        }
    }

    /// Makes a simulated proxy retain its whole table, as a real proxy does.
    pub(crate) fn with_full_table(mut self) -> Self {
        self.replica.is_sparse = false;
        self
    }

    /// Keeps a session open until shutdown, trying the controllers in turn.
    pub(crate) async fn run(mut self, token: CancellationToken) {
        let traffic = self.traffic.clone();
        tokio::select! {
            // Cancel-safe: the other branch never completes.
            () = Box::pin(self.connect(token)) => {}
            // Cancel-safe: this branch is cancelled only when the proxy shuts down.
            () = fallback::watch(&traffic) => {}
        }
    }

    async fn connect(&mut self, token: CancellationToken) {
        let mut backoff =
            Backoff::new(Duration::from_millis(100), Duration::from_secs(5), self.entropy.clone());
        let mut rotation = Rotation::new(self.controllers.clone(), self.entropy.below(1 << 16));
        while let Some(address) = rotation.advance() {
            let controller = address.as_str();
            let mut connection_state = ConnectionState::default();
            let ended = self.run_connection(controller, &mut rotation, &mut connection_state, &token).await;
            self.traffic.set_has_session(false);
            if token.is_cancelled() {
                return;
            }

            info!(controller, error = %chain(&ended), "no controller session; serving the last configuration");
            if ended.code() == tonic::Code::Unauthenticated {
                self.signer.request_refresh(controller);
            }
            if ended.code() == tonic::Code::AlreadyExists {
                // A copy of a host must not go on with the original's listeners and virtual IPs.
                self.replica.apply(Table::default(), &self.traffic);
                self.readiness.set_ready(false, ended.message());
            }

            if connection_state.has_table {
                backoff.reset();
            }
            token.run_until_cancelled(sleep(backoff.next_delay())).await;
        }
    }

    /// Runs one session with `controller`, and returns the reason that it ended.
    async fn run_connection(
        &mut self,
        controller: &str,
        rotation: &mut Rotation,
        connection_state: &mut ConnectionState,
        token: &CancellationToken,
    ) -> Status {
        // Updates are split into parts, but a message can still have any size: it may hold one large entry, or a full
        // table from a controller of an older Berth version.
        let connector = self.connector.clone();
        let own = connector.channel(controller);
        let mut client = ProxiesClient::with_interceptor(own.clone(), self.signer.clone())
            .max_decoding_message_size(usize::MAX);

        let (sender, reports) = mpsc::channel(OUTBOUND);
        let mut first = Report {
            digests: self.replica.digests(),
            boot_id: berth_process::boot::id(),
            ..self.report(connection_state, ReportReason::Tick)
        };
        first.target_groups.retain(|group| group.requests > 0);
        if sender.try_send(first).is_err() {
            return Status::internal("cannot queue the first report");
        }

        let channel =
            |address: &str| if address == controller { own.clone() } else { connector.channel(address) };
        // Cancel-safe: dropping the call only means that the session is never opened, and probes change nothing.
        let begun = tokio::select! {
            begun = client.session(ReceiverStream::new(reports)) => begun,
            () = Box::pin(rotation.until_hung(controller, &channel)) => {
                Err(Status::unavailable("the controller does not serve, but another one does"))
            }
            () = token.cancelled() => Err(Status::cancelled("the proxy is shutting down")),
        };
        let mut tables = match begun {
            Ok(response) => response.into_inner(),
            Err(status) => return status,
        };

        let mut ticks = interval(REPORT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.reset();
        let traffic = self.traffic.clone();
        let mut reported = Instant::now();
        loop {
            let every = millis(self.replica.heartbeat_ms());
            let beat = (connection_state.has_table && !every.is_zero()).then_some(every);
            // A burst of changes must not fill the queue. Changes that are held back go into a later report.
            let has_room = sender.capacity() > OUTBOUND / 2;
            let occasion = tokio::select! {
                // Cancel-safe: a message that was not returned stays in the stream.
                table = tables.message() => match table {
                    Ok(Some(table)) => {
                        if !self.receive(table, connection_state, controller) || !has_room {
                            continue;
                        }
                        ReportReason::Applied
                    }
                    Ok(None) => return Status::unavailable("the controller ended the session"),
                    Err(status) => return status,
                },
                // Cancel-safe: the changed groups stay listed until a report takes them.
                () = traffic.changed_groups().wait(), if has_room && connection_state.has_table => ReportReason::TargetChanged,
                // Cancel-safe: a cancelled `tick` does not consume the tick.
                _ = ticks.tick() => if connection_state.has_table { ReportReason::Tick } else { ReportReason::Heartbeat },
                // Cancel-safe: if another branch sends a report first, that report serves as the heartbeat.
                () = sleep_until(reported + beat.unwrap_or(REPORT_INTERVAL)), if beat.is_some() => ReportReason::Heartbeat,
                // Cancel-safe: the token stays cancelled.
                () = token.cancelled() => {
                    self.announce_restart(connection_state, &sender, &mut tables).await;
                    return Status::cancelled("the proxy is shutting down");
                }
            };

            let report = self.report(connection_state, occasion);
            let is_empty = report.is_delta && report.targets.is_empty() && report.waking.is_empty();
            if occasion == ReportReason::TargetChanged && is_empty {
                continue;
            }
            if sender.try_send(report).is_err() {
                return Status::unavailable("the controller is not reading reports");
            }
            reported = Instant::now();
        }
    }

    /// Applies a message from the controller. Returns whether it completed a table or an update.
    fn receive(&mut self, table: Table, connection_state: &mut ConnectionState, controller: &str) -> bool {
        let Some(table) = assemble(&mut connection_state.partial, table) else { return false };
        if !std::mem::replace(&mut connection_state.has_table, true) {
            self.signer.request_refresh(controller);
            info!(controller, "received the routing table from a controller");
        }

        let revision = table.update.as_ref().map(|update| update.revision);
        let had_error = self.replica.error().is_some();
        self.traffic.set_has_session(true);
        self.replica.apply(table, &self.traffic);
        connection_state.has_updates = revision.is_some();
        match self.replica.error() {
            None => {
                connection_state.revision = revision.unwrap_or_default();
                self.readiness.set_ready(true, "serving");
            }
            Some(error) if !had_error => {
                warn!(
                    controller,
                    error, "cannot apply a routing table update; serving the rest of the table"
                );
                self.readiness.set_ready(false, "the routing table is incomplete");
            }
            Some(_) => {}
        }
        true
    }

    fn report(&self, connection_state: &mut ConnectionState, report_reason: ReportReason) -> Report {
        if report_reason == ReportReason::Heartbeat {
            return Report { is_beat: true, ..Report::default() };
        }
        let mut report = if connection_state.has_updates {
            connection_state.reporter.delta(&self.traffic)
        } else {
            Report {
                proxy_id: self.proxy_id.clone(),
                host_name: self.host_name.clone(),
                level: TABLE_LEVEL,
                predecessor: self.predecessor.clone(),
                can_hold: address::is_allowed(),
                ..connection_state.reporter.full(&self.traffic)
            }
        };

        let routes = self.traffic.routes();
        if report_reason == ReportReason::Tick {
            report.activity = Some(self.traffic.sample_activity());
            report.stale_key_sets = routes.take_stale_key_sets();
            if report.is_delta {
                connection_state.reporter.add_counters(&self.traffic, &mut report);
            }
        }
        Report {
            revision: connection_state.revision,
            error: self.replica.error().unwrap_or_default().to_owned(),
            waking: self.traffic.waking(),
            proofs: routes.acme_responses.keys().cloned().collect(),
            ..report
        }
    }

    /// At shutdown, reports to the controller when the proxy will serve again. Does nothing unless the listening
    /// sockets stay open across the restart, which makes clients wait for the new process.
    async fn announce_restart(
        &self,
        connection_state: &mut ConnectionState,
        sender: &mpsc::Sender<Report>,
        tables: &mut Streaming<Table>,
    ) {
        if !self.traffic.sockets().are_stored() {
            return;
        }

        let back_within_ms = u32::try_from(RESTART_TIME.as_millis()).unwrap_or(u32::MAX);
        let report = Report { back_within_ms, ..self.report(connection_state, ReportReason::Tick) };
        if sender.try_send(report).is_ok() {
            // Wait for the controller's next routing table message, so that the report has time to be sent.
            let _ = timeout(FINAL_REPORT_TIMEOUT, tables.message()).await;
        }
    }
}

/// Collects the parts of an update. Returns a full table or a complete update, or `None` if more parts follow.
fn assemble(partial: &mut Option<Table>, mut next: Table) -> Option<Table> {
    let has_more = next.update.as_ref().is_some_and(|update| update.has_more);
    if let Some(mut first) = partial.take()
        && let Some(update) = next.update.take()
    {
        first.update.get_or_insert_default().entries.extend(update.entries);
        next = first;
    }
    if has_more {
        *partial = Some(next);
        return None;
    }
    Some(next)
}

#[cfg(test)]
mod tests;
