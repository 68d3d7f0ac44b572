//! Delivers access log lines to a controller. Lines wait in a bounded buffer until a controller has stored them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use berth_process::net::Connector;
use berth_process::token::Signer;
use berth_proto::traffic::v1::proxies_client::ProxiesClient;
use berth_proto::traffic::v1::{AccessLogLine, KeepAccessLogRequest};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};
use tracing::{info, warn};

use crate::limits;
use crate::traffic::Traffic;

/// The interval between deliveries of access log lines.
const PERIOD: Duration = Duration::from_secs(1);
/// The interval between deliveries during shutdown.
const LAST: Duration = Duration::from_millis(100);
/// The timeout for a controller to store one batch of lines.
const PATIENCE: Duration = Duration::from_secs(10);

/// The buffer of undelivered access log lines, by load balancer ARN.
#[derive(Debug, Default)]
pub(crate) struct Lines {
    waiting: Mutex<Waiting>,
    /// The number of lines that were dropped because the buffer was full.
    lost: AtomicU64,
}

#[derive(Debug, Default)]
struct Waiting {
    lines: BTreeMap<String, VecDeque<AccessLogLine>>,
    bytes: usize,
    written: u64,
    /// The load balancer whose lines were taken last.
    last_taken: String,
}

/// Sends access log lines to any controller that responds.
pub(crate) struct Courier {
    pub(crate) controllers: Vec<String>,
    pub(crate) connector: Connector,
    pub(crate) signer: Signer,
    pub(crate) host_name: String,
    /// Distinguishes this process's lines from those of other proxies.
    pub(crate) origin: u64,
    pub(crate) traffic: Traffic,
}

// === impl Lines ===

impl Lines {
    /// Buffers a line. If the buffer is full, the load balancer with the most lines loses its newest. Dropped lines are
    /// counted, and the count is logged later.
    pub(crate) fn write(&self, balancer: &str, at_ms: i64, text: String) {
        let mut waiting = self.waiting.lock();
        while waiting.bytes + text.len() > limits::ACCESS_LOG_BYTES {
            self.lost.fetch_add(1, Ordering::Relaxed);
            let own = waiting.lines.get(balancer).map_or(0, VecDeque::len);
            let longest = waiting.lines.values_mut().max_by_key(|lines| lines.len());
            let dropped = longest.filter(|lines| lines.len() > own + 1).and_then(VecDeque::pop_back);
            let Some(dropped) = dropped else { return };
            waiting.bytes -= dropped.text.len();
        }
        waiting.bytes += text.len();
        waiting.written += 1;
        let line = AccessLogLine { at_ms, order: waiting.written, text };
        match waiting.lines.get_mut(balancer) {
            Some(lines) => lines.push_back(line),
            None => drop(waiting.lines.insert(balancer.to_owned(), [line].into())),
        }
    }

    /// Removes and returns a batch of lines of one load balancer. Load balancers take turns, so that one with many lines,
    /// or whose lines cannot be stored, does not hold up the others.
    fn take(&self) -> Option<(String, Vec<AccessLogLine>)> {
        let mut waiting = self.waiting.lock();
        let next = waiting.lines.keys().find(|balancer| **balancer > waiting.last_taken);
        let balancer = next.or_else(|| waiting.lines.keys().next())?.clone();
        let lines = waiting.lines.get_mut(&balancer)?;
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while let Some(line) = lines.pop_front() {
            bytes += line.text.len();
            taken.push(line);
            if bytes >= limits::ACCESS_LOG_BATCH_BYTES || taken.len() >= limits::ACCESS_LOG_BATCH {
                break;
            }
        }
        if lines.is_empty() {
            waiting.lines.remove(&balancer);
        }
        waiting.last_taken.clone_from(&balancer);
        waiting.bytes -= bytes;
        Some((balancer, taken))
    }

    /// Returns undelivered lines to the front of the buffer.
    fn put_back(&self, balancer: String, lines: Vec<AccessLogLine>) {
        let mut waiting = self.waiting.lock();
        waiting.bytes += lines.iter().map(|line| line.text.len()).sum::<usize>();
        let all = waiting.lines.entry(balancer).or_default();
        lines.into_iter().rev().for_each(|line| all.push_front(line));
    }

    fn is_empty(&self) -> bool {
        self.waiting.lock().lines.is_empty()
    }
}

// === impl Courier ===

impl Courier {
    /// Sends lines until shutdown, and then the lines of the requests that are still in flight.
    pub(crate) async fn run(self, token: CancellationToken) {
        let (mut turn, mut told) = (0, None);
        let mut end: Option<Instant> = None;
        loop {
            match end {
                None if token.run_until_cancelled(sleep(PERIOD)).await.is_none() => {
                    end = Some(Instant::now() + limits::DRAIN - LAST * 2);
                }
                None => {}
                Some(_) => sleep(LAST).await,
            }
            let sent = self.send(&self.controllers[turn % self.controllers.len()]).await;
            let lost = self.traffic.access_logs().lost.load(Ordering::Relaxed);
            if (sent.is_err() || lost > 0) && told.is_none_or(|at: Instant| at.elapsed() >= limits::BIND_TOLD)
            {
                self.traffic.access_logs().lost.fetch_sub(lost, Ordering::Relaxed);
                let error = sent.as_ref().err().map(|status| status.message().to_owned());
                warn!(error, lost, "cannot deliver access logs; buffering or dropping lines");
                told = Some(Instant::now());
            }
            if sent.is_err() {
                turn += 1;
            }
            let is_over = |end: Instant| {
                Instant::now() >= end || (self.traffic.is_quiet() && self.traffic.access_logs().is_empty())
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
            let kept = timeout(PATIENCE, client.keep_access_log(request)).await;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_stay_in_order_and_the_buffer_is_bounded() {
        let lines = Lines::default();
        for text in ["1", "2", "3"] {
            lines.write("b", 7, text.to_owned());
        }
        let (balancer, taken) = lines.take().expect("lines are buffered");
        assert_eq!((taken.len(), lines.is_empty()), (3, true));
        lines.write("b", 8, "4".to_owned());
        lines.put_back(balancer, taken);
        let texts = |lines: &Lines| {
            let taken = lines.take().map(|(_, lines)| lines).unwrap_or_default();
            taken.into_iter().map(|line| (line.order, line.text)).collect::<Vec<_>>()
        };
        let expected = [(1, "1"), (2, "2"), (3, "3"), (4, "4")].map(|(order, text)| (order, text.to_owned()));
        assert_eq!(texts(&lines), expected);
        let long = "x".repeat(limits::ACCESS_LOG_BYTES / 4);
        (0..6).for_each(|_| lines.write("b", 9, long.clone()));
        assert_eq!((lines.lost.load(Ordering::Relaxed), texts(&lines).len()), (2, 1));
    }

    #[test]
    fn a_busy_load_balancer_takes_neither_all_of_the_buffer_nor_every_turn() {
        let (lines, long) = (Lines::default(), "x".repeat(limits::ACCESS_LOG_BYTES / 4));
        (0..4).for_each(|_| lines.write("busy", 7, long.clone()));
        lines.write("quiet", 7, "1".to_owned());
        let turns: Vec<String> = std::iter::from_fn(|| lines.take()).map(|(balancer, _)| balancer).collect();
        assert_eq!(turns, ["busy", "quiet", "busy", "busy"]);
        assert_eq!(lines.lost.load(Ordering::Relaxed), 1);
    }
}
