//! The session with a controller: whichever answers. Tables come down, and how targets are goes up.

use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_process::entropy::Entropy;
use berth_process::net::Connector;
use berth_process::ops::Readiness;
use berth_process::telemetry::chain;
use berth_process::token::Signer;
use berth_proto::traffic::v1::proxies_client::ProxiesClient;
use berth_proto::traffic::v1::{Report, Table};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};
use tracing::info;

use crate::control::cache::Kept;
use crate::limits::{REPORT, TABLE_LEVEL};
use crate::millis;
use crate::traffic::Traffic;
use crate::virtual_ip::address;

/// Reports that wait to be sent. A controller that does not read them is left.
const OUTBOUND: usize = 8;

/// When a proxy that is restarted is there again, at the latest: requests end first.
const BACK: Duration = Duration::from_secs(8);

/// How long the last word takes to be sent.
const PARTING: Duration = Duration::from_millis(200);

/// What a session is made of.
pub(crate) struct Session {
    pub(crate) controllers: Vec<String>,
    pub(crate) connector: Connector,
    pub(crate) signer: Signer,
    pub(crate) proxy_id: String,
    /// The id of the proxy that was here before.
    pub(crate) predecessor: String,
    pub(crate) host_name: String,
    pub(crate) entropy: Entropy,
    pub(crate) traffic: Traffic,
    pub(crate) kept: Kept,
    pub(crate) readiness: Readiness,
}

// === impl Session ===

impl Session {
    /// Keeps a session open until the end, with one controller after the other.
    pub(crate) async fn run(self, token: CancellationToken) {
        let mut backoff =
            Backoff::new(Duration::from_millis(100), Duration::from_secs(5), self.entropy.clone());
        let begin = usize::try_from(self.entropy.below(1 << 16)).unwrap_or(0);
        for controller in self.controllers.iter().cycle().skip(begin) {
            let (ended, had_table) = self.hold(controller, &token).await;
            self.traffic.set_told(false);
            if token.is_cancelled() {
                return;
            }
            info!(controller, error = %chain(&ended), "no controller session; serving the last configuration");
            if ended.code() == tonic::Code::Unauthenticated {
                self.signer.request_refresh(controller);
            }
            if had_table {
                backoff.reset();
            }
            token.run_until_cancelled(sleep(backoff.next_delay())).await;
        }
    }

    /// One session until its end, and whether a table came.
    async fn hold(&self, controller: &str, token: &CancellationToken) -> (Status, bool) {
        let mut client =
            ProxiesClient::with_interceptor(self.connector.channel(controller), self.signer.clone());
        let (sender, reports) = mpsc::channel(OUTBOUND);
        if sender.try_send(self.report()).is_err() {
            return (Status::internal("cannot queue the first report"), false);
        }
        let begun = token.run_until_cancelled(client.session(ReceiverStream::new(reports))).await;
        let mut tables = match begun {
            Some(Ok(answer)) => answer.into_inner(),
            Some(Err(status)) => return (status, false),
            None => return (Status::cancelled("the proxy is shutting down"), false),
        };
        let mut ticks = interval(REPORT);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut had_table, mut beat, mut is_beat) = (false, None, false);
        loop {
            tokio::select! {
                // Cancel-safe: a message that was not returned stays in the stream.
                table = tables.message() => match table {
                    Ok(Some(table)) => {
                        if !had_table {
                            self.signer.request_refresh(controller);
                            info!(controller, "a controller says what to serve");
                        }
                        let table = self.kept.carry_over(table);
                        had_table = true;
                        self.traffic.set_told(true);
                        self.traffic.serve(&table);
                        beat = Some(millis(table.beat_ms)).filter(|every| !every.is_zero());
                        self.kept.store(&table);
                        self.readiness.set_ready(true, "serving");
                        continue;
                    }
                    Ok(None) => return (Status::unavailable("the controller ended the session"), had_table),
                    Err(status) => return (status, had_table),
                },
                // Cancel-safe: what was told once is told again until somebody hears it.
                () = self.traffic.news() => {}
                // Cancel-safe: a tick that was missed comes again.
                _ = ticks.tick() => {}
                // Cancel-safe: what follows says that as well.
                () = sleep(beat.unwrap_or(REPORT)), if beat.is_some() => is_beat = true,
                // Cancel-safe: it stays cancelled.
                () = token.cancelled() => {
                    self.part(&sender, &mut tables).await;
                    return (Status::cancelled("the proxy is shutting down"), had_table);
                }
            }
            let report = if std::mem::take(&mut is_beat) {
                Report { is_beat: true, ..Report::default() }
            } else {
                self.report()
            };
            if sender.try_send(report).is_err() {
                return (Status::unavailable("the controller is not reading reports"), had_table);
            }
        }
    }

    fn report(&self) -> Report {
        Report {
            proxy_id: self.proxy_id.clone(),
            host_name: self.host_name.clone(),
            targets: self.traffic.report(),
            target_groups: self.traffic.report_groups(),
            load_balancers: self.traffic.report_balancers(),
            level: TABLE_LEVEL,
            predecessor: self.predecessor.clone(),
            can_hold: address::is_allowed(),
            proofs: self.traffic.routes().proofs.keys().cloned().collect(),
            stale_key_sets: self.traffic.routes().take_stale_key_sets(),
            ..Report::default()
        }
    }

    /// Tells the controller when clients will be served again, where they wait for it.
    async fn part(&self, sender: &mpsc::Sender<Report>, tables: &mut Streaming<Table>) {
        if self.traffic.sockets().are_kept() {
            let back_within_ms = u32::try_from(BACK.as_millis()).unwrap_or(u32::MAX);
            if sender.try_send(Report { back_within_ms, ..self.report() }).is_ok() {
                // It is sent while the next table is waited for.
                let _ = timeout(PARTING, tables.message()).await;
            }
        }
    }
}
