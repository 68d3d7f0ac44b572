//! The proxy's session with any controller that responds. The proxy receives routing table changes, and sends changes
//! of target health and counters.
//!
//! A controller that has not sent an incremental update yet may run an older Berth version, which expects full reports.
//! While the proxy waits for its first table it sends only heartbeats, because a controller that delays the table is
//! busy.

use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_process::entropy::Entropy;
use berth_process::net::Connector;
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
use crate::limits::{REPORT, TABLE_LEVEL};
use crate::millis;
use crate::traffic::Traffic;
use crate::virtual_ip::address;

/// The capacity of the queue of outgoing reports. The proxy disconnects from a controller that lets it fill up.
const OUTBOUND: usize = 8;

/// The longest time until a restarting proxy serves again, including the time to drain requests.
const BACK: Duration = Duration::from_secs(8);

/// How long the proxy waits at shutdown for its final report to be sent.
const PARTING: Duration = Duration::from_millis(200);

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
struct Exchange {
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
enum Occasion {
    /// A target may have changed. A report is sent only if some target really has.
    News,
    Applied,
    /// The proxy's periodic report to the controller, which includes its traffic counters.
    Tick,
    Beat,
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
        let (entropy, mut replica) = (Entropy::system(), Replica::default());
        (replica.observer, replica.is_sparse) = (Some(observer), true);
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
    pub(crate) fn keeping_everything(mut self) -> Self {
        self.replica.is_sparse = false;
        self
    }

    /// Keeps a session open until shutdown, trying the controllers in turn.
    pub(crate) async fn run(mut self, token: CancellationToken) {
        let traffic = self.traffic.clone();
        tokio::select! {
            // Cancel-safe: the other branch never completes.
            () = Box::pin(self.connect(token)) => {}
            // Cancel-safe: the proxy is shutting down.
            () = fallback::watch(&traffic) => {}
        }
    }

    async fn connect(&mut self, token: CancellationToken) {
        let mut backoff =
            Backoff::new(Duration::from_millis(100), Duration::from_secs(5), self.entropy.clone());
        let begin = usize::try_from(self.entropy.below(1 << 16)).unwrap_or(0);
        for controller in self.controllers.clone().iter().cycle().skip(begin) {
            let mut exchange = Exchange::default();
            let ended = self.hold(controller, &mut exchange, &token).await;
            self.traffic.set_told(false);
            if token.is_cancelled() {
                return;
            }
            info!(controller, error = %chain(&ended), "no controller session; serving the last configuration");
            if ended.code() == tonic::Code::Unauthenticated {
                self.signer.request_refresh(controller);
            }
            if exchange.has_table {
                backoff.reset();
            }
            token.run_until_cancelled(sleep(backoff.next_delay())).await;
        }
    }

    /// Runs one session with `controller`, and returns the reason that it ended.
    async fn hold(&mut self, controller: &str, exchange: &mut Exchange, token: &CancellationToken) -> Status {
        // Updates are split into parts, but a message can still have any size: it may hold one large entry, or a full
        // table from a controller of an older Berth version.
        let mut client =
            ProxiesClient::with_interceptor(self.connector.channel(controller), self.signer.clone())
                .max_decoding_message_size(usize::MAX);
        let (sender, reports) = mpsc::channel(OUTBOUND);
        let mut first = Report { digests: self.replica.digests(), ..self.report(exchange, Occasion::Tick) };
        first.target_groups.retain(|group| group.requests > 0);
        if sender.try_send(first).is_err() {
            return Status::internal("cannot queue the first report");
        }
        let begun = token.run_until_cancelled(client.session(ReceiverStream::new(reports))).await;
        let mut tables = match begun {
            Some(Ok(answer)) => answer.into_inner(),
            Some(Err(status)) => return status,
            None => return Status::cancelled("the proxy is shutting down"),
        };
        let mut ticks = interval(REPORT);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.reset();
        let (traffic, mut reported) = (self.traffic.clone(), Instant::now());
        loop {
            let beat =
                Some(millis(self.replica.beat_ms())).filter(|every| exchange.has_table && !every.is_zero());
            // A burst of changes must not fill the queue. Changes that are held back go into a later report.
            let has_room = sender.capacity() > OUTBOUND / 2;
            let occasion = tokio::select! {
                // Cancel-safe: a message that was not returned stays in the stream.
                table = tables.message() => match table {
                    Ok(Some(table)) => {
                        if !self.receive(table, exchange, controller) || !has_room {
                            continue;
                        }
                        Occasion::Applied
                    }
                    Ok(None) => return Status::unavailable("the controller ended the session"),
                    Err(status) => return status,
                },
                // Cancel-safe: the changed groups stay listed until a report takes them.
                () = traffic.news().wait(), if has_room && exchange.has_table => Occasion::News,
                // Cancel-safe: a cancelled `tick` does not consume the tick.
                _ = ticks.tick() => if exchange.has_table { Occasion::Tick } else { Occasion::Beat },
                // Cancel-safe: if another branch sends a report first, that report serves as the heartbeat.
                () = sleep_until(reported + beat.unwrap_or(REPORT)), if beat.is_some() => Occasion::Beat,
                // Cancel-safe: the token stays cancelled.
                () = token.cancelled() => {
                    self.part(exchange, &sender, &mut tables).await;
                    return Status::cancelled("the proxy is shutting down");
                }
            };
            let report = self.report(exchange, occasion);
            if occasion == Occasion::News && report.is_delta && report.targets.is_empty() {
                continue;
            }
            if sender.try_send(report).is_err() {
                return Status::unavailable("the controller is not reading reports");
            }
            reported = Instant::now();
        }
    }

    /// Applies a message from the controller. Returns whether it completed a table or an update.
    fn receive(&mut self, table: Table, exchange: &mut Exchange, controller: &str) -> bool {
        let Some(table) = assemble(&mut exchange.partial, table) else { return false };
        if !std::mem::replace(&mut exchange.has_table, true) {
            self.signer.request_refresh(controller);
            info!(controller, "received the routing table from a controller");
        }
        let revision = table.update.as_ref().map(|update| update.revision);
        let had_error = self.replica.error().is_some();
        self.traffic.set_told(true);
        self.replica.apply(table, &self.traffic);
        exchange.has_updates = revision.is_some();
        match self.replica.error() {
            None => {
                exchange.revision = revision.unwrap_or_default();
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

    fn report(&self, exchange: &mut Exchange, occasion: Occasion) -> Report {
        if occasion == Occasion::Beat {
            return Report { is_beat: true, ..Report::default() };
        }
        let mut report = if exchange.has_updates {
            exchange.reporter.delta(&self.traffic)
        } else {
            Report {
                proxy_id: self.proxy_id.clone(),
                host_name: self.host_name.clone(),
                level: TABLE_LEVEL,
                predecessor: self.predecessor.clone(),
                can_hold: address::is_allowed(),
                ..exchange.reporter.whole(&self.traffic)
            }
        };
        let routes = self.traffic.routes();
        if occasion == Occasion::Tick {
            report.stale_key_sets = routes.take_stale_key_sets();
            if report.is_delta {
                exchange.reporter.add_counters(&self.traffic, &mut report);
            }
        }
        Report {
            revision: exchange.revision,
            error: self.replica.error().unwrap_or_default().to_owned(),
            proofs: routes.proofs.keys().cloned().collect(),
            ..report
        }
    }

    /// At shutdown, reports to the controller when the proxy will serve again. Does nothing unless the listening
    /// sockets stay open across the restart, which makes clients wait for the new process.
    async fn part(
        &self,
        exchange: &mut Exchange,
        sender: &mpsc::Sender<Report>,
        tables: &mut Streaming<Table>,
    ) {
        if self.traffic.sockets().are_kept() {
            let back_within_ms = u32::try_from(BACK.as_millis()).unwrap_or(u32::MAX);
            if sender.try_send(Report { back_within_ms, ..self.report(exchange, Occasion::Tick) }).is_ok() {
                // Wait for the controller's next routing table message, so that the report has time to be sent.
                let _ = timeout(PARTING, tables.message()).await;
            }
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
