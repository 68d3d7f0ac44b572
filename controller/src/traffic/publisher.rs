//! Keeps the routing table of each region that has proxy sessions here, and wakes the sessions that a change affects.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use berth_model::acm::{Certificate, seal_of};
use berth_model::core::id::{Region, Revision};
use berth_model::elbv2::health;
use berth_model::elbv2::view::handover;
use berth_model::elbv2::view::routes::{Routes, Subscriber, Table};
use berth_model::state::{State, View};
use berth_proto::traffic::v1 as pb;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{Proxies, heartbeat};

/// Changes within this time become one update.
const PACE: Duration = Duration::from_millis(50);

/// How often the table is checked for a handover that has timed out.
const HANDOVER_POLL: Duration = Duration::from_millis(500);

/// How long a table outlives its last session. Rendering it anew would stall a thread just when all proxies reconnect.
const LINGER: Duration = Duration::from_secs(60);

/// What a proxy should have.
#[derive(Clone, Debug)]
pub(super) struct Desired {
    pub(super) revision: Revision,
    pub(super) table: Table,
    pub(super) proxy: Arc<Subscriber>,
    pub(super) settings: Arc<Settings>,
    /// Its virtual IPs.
    pub(super) addresses: Vec<String>,
}

/// What all proxies of a region have besides entries.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Settings {
    pub(super) common: pb::Table,
    pub(super) tunnel_port: Option<u16>,
    pub(super) key_generation: u32,
    /// Whether all controllers can handle the reports of proxies that get updates.
    pub(super) allows_updates: bool,
}

/// The publisher's end of a session.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) region: Option<Region>,
    pub(super) id: String,
    pub(super) host_name: String,
    pub(super) has_keys: bool,
    pub(super) desired: watch::Sender<Option<Desired>>,
    pub(super) progress: Arc<Progress>,
}

/// How current a proxy's table is.
#[derive(Debug, Default)]
pub(super) struct Progress(Mutex<Revisions>);

#[derive(Debug, Default)]
struct Revisions {
    /// The revision up to which the publisher has woken the affected sessions.
    published: Arc<AtomicU64>,
    /// When it last woke this session.
    due: Revision,
    /// What the session has compared with the proxy's table. `None` before its first message.
    compared: Option<Revision>,
    /// Of the last update that was needed.
    sent: Revision,
    acknowledged: Revision,
    has_whole_tables: bool,
}

/// The table and the sessions of one region.
#[derive(Default)]
struct Publication {
    routes: Routes,
    settings: Arc<Settings>,
    /// Virtual IPs by the id of their proxy.
    addresses: BTreeMap<String, Vec<String>>,
    key_sets: Option<u64>,
    slots: Vec<Slot>,
    unused_since: Option<Instant>,
    published: Arc<AtomicU64>,
}

type Publications = BTreeMap<Option<Region>, Publication>;

// === impl Progress ===

impl Progress {
    /// The session is about to send what the proxy lacks of `revision`, if anything.
    pub(super) fn advance(&self, revision: Revision, has_message: bool, has_whole_tables: bool) {
        let mut known = self.0.lock();
        (known.compared, known.has_whole_tables) = (Some(revision), has_whole_tables);
        if has_message {
            known.sent = revision;
        }
    }

    /// Returns whether the acknowledgement is new.
    pub(super) fn acknowledge(&self, revision: Revision) -> bool {
        std::mem::replace(&mut self.0.lock().acknowledged, revision) != revision
    }

    /// The revision up to which the proxy has every change. It advances without messages while no change affects the proxy.
    pub(super) fn revision(&self) -> Revision {
        let known = self.0.lock();
        let is_settled = known.compared >= Some(known.due) && known.acknowledged >= known.sent;
        if is_settled { known.published.load(Ordering::SeqCst) } else { known.acknowledged }
    }

    pub(super) fn has_whole_tables(&self) -> bool {
        self.0.lock().has_whole_tables
    }
}

// === impl Proxies ===

impl Proxies {
    /// Publishes routing tables until the controller stops.
    pub async fn publish(self) {
        let (mut views, mut keys) = (self.consensus.feed().views(), self.key_sets.versions());
        let mut regions = Publications::new();
        loop {
            // Before the view is read: a session has waited for a revision, and must not get an older one.
            for slot in std::mem::take(&mut *self.joining.lock()) {
                let region = regions.entry(slot.region.clone()).or_default();
                slot.progress.0.lock().published = Arc::clone(&region.published);
                region.slots.push(slot);
            }
            let (view, key_sets) = (views.latest(), *keys.borrow_and_update());
            let has_handovers = handover::is_possible(&view, self.consensus.now());
            if regions.is_empty() {
                drop(view);
            } else {
                // Some rounds render a whole table, which takes too long for the threads that run Raft.
                let proxies = self.clone();
                regions = crate::compute::run_now(move || proxies.update(regions, &view, key_sets)).await;
            }
            sleep(PACE).await;
            tokio::select! {
                // Cancel-safe: a change that was not seen is seen the next time.
                changed = views.changed() => if changed.is_err() { return },
                // As above.
                _ = keys.changed() => {}
                // Cancel-safe: every round looks for new sessions.
                () = self.joined.notified() => {}
                // Cancel-safe: it only wakes the loop.
                () = sleep(HANDOVER_POLL), if has_handovers => {}
            }
        }
    }

    fn update(&self, mut regions: Publications, view: &View, key_sets: u64) -> Publications {
        regions.retain(|region, publication| {
            publication.slots.retain(|slot| !slot.desired.is_closed());
            if publication.slots.is_empty() {
                return publication.unused_since.get_or_insert_with(Instant::now).elapsed() < LINGER;
            }
            publication.unused_since = None;
            publication.update(self, view, &view.in_region(region.as_ref()), key_sets);
            true
        });
        regions
    }

    fn common_settings(&self, here: &State) -> pb::Table {
        let requests = here.certificates().filter_map(|certificate| certificate.request.as_ref());
        pb::Table {
            cookie_key: self.cookie_key.to_vec(),
            beat_ms: if here.elb().addresses().next().is_some() { heartbeat::INTERVAL_MS } else { 0 },
            proofs: requests.flat_map(|request| request.proofs.clone()).collect(),
            key_sets: self.key_sets.of(here.elb().balancers().flat_map(|balancer| balancer.key_sets())),
            ..pb::Table::default()
        }
    }
}

// === impl Publication ===

impl Publication {
    /// `here` is the region's part of `view`.
    fn update(&mut self, proxies: &Proxies, view: &View, here: &State, key_sets: u64) {
        let (old, revision) = (self.routes.table().clone(), view.revision());
        let unseal = |it: &Certificate| {
            proxies.sealing_key.unseal_stored(&seal_of(&it.id), &it.sealed_key).unwrap_or_default()
        };
        let changed = self.routes.update(here, proxies.consensus.now(), &unseal);
        let has_settings = self.key_sets.replace(key_sets) != Some(key_sets) || changed.has_settings;
        let others = (self.routes.tunnel_port(), view.hosts().key_generation, view.level() >= health::LEVEL);
        let known = &self.settings;
        if has_settings || others != (known.tunnel_port, known.key_generation, known.allows_updates) {
            let (tunnel_port, key_generation, allows_updates) = others;
            let common = proxies.common_settings(here);
            let settings = Settings { common, tunnel_port, key_generation, allows_updates };
            if settings != *self.settings {
                self.settings = Arc::new(settings);
            }
            self.addresses.clear();
            for (address, holder) in
                here.elb().addresses().filter_map(|it| Some((it, here.elb().holder(it)?)))
            {
                self.addresses.entry(holder.proxy.clone()).or_default().push(address.to_string());
            }
        }
        let table = self.routes.table().clone();
        let difference = table.since(&old);
        for slot in &self.slots {
            let addresses = self.addresses.get(&slot.id).map(Vec::as_slice).unwrap_or_default();
            let current = slot.desired.borrow();
            let proxy = match &*current {
                Some(it) if !changed.affects(&slot.host_name, &it.proxy.host) => Arc::clone(&it.proxy),
                _ => {
                    let host = self.routes.host(&slot.host_name);
                    Arc::new(Subscriber { id: slot.id.clone(), has_keys: slot.has_keys, host })
                }
            };
            let is_current = current.as_ref().is_some_and(|it| {
                (Arc::ptr_eq(&it.proxy, &proxy) || it.proxy == proxy)
                    && Arc::ptr_eq(&it.settings, &self.settings)
                    && it.addresses == addresses
                    && !difference.affects(&proxy)
            });
            drop(current);
            if !is_current {
                slot.progress.0.lock().due = revision;
                let (table, settings) = (table.clone(), Arc::clone(&self.settings));
                let addresses = addresses.to_vec();
                slot.desired.send_replace(Some(Desired { revision, table, proxy, settings, addresses }));
            }
        }
        self.published.store(revision, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests;
