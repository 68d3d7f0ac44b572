//! Sends proxy reports and task resource usage to the leader, and queries the leader for target health.
//!
//! These calls are separate from the liveness call, so a large, slow or failed call disconnects no session. Proxy
//! statuses are resent after a failure. Samples and counters are not: that second's data is lost, and nothing is
//! counted twice.

use std::time::Duration;

use berth_model::elbv2::health;
use berth_proto::peer::v1::{DescribeTargetsRequest, ReportObservationsRequest, ReportSessionsRequest};
use berth_proto::traffic::v1 as pb;
use prost::Message as _;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tonic::async_trait;

use super::{Heard, Proxies};
use crate::api::ProxySource;
use crate::limits::OBSERVATION_BYTES;
use crate::raft::Consensus;
use crate::samples::{News, Samples};

/// The interval at which urgent changes are sent to the leader: target health, and acknowledgements of routing tables.
const URGENT: Duration = Duration::from_millis(200);

/// The interval at which non-urgent observations, such as counters and usage samples, are sent to the leader.
const PERIOD: Duration = Duration::from_secs(1);

/// The timeout for a call to the leader.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The health of targets, for API requests on any controller.
pub struct Targets {
    /// The proxy reports that this controller has received.
    pub heard: Heard,
    /// Used to find and call the leader.
    pub consensus: Consensus,
}

/// Periodically sends proxy statuses, counters and usage samples to the leader. Runs until the future is dropped.
pub async fn report(proxies: Proxies, heard: Heard, samples: Samples) {
    let mut ticks = interval(URGENT);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (consensus, mut due) = (&proxies.consensus, Instant::now());
    loop {
        let now = ticks.tick().await;
        let leader = consensus.leadership().borrow().leader.clone();
        let Some(leader) = leader else { continue };
        let is_due = now >= due;
        if is_due {
            due = now + PERIOD;
        }
        let news = if is_due { samples.take_news() } else { News::default() };
        if leader.id == consensus.id() {
            let request = take(&proxies, is_due);
            let counters = if is_due { proxies.roster.lock().take_counters() } else { Vec::new() };
            let unknown = heard.unblocked(move |heard| heard.observe(request.proxies, &counters)).await;
            proxies.roster.lock().resend(&unknown);
            if is_due {
                samples.hear(news);
            }
        } else if consensus.view().level() >= health::LEVEL {
            send(&proxies, &leader.address, news, is_due).await;
        } else if is_due {
            send_whole(&proxies, &heard, &leader.address, news).await;
        }
    }
}

fn take(proxies: &Proxies, of_all: bool) -> ReportObservationsRequest {
    let statuses = proxies.roster.lock().take_statuses(of_all);
    ReportObservationsRequest { proxies: statuses, ..ReportObservationsRequest::default() }
}

/// Sends proxy statuses, counters and usage samples to the leader. Statuses go first, because deployments wait for
/// them. If a status is lost, the leader notices because the next status refers to an unknown base version.
async fn send(proxies: &Proxies, leader: &str, news: News, is_due: bool) {
    let mut requests = vec![take(proxies, is_due)];
    if is_due {
        let counters = proxies.roster.lock().take_counters();
        requests.extend(pack(news, counters));
    }
    let mut client = proxies.consensus.peer_at(leader);
    for request in requests.into_iter().filter(|request| *request != ReportObservationsRequest::default()) {
        match timeout(TIMEOUT, client.report_observations(request)).await {
            Ok(Ok(response)) => proxies.roster.lock().resend(&response.get_ref().unknown_proxies),
            Ok(Err(error)) => return tracing::debug!(%error, "cannot report observations to the leader"),
            Err(_) => return tracing::debug!("the report of observations to the leader timed out"),
        }
    }
}

/// Packs usage samples and counters into requests of about [`OBSERVATION_BYTES`] each.
fn pack(news: News, counters: Vec<pb::Report>) -> Vec<ReportObservationsRequest> {
    let mut requests = Vec::new();
    let (mut request, mut bytes) = (ReportObservationsRequest { hosts: news.hosts, ..Default::default() }, 0);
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
    for sample in news.tasks {
        make_room(&mut request, sample.encoded_len());
        request.samples.push(sample);
    }
    requests.push(request);
    requests
}

/// Sends full proxy reports and usage samples with the `ReportSessions` call, which every controller version supports.
/// The request carries no liveness data.
async fn send_whole(proxies: &Proxies, heard: &Heard, leader: &str, news: News) {
    let request = ReportSessionsRequest {
        controller_id: proxies.consensus.id().get(),
        proxies: proxies.roster.lock().take_reports(),
        samples: news.tasks,
        hosts: news.hosts,
        ..ReportSessionsRequest::default()
    };
    let mut client = proxies.consensus.peer_at(leader);
    if let Ok(Ok(response)) = timeout(TIMEOUT, client.report_sessions(request)).await {
        heard.relay(response.into_inner().proxies);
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
            return self.heard.unblocked(move |heard| heard.targets(&arn)).await;
        }
        if self.consensus.view().level() < health::LEVEL {
            return self.heard.relayed();
        }
        let mut client = self.consensus.peer_at(&leader.address);
        let request = DescribeTargetsRequest { target_group: arn.to_owned() };
        match timeout(TIMEOUT, client.describe_targets(request)).await {
            Ok(Ok(response)) => response.into_inner().summaries,
            Ok(Err(_)) | Err(_) => Vec::new(),
        }
    }
}
