//! Sends proxy reports and task resource usage to the leader, and queries the leader for target health.
//!
//! These calls are separate from the liveness call, so a large, slow or failed call disconnects no session. Proxy
//! statuses are resent after a failure. Samples and counters are not: that second's data is lost, and nothing is
//! counted twice.

use std::time::Duration;

use berth_proto::peer::v1::{DescribeTargetsRequest, ReportObservationsRequest, ReportSessionsRequest};
use berth_proto::traffic::v1 as pb;
use berth_raft::Consensus;
use berth_raft::sessions::SampleBatch;
use berth_types::elbv2::health;
use prost::Message as _;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tonic::async_trait;

use super::{Proxies, ProxyReports};
use crate::api::ProxySource;
use crate::limits::OBSERVATION_BYTES;
use crate::relay::samples::Samples;

/// The interval at which urgent changes are sent to the leader: target health, and acknowledgements of routing tables.
const URGENT_INTERVAL: Duration = Duration::from_millis(200);

/// The interval at which non-urgent observations, such as counters and usage samples, are sent to the leader.
const PERIOD: Duration = Duration::from_secs(1);

/// The timeout for a call to the leader.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The health of targets, for API requests on any controller.
pub struct Targets {
    /// The proxy reports that this controller has received.
    pub proxy_reports: ProxyReports,
    /// Used to find and call the leader.
    pub consensus: Consensus,
}

/// Periodically sends proxy statuses, counters and usage samples to the leader. Runs until the future is dropped.
pub async fn report(proxies: Proxies, proxy_reports: ProxyReports, samples: Samples) {
    let mut ticks = interval(URGENT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let consensus = &proxies.consensus;
    let mut due = Instant::now();
    loop {
        let now = ticks.tick().await;
        let leader = consensus.leadership().borrow().leader.clone();
        let Some(leader) = leader else { continue };

        let is_due = now >= due;
        if is_due {
            due = now + PERIOD;
        }
        let news = if is_due { samples.take_pending() } else { SampleBatch::default() };

        if leader.id == consensus.id() {
            let request = take(&proxies, is_due);
            let counters = if is_due { proxies.registry.lock().take_counters() } else { Vec::new() };
            let unknown = proxy_reports
                .on_blocking_thread(move |proxy_reports| proxy_reports.observe(request.proxies, &counters))
                .await;
            proxies.registry.lock().resend(&unknown);
            if is_due {
                samples.receive(news);
            }
        } else if consensus.view().level() >= health::LEVEL {
            send(&proxies, &leader.address, news, is_due).await;
        } else if is_due {
            send_full_reports(&proxies, &proxy_reports, &leader.address, news).await;
        }
    }
}

fn take(proxies: &Proxies, of_all: bool) -> ReportObservationsRequest {
    let statuses = proxies.registry.lock().take_statuses(of_all);
    ReportObservationsRequest { proxies: statuses, ..ReportObservationsRequest::default() }
}

/// Sends proxy statuses, counters and usage samples to the leader. Statuses go first, because deployments wait for
/// them. If a status is lost, the leader notices because the next status refers to an unknown base version.
async fn send(proxies: &Proxies, leader: &str, sample_batch: SampleBatch, is_due: bool) {
    let mut requests = vec![take(proxies, is_due)];
    if is_due {
        let counters = proxies.registry.lock().take_counters();
        requests.extend(pack(sample_batch, counters));
    }

    let mut client = proxies.consensus.peer_at(leader);
    for request in requests.into_iter().filter(|request| *request != ReportObservationsRequest::default()) {
        match timeout(TIMEOUT, client.report_observations(request)).await {
            Ok(Ok(response)) => proxies.registry.lock().resend(&response.get_ref().unknown_proxies),
            Ok(Err(error)) => return tracing::debug!(%error, "cannot report observations to the leader"),
            Err(_) => return tracing::debug!("the report of observations to the leader timed out"),
        }
    }
}

/// Packs usage samples and counters into requests of about [`OBSERVATION_BYTES`] each.
fn pack(sample_batch: SampleBatch, counters: Vec<pb::Report>) -> Vec<ReportObservationsRequest> {
    let mut requests = Vec::new();
    let mut request = ReportObservationsRequest { hosts: sample_batch.hosts, ..Default::default() };
    let mut bytes = 0;
    let mut make_room = |request: &mut ReportObservationsRequest, more: usize| {
        if bytes >= OBSERVATION_BYTES {
            requests.push(std::mem::take(request));
            bytes = 0;
        }
        bytes += more;
    };

    for report in counters {
        make_room(&mut request, report.encoded_len());
        request.counters.push(report);
    }
    for sample in sample_batch.tasks {
        make_room(&mut request, sample.encoded_len());
        request.samples.push(sample);
    }
    requests.push(request);
    requests
}

/// Sends full proxy reports and usage samples with the `ReportSessions` call, which every controller version supports.
/// The request carries no liveness data.
async fn send_full_reports(
    proxies: &Proxies,
    proxy_reports: &ProxyReports,
    leader: &str,
    sample_batch: SampleBatch,
) {
    let request = ReportSessionsRequest {
        controller_id: proxies.consensus.id().get(),
        proxies: proxies.registry.lock().take_reports(),
        samples: sample_batch.tasks,
        hosts: sample_batch.hosts,
        ..ReportSessionsRequest::default()
    };
    let mut client = proxies.consensus.peer_at(leader);
    if let Ok(Ok(response)) = timeout(TIMEOUT, client.report_sessions(request)).await {
        proxy_reports.relay(response.into_inner().proxies);
    }
}

// === impl Targets ===

#[async_trait]
impl ProxySource for Targets {
    async fn reports(&self, arn: &str) -> Vec<pb::Report> {
        let leader = self.consensus.leadership().borrow().leader.clone();
        let Some(leader) = leader else { return Vec::new() };
        if leader.id == self.consensus.id() {
            let arn = arn.to_owned();
            return self.proxy_reports.on_blocking_thread(move |reports| reports.targets(&arn)).await;
        }
        if self.consensus.view().level() < health::LEVEL {
            return self.proxy_reports.relayed();
        }
        let mut client = self.consensus.peer_at(&leader.address);
        let request = DescribeTargetsRequest { target_group: arn.to_owned() };
        match timeout(TIMEOUT, client.describe_targets(request)).await {
            Ok(Ok(response)) => response.into_inner().summaries,
            Ok(Err(_)) | Err(_) => Vec::new(),
        }
    }
}
