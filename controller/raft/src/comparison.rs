//! Compares this controller's clock and state digests with those of the other controllers, and reports differences. It
//! repairs nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_process::clock::bounded::STEP_MS;
use berth_process::version;
use berth_proto::admin::v1::Controller;
use berth_proto::peer::v1::{GreetRequest, GreetResponse};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use crate::digests::Digests;
use crate::greeting::GREET_TIMEOUT;
use crate::membership::Member;
use crate::peers::{Peers, request_for};
use crate::{Consensus, ControllerId};

/// Another controller's response to a `Greet` RPC, with its measured clock skew.
#[derive(Clone, Debug)]
pub(super) struct PeerReport {
    pub(super) is_voter: bool,
    /// A lower bound on how far the other host's clock is ahead of this host's. Negative if it is behind.
    pub(super) skew_ms: i64,
    pub(super) response: GreetResponse,
}

/// The results of comparing this controller's clock and state with those of the other controllers.
pub(super) struct ComparisonResults {
    pub(super) digests: Digests,
    /// The clock skew, in milliseconds, of each controller that responded when clocks were last compared.
    skews_ms: Mutex<BTreeMap<ControllerId, i64>>,
    /// The version and commit that each other controller last reported.
    versions: Mutex<BTreeMap<ControllerId, (String, String)>>,
    full_disk_reported: Mutex<Option<Instant>>,
}

const PERIOD: Duration = Duration::from_secs(10);
const REPORT_PERIOD: Duration = Duration::from_secs(60);

// === impl Consensus ===

impl Consensus {
    /// Returns all controllers, with the results of the last clock and state comparison.
    pub fn controllers(&self) -> Vec<Controller> {
        let (offset_ms, skews_ms) = (self.clock_offset_ms(), self.comparison().skews_ms.lock().clone());
        let differences = self.comparison().digests.differences();
        let describe = |member: Member| {
            let skew_ms = if member.id == self.id() { Some(0) } else { skews_ms.get(&member.id).copied() };
            Controller {
                state_differs: differences.get(&member.id).copied(),
                clock_offset_ms: skew_ms.map(|skew| skew.saturating_add(offset_ms)),
                ..member.into()
            }
        };
        self.with_versions(self.members().into_iter().map(describe).collect())
    }

    /// Adds the versions that this controller knows. The list may come from a leader that is too old to know any, or
    /// that has not noticed yet that this controller was upgraded.
    pub fn with_versions(&self, mut controllers: Vec<Controller>) -> Vec<Controller> {
        let known = self.comparison().versions.lock().clone();
        for controller in &mut controllers {
            let Ok(id) = controller.controller_id.parse::<ControllerId>() else { continue };
            if id == self.id() {
                controller.version = version::NUMBER.to_owned();
                controller.commit = version::commit().to_owned();
            } else if controller.version.is_empty() {
                (controller.version, controller.commit) = known.get(&id).cloned().unwrap_or_default();
            }
        }
        controllers
    }

    /// Asks another controller which stores it has not finished copying. Returns `None` if it does not respond.
    pub async fn copying_of(&self, id: ControllerId, address: &str) -> Option<Vec<String>> {
        let mut client = self.peers().client(&self.peers().address_of(id, address));
        let response = timeout(GREET_TIMEOUT, client.greet(request_for(id, GreetRequest::default()))).await;
        Some(response.ok()?.ok()?.into_inner().copying)
    }

    /// Returns how far the host's clock is ahead of cluster time.
    pub(super) fn clock_offset_ms(&self) -> i64 {
        self.bounded_clock().host().unix_ms().saturating_sub(self.now().unix_ms())
    }

    /// Periodically compares clocks and state digests with the other controllers. Runs until it is dropped.
    pub(super) async fn compare(self, witnesses: Peers) {
        loop {
            sleep(PERIOD).await;
            let (heard, findings) = (self.collect_peer_reports(&witnesses).await, self.comparison());
            findings.record_clock_skews(&heard);
            heard.iter().for_each(|one| findings.digests.compare(&one.response));
            let members: Vec<ControllerId> = self.members().iter().map(|member| member.id).collect();
            findings.digests.retain_members(&members);
            findings.record_versions(&heard, &members);
        }
    }

    /// Sends a `Greet` RPC to the other controllers and returns their responses. A controller is omitted if it rejects
    /// the token, which happens when both its host clock and its cluster clock are too far from this host's clock.
    pub(super) async fn collect_peer_reports(&self, witnesses: &Peers) -> Vec<PeerReport> {
        let host = self.bounded_clock().host();
        let others = self.members().into_iter().filter(|member| member.id != self.id());
        let calls = others.map(async |member| {
            let mut client = witnesses.client(&self.peers().address_of(member.id, &member.address));
            // Leave this controller's id out of the `Greet` request, so that the receiver does not treat the request as
            // an address announcement.
            let (request, before) = (request_for(member.id, GreetRequest::default()), host.unix_ms());
            let response = timeout(GREET_TIMEOUT, client.greet(request)).await.ok()?.ok()?.into_inner();
            // An older Berth release does not report its time. It accepted the token, so its clock roughly agrees with
            // ours.
            let (after, theirs) = (host.unix_ms().max(before), response.host_clock_ms.unwrap_or(before));
            let skew_ms = theirs.saturating_sub(theirs.clamp(before, after));
            Some(PeerReport { is_voter: member.voter, skew_ms, response })
        });
        join_all(calls).await.into_iter().flatten().collect()
    }
}

// === impl ComparisonResults ===

impl ComparisonResults {
    pub(super) fn new(digests: Digests) -> Self {
        Self {
            digests,
            skews_ms: Mutex::default(),
            versions: Mutex::default(),
            full_disk_reported: Mutex::default(),
        }
    }

    /// Returns the largest difference between this host's clock and another controller's.
    pub(super) fn max_skew_ms(&self) -> i64 {
        self.skews_ms.lock().values().map(|skew| skew.saturating_abs()).max().unwrap_or(0)
    }

    /// Rate-limits the full disk warning: returns true at most once per period.
    pub(super) fn is_time_to_report_full_disk(&self) -> bool {
        let mut reported = self.full_disk_reported.lock();
        let is_due = reported.is_none_or(|at| at.elapsed() >= REPORT_PERIOD);
        if is_due {
            *reported = Some(Instant::now());
        }
        is_due
    }

    /// Records the versions in `heard`. A member that did not respond keeps its last version.
    fn record_versions(&self, heard: &[PeerReport], members: &[ControllerId]) {
        let mut versions = self.versions.lock();
        for PeerReport { response, .. } in heard {
            versions
                .insert(response.controller_id.into(), (response.release.clone(), response.commit.clone()));
        }
        versions.retain(|id, _| members.contains(id));
    }

    fn record_clock_skews(&self, heard: &[PeerReport]) {
        let known = heard.iter().filter(|one| one.response.host_clock_ms.is_some());
        let now: BTreeMap<ControllerId, i64> =
            known.map(|one| (one.response.controller_id.into(), one.skew_ms)).collect();
        let before = std::mem::replace(&mut *self.skews_ms.lock(), now.clone());
        let is_large = |skew_ms: &i64| skew_ms.saturating_abs() > STEP_MS;
        for (id, skew_ms) in now {
            if is_large(&skew_ms) && !before.get(&id).is_some_and(is_large) {
                let ahead_seconds = skew_ms / 1_000;
                warn!(controller_id = %id, ahead_seconds, "another controller's clock differs from this host's");
            }
        }
    }
}
