//! Fetches from the other controllers the metrics that this controller missed while it was down or unreachable.

use std::time::Duration;

use berth_process::clock::Clock;
use berth_proto::peer::v1 as peer;
use berth_raft::Consensus;
use berth_types::core::time::Timestamp;
use tokio::time::{sleep, timeout};

use super::chunk::{self, MINUTES, Minutes};
use super::key::Key;
use super::{METRIC_RETENTION, MetricStore, Mode, minute};
use crate::limits::COPIED_METRICS;

/// The interval at which the newest block of metrics is fetched again, because a controller that was briefly
/// unreachable lacks part of that block.
const PERIOD: Duration = Duration::from_secs(300);
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before a retry when no other controller responds.
const RETRY: Duration = Duration::from_secs(15);

/// Copies all metrics that this controller lacks from the other controllers, and then periodically fetches the newest
/// block.
pub async fn backfill(store: MetricStore, consensus: Consensus, clock: Clock) {
    let block = || minute(Timestamp::from_unix_ms(clock.unix_ms())) / MINUTES;
    let oldest =
        block().saturating_sub(u32::try_from(METRIC_RETENTION.as_secs() / 60).unwrap_or(u32::MAX) / MINUTES);
    let mut next = store.first_incomplete_block().unwrap_or(oldest).max(oldest);
    store.0.head.lock().is_copying = true;
    loop {
        let others: Vec<_> =
            consensus.members().into_iter().filter(|member| member.id != consensus.id()).collect();
        let mut is_answered = others.is_empty();
        for other in others {
            if is_answered {
                break;
            }
            is_answered = store.copy(&consensus, &other.address, next).await.is_some();
        }
        match (is_answered, next < block()) {
            (true, true) => next += 1,
            (true, false) => {
                store.0.head.lock().is_copying = false;
                sleep(PERIOD).await;
            }
            (false, _) => sleep(RETRY).await,
        }
    }
}

// === impl MetricStore ===

impl MetricStore {
    /// Returns the number of the first block that may be incomplete: the oldest corrupt block, or else the latest
    /// block. Returns `None` if the store is empty.
    pub(super) fn first_incomplete_block(&self) -> Option<u32> {
        let head = self.0.head.lock();
        let last = head.known.values().max().map(|last| last / MINUTES);
        head.damaged.into_iter().chain(last).min()
    }

    /// Copies a block from the controller at `address`. Returns `None` if a request fails or times out.
    async fn copy(&self, consensus: &Consensus, address: &str, block: u32) -> Option<()> {
        let mut request = peer::CopyMetricsRequest { block, after: Vec::new() };
        loop {
            let mut client = consensus.peer_at(address);
            let page =
                timeout(PAGE_TIMEOUT, client.copy_metrics(request.clone())).await.ok()?.ok()?.into_inner();
            let last = page.chunks.last().map(|chunk| chunk.key.clone());
            for taken in &page.chunks {
                let minutes = chunk::decode(&taken.minutes).ok();
                if let Some((key, minutes)) = Key::decode(&taken.key).zip(minutes) {
                    self.merge_copied(&key, block, minutes);
                }
            }
            match last.filter(|_| page.is_partial) {
                Some(last) => request.after = last,
                None => return Some(()),
            }
        }
    }

    /// Merges data points copied from another controller into the store. A copied point is used only if this store
    /// lacks its minute, or has fewer samples for it.
    pub(super) fn merge_copied(&self, key: &Key, block: u32, minutes: Minutes) {
        let first = block * MINUTES;
        let known = self.minutes(key, first, first + MINUTES);
        let mut head = self.0.head.lock();
        for (at, stats) in minutes {
            let minute = first + at;
            // Check the in-memory data first, because samples may have arrived since `known` was read.
            let own = head.in_memory(key, minute).or_else(|| known.get(&minute).copied());
            if own.is_none_or(|own| own.count < stats.count) {
                head.put(key, minute, stats, Mode::Replace);
                head.unwritten.push((key.clone(), minute, stats));
            }
        }
    }

    /// Returns one page of a block's metrics, for a controller that is copying them.
    pub(crate) fn page(&self, request: &peer::CopyMetricsRequest) -> peer::CopyMetricsResponse {
        let first = request.block * MINUTES;
        let mut keys: Vec<(Vec<u8>, Key)> = {
            let head = self.0.head.lock();
            let lasts = head.known.iter().filter(|(_, last)| **last >= first);
            lasts.map(|(key, _)| (key.encode(), key.clone())).collect()
        };
        keys.retain(|(bytes, _)| *bytes > request.after);
        keys.sort();
        let is_partial = keys.len() > COPIED_METRICS;
        keys.truncate(COPIED_METRICS);
        let chunks = keys.into_iter().filter_map(|(bytes, key)| {
            let minutes = self.minutes(&key, first, first + MINUTES);
            let minutes: Minutes =
                minutes.into_iter().map(|(minute, stats)| (minute - first, stats)).collect();
            Some(peer::MetricChunk { key: bytes, minutes: chunk::encode(&minutes).ok()? })
        });
        peer::CopyMetricsResponse { chunks: chunks.collect(), is_partial }
    }
}
