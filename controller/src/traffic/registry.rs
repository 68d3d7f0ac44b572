//! The proxies that have a session on this controller, and their changes that have not been sent to the leader yet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use berth_proto::peer::v1::ProxyStatus;
use berth_proto::traffic::v1 as pb;
use prost::Message as _;
use tokio::time::Instant;

use super::counters::Counters;
use super::publisher::Progress;
use crate::limits::{OBSERVATION_BYTES, PROXY_REPORT_TIMEOUT};

/// The maximum grace period that a restarting proxy may request.
const MAX_RESTART_GRACE: Duration = Duration::from_secs(10);

/// The state of the proxies that are connected to this controller.
#[derive(Debug, Default)]
pub(super) struct ProxyRegistry {
    proxies: BTreeMap<String, ProxyEntry>,
    /// The counter increases that have not been sent to the leader yet, keyed by region.
    counters: BTreeMap<String, Counters>,
}

/// A proxy that has a session on this controller, or is restarting and expected to reconnect.
#[derive(Debug)]
struct ProxyEntry {
    /// The proxy's last full report.
    full_report: pb::Report,
    /// Tracks how up to date the proxy's routing table is in its current session. Each session has its own `Arc`, so
    /// the pointer also identifies the session.
    progress: Arc<Progress>,
    last_seen: Instant,
    is_open: bool,
    restart_deadline: Option<Instant>,
    /// The health and its detail text for each target, keyed by target group and address.
    targets: BTreeMap<(String, String), (i32, String)>,
    acme_tokens: Vec<String>,
    has_error: bool,
    activity: Option<pb::Activity>,
    /// The load balancer targets whose health has changed since this proxy's status was last sent to the leader.
    changed: BTreeSet<(String, String)>,
    /// Whether the proxy has changes that must be sent to the leader promptly.
    has_urgent_changes: bool,
    /// The version of the last status that was sent to the leader.
    version: u64,
    /// Whether the leader is assumed to have received the last status. If not, the next status is sent in full instead
    /// of as a delta.
    is_synced: bool,
}

// === impl ProxyRegistry ===

impl ProxyRegistry {
    pub(super) fn len(&self) -> usize {
        self.proxies.len()
    }

    pub(super) fn region(&self, id: &str) -> Option<String> {
        self.proxies.get(id).map(|known| known.full_report.region.clone())
    }

    /// Registers a session with its first report, replacing any older session of the same proxy. `version` is a random
    /// initial status version.
    pub(super) fn open(&mut self, first: pb::Report, progress: Arc<Progress>, version: u64) {
        let mut known = ProxyEntry {
            full_report: pb::Report::default(),
            progress,
            last_seen: Instant::now(),
            is_open: true,
            restart_deadline: None,
            targets: BTreeMap::new(),
            acme_tokens: first.proofs.clone(),
            has_error: false,
            activity: None,
            changed: BTreeSet::new(),
            has_urgent_changes: true,
            // The version is never 0, because a base version of 0 means a full status instead of a delta.
            version: version / 2 + 1,
            is_synced: false,
        };
        known.merge(&first);
        known.full_report = first;
        self.proxies.insert(known.full_report.proxy_id.clone(), known);
    }

    /// Records a proxy's report, other than the first report of its session. Returns `false` if a newer session has
    /// replaced this one.
    pub(super) fn record_report(&mut self, id: &str, session: &Arc<Progress>, report: pb::Report) -> bool {
        let known = self.proxies.get_mut(id).filter(|known| Arc::ptr_eq(&known.progress, session));
        let Some(known) = known else { return false };
        known.last_seen = Instant::now();
        if report.is_beat {
            return true;
        }

        let back_within = Duration::from_millis(report.back_within_ms.into()).min(MAX_RESTART_GRACE);
        known.restart_deadline = (!back_within.is_zero()).then(|| known.last_seen + back_within);

        // Record the proxy's acknowledged revision and its draining targets under one lock, so that no reader sees the
        // revision without those targets.
        known.has_urgent_changes |=
            session.acknowledge(report.revision) || known.acme_tokens != report.proofs;
        known.acme_tokens.clone_from(&report.proofs);
        known.has_error = !report.error.is_empty();
        known.merge(&report);

        let region = known.full_report.region.clone();
        if !report.is_delta {
            self.counters.entry(region.clone()).or_default().add_since(&report, &known.full_report);
            known.full_report = pb::Report { region, proxy_id: id.to_owned(), ..report };
        } else if !report.target_groups.is_empty() || !report.load_balancers.is_empty() {
            self.counters.entry(region).or_default().add_with_targets(&report);
        }
        true
    }

    /// Marks a proxy's session as closed, and removes disconnected proxies unless they are restarting.
    pub(super) fn close(&mut self, id: &str, session: &Arc<Progress>) {
        if let Some(known) = self.proxies.get_mut(id).filter(|known| Arc::ptr_eq(&known.progress, session)) {
            known.is_open = false;
        }
        let now = Instant::now();
        self.proxies.retain(|_, known| known.is_open || known.is_restarting(now));
    }

    /// Returns the proxies that have reported recently, for the liveness call to the leader.
    pub(super) fn live(&self) -> Vec<pb::Beat> {
        let beat = |known: &ProxyEntry| pb::Beat {
            proxy_id: known.full_report.proxy_id.clone(),
            region: known.full_report.region.clone(),
            silent_ms: millis(known.last_seen.elapsed()),
            ..pb::Beat::default()
        };
        self.proxies.values().filter(|known| known.is_live()).map(beat).collect()
    }

    /// Returns heartbeats for the proxies that may hold virtual IPs. A restarting proxy counts as present until its
    /// grace period ends.
    pub(super) fn heartbeats(&self) -> Vec<pb::Beat> {
        let now = Instant::now();
        let beat = |known: &ProxyEntry| pb::Beat {
            proxy_id: known.full_report.proxy_id.clone(),
            host_name: known.full_report.host_name.clone(),
            predecessor: known.full_report.predecessor.clone(),
            can_hold: known.full_report.can_hold,
            region: known.full_report.region.clone(),
            silent_ms: if known.is_restarting(now) { 0 } else { millis(now - known.last_seen) },
        };
        self.proxies.values().filter(|known| known.is_open || known.is_restarting(now)).map(beat).collect()
    }

    /// Returns the last full report of each proxy, to send to the leader while the feature level is below 17. Clears
    /// the pending counter increases, because full reports already include the counters.
    pub(super) fn take_reports(&mut self) -> Vec<pb::Report> {
        self.counters.clear();
        for known in self.proxies.values_mut() {
            known.is_synced = false;
            known.changed.clear();
        }
        self.proxies.values().filter(|known| known.is_live()).map(|known| known.full_report.clone()).collect()
    }

    /// Returns the statuses of the proxies that have changes, or of all proxies if `of_all` is set. Stops after
    /// [`OBSERVATION_BYTES`], and leaves the rest for the next call.
    pub(super) fn take_statuses(&mut self, of_all: bool) -> Vec<ProxyStatus> {
        let mut statuses = Vec::new();
        let mut bytes = 0;
        for known in self.proxies.values_mut().filter(|known| known.is_live()) {
            known.has_urgent_changes |= of_all;
            if bytes < OBSERVATION_BYTES && std::mem::take(&mut known.has_urgent_changes) {
                let status = known.status();
                bytes += status.encoded_len();
                statuses.push(status);
            }
        }
        statuses
    }

    /// Returns the counter increases since the last call, split into reports of bounded size.
    pub(super) fn take_counters(&mut self) -> Vec<pb::Report> {
        const GROUPS: usize = 1_000;
        let mut parts = Vec::new();
        for (region, counters) in std::mem::take(&mut self.counters) {
            let mut rest = counters.report(&region);
            while rest.target_groups.len() > GROUPS {
                let target_groups = rest.target_groups.split_off(rest.target_groups.len() - GROUPS);
                parts.push(pb::Report { region: region.clone(), target_groups, ..pb::Report::default() });
            }
            parts.push(rest);
        }
        parts
    }

    /// Schedules sending the full status of these proxies to the leader, which lacks their last status.
    pub(super) fn resend(&mut self, ids: &[String]) {
        for id in ids {
            if let Some(known) = self.proxies.get_mut(id) {
                known.is_synced = false;
                known.has_urgent_changes = true;
            }
        }
    }
}

fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

// === impl ProxyEntry ===

impl ProxyEntry {
    fn is_live(&self) -> bool {
        self.is_open && self.last_seen.elapsed() <= PROXY_REPORT_TIMEOUT
    }

    fn is_restarting(&self, now: Instant) -> bool {
        self.restart_deadline.is_some_and(|deadline| deadline > now)
    }

    fn merge(&mut self, report: &pb::Report) {
        if report.activity.is_some() {
            self.activity.clone_from(&report.activity);
        }

        let mut seen = BTreeSet::new();
        for target in &report.targets {
            let key = (target.target_group.clone(), target.address.clone());
            // A full report may list two targets at one address: the new target first, and then the draining target
            // that it replaced. Use the first entry.
            if !seen.insert(key.clone()) {
                continue;
            }
            let new = (target.health() != pb::TargetHealth::Unspecified)
                .then(|| (target.health, target.detail.clone()));
            let old = match new.clone() {
                Some(new) => self.targets.insert(key.clone(), new),
                None => self.targets.remove(&key),
            };
            if old != new {
                self.changed.insert(key);
            }
        }

        if !report.is_delta {
            self.changed
                .extend(self.targets.extract_if(.., |key, _| !seen.contains(key)).map(|(key, _)| key));
        }
        self.has_urgent_changes |= !self.changed.is_empty();
    }

    fn status(&mut self) -> ProxyStatus {
        let is_whole = !self.is_synced;
        let changed = std::mem::take(&mut self.changed);
        let target = |key: &(String, String)| {
            // A target that is gone is reported with an unspecified health.
            let (health, detail) = self.targets.get(key).cloned().unwrap_or_default();
            let (target_group, address) = key.clone();
            pb::TargetReport { target_group, address, health, detail }
        };
        let mut status = ProxyStatus {
            proxy_id: self.full_report.proxy_id.clone(),
            revision: self.progress.revision(),
            silent_ms: millis(self.last_seen.elapsed()),
            proofs: self.acme_tokens.clone(),
            has_whole_tables: self.progress.has_full_tables(),
            has_error: self.has_error,
            activity: self.activity.clone(),
            ..ProxyStatus::default()
        };

        if is_whole {
            status.targets = self.targets.keys().map(target).collect();
            status.region.clone_from(&self.full_report.region);
            status.host_name.clone_from(&self.full_report.host_name);
        } else {
            status.base = self.version;
            status.targets = changed.iter().map(target).collect();
        }

        self.version += u64::from(is_whole || !changed.is_empty());
        self.is_synced = true;
        ProxyStatus { version: self.version, ..status }
    }
}
