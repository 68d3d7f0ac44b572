//! Delivers access log lines to a controller.

use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_process::net::Connector;
use berth_process::token::Signer;
use berth_proto::traffic::v1::KeepAccessLogRequest;
use berth_proto::traffic::v1::proxies_client::ProxiesClient;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};
use tracing::{info, warn};

use crate::limits;
use crate::traffic::Traffic;

/// The interval between deliveries of access log lines.
const PERIOD: Duration = Duration::from_secs(1);
/// The interval between deliveries during shutdown.
const SHUTDOWN_PERIOD: Duration = Duration::from_millis(100);
/// The timeout for a controller to store one batch of lines.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends access log lines to any controller that responds.
pub(crate) struct AccessLogSender {
    pub(crate) controllers: Vec<String>,
    pub(crate) connector: Connector,
    pub(crate) signer: Signer,
    pub(crate) host_name: String,
    /// Distinguishes this process's lines from those of other proxies.
    pub(crate) origin: u64,
    pub(crate) traffic: Traffic,
}

// === impl AccessLogSender ===

impl AccessLogSender {
    /// Sends access log lines until shutdown, and then sends the lines of the requests that were still in flight.
    pub(crate) async fn run(self, token: CancellationToken) {
        let mut turn = 0;
        let mut warned_at: Option<Instant> = None;
        let mut end: Option<Instant> = None;
        loop {
            match end {
                None if token.run_until_cancelled(sleep(PERIOD)).await.is_none() => {
                    end = Some(Instant::now() + limits::DRAIN_TIMEOUT - SHUTDOWN_PERIOD * 2);
                }
                None => {}
                Some(_) => sleep(SHUTDOWN_PERIOD).await,
            }

            let sent = self.send(&self.controllers[turn % self.controllers.len()]).await;
            let lost = self.traffic.access_logs().dropped.load(Ordering::Relaxed);
            let may_warn = warned_at.is_none_or(|at| at.elapsed() >= limits::WARNING_INTERVAL);
            if (sent.is_err() || lost > 0) && may_warn {
                self.traffic.access_logs().dropped.fetch_sub(lost, Ordering::Relaxed);
                let error = sent.as_ref().err().map(|status| status.message().to_owned());
                warn!(error, lost, "cannot deliver access logs; buffering or dropping lines");
                warned_at = Some(Instant::now());
            }
            if sent.is_err() {
                turn += 1;
            }

            let is_over = |end: Instant| {
                Instant::now() >= end
                    || (self.traffic.has_no_clients() && self.traffic.access_logs().is_empty())
            };
            if end.is_some_and(is_over) {
                return;
            }
        }
    }

    /// Sends all buffered lines to `controller`. Stops at the first batch that the controller cannot store at the
    /// moment.
    async fn send(&self, controller: &str) -> Result<(), Status> {
        let mut client = None;
        while let Some((load_balancer, lines)) = self.traffic.access_logs().take() {
            let client = client.get_or_insert_with(|| {
                ProxiesClient::with_interceptor(self.connector.channel(controller), self.signer.clone())
            });
            let request = KeepAccessLogRequest {
                load_balancer: load_balancer.clone(),
                host_name: self.host_name.clone(),
                origin: self.origin,
                lines: lines.clone(),
            };
            let kept = timeout(SEND_TIMEOUT, client.keep_access_log(request)).await;
            match kept.unwrap_or_else(|_| Err(Status::deadline_exceeded("the controller did not respond"))) {
                Ok(_) => {}
                // The load balancer no longer has an access log, or the lines are invalid, so a retry would fail too.
                Err(status) if matches!(status.code(), Code::NotFound | Code::InvalidArgument) => {
                    info!(lines = lines.len(), error = status.message(), "dropping access log lines");
                }
                Err(status) => {
                    self.traffic.access_logs().put_back(load_balancer, lines);
                    return Err(status);
                }
            }
        }
        Ok(())
    }
}
