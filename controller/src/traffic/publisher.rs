//! Maintains the routing table of each region that has proxy sessions on this controller, and wakes the sessions that a
//! change affects.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use berth_proto::traffic::v1 as pb;
use berth_state::elbv2::view::handover;
use berth_state::elbv2::view::routes::{Routes, Subscriber, Table};
use berth_state::state::{State, View};
use berth_types::acm::{Certificate, seal_context};
use berth_types::core::id::{Region, Revision};
use berth_types::elbv2::health;
use berth_types::iam::login::Provider;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{Proxies, heartbeat, own_networks};

/// Routing changes within this interval are batched into one update.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);

/// The interval between checks for whether the handover has timed out. The handover is the period after a restore in
/// which proxies keep their current targets.
const HANDOVER_POLL: Duration = Duration::from_millis(500);

/// How long a region's routing table is retained after its last session ends. Rebuilding it would stall a thread just
/// when all proxies reconnect.
const LINGER: Duration = Duration::from_secs(60);

/// The routing table and settings that a proxy should have.
#[derive(Clone, Debug)]
pub(super) struct DesiredRouting {
    pub(super) revision: Revision,
    pub(super) table: Table,
    pub(super) proxy: Arc<Subscriber>,
    pub(super) settings: Arc<Settings>,
    /// The virtual IPs assigned to the proxy.
    pub(super) addresses: Vec<String>,
}

/// The settings that all proxies of a region share, apart from the routing entries.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Settings {
    pub(super) common: pb::Table,
    pub(super) tunnel_port: Option<u16>,
    pub(super) key_generation: u32,
    /// Whether proxies may receive incremental updates. This is allowed only once all controllers can handle reports
    /// from proxies that use such updates.
    pub(super) allows_updates: bool,
}

/// The routing table publisher's handle to one proxy session.
#[derive(Debug)]
pub(super) struct SessionHandle {
    pub(super) region: Option<Region>,
    pub(super) id: String,
    pub(super) host_name: String,
    pub(super) has_keys: bool,
    pub(super) desired: watch::Sender<Option<DesiredRouting>>,
    pub(super) progress: Arc<Progress>,
}

/// Tracks how up to date a proxy's routing table is.
#[derive(Debug, Default)]
pub(super) struct Progress(Mutex<Revisions>);

#[derive(Debug, Default)]
struct Revisions {
    /// The revision up to which the publisher has woken the affected sessions.
    published: Arc<AtomicU64>,
    /// The state revision at which this proxy's session was last woken to check for routing changes.
    due: Revision,
    /// The latest revision that the session has compared with the proxy's table. `None` before the session's first
    /// message.
    compared: Option<Revision>,
    /// The revision of the last update that was sent to the proxy.
    sent: Revision,
    acknowledged: Revision,
    has_full_tables: bool,
}

/// The routing table and the proxy sessions of one region.
#[derive(Default)]
struct Publication {
    routes: Routes,
    settings: Arc<Settings>,
    /// The assigned virtual IPs, keyed by proxy id.
    addresses: BTreeMap<String, Vec<String>>,
    key_sets: Option<u64>,
    /// The sealed login key and the provider that `settings` was made from.
    sealed_login_key: Vec<u8>,
    provider: Option<Provider>,
    sessions: Vec<SessionHandle>,
    unused_since: Option<Instant>,
    published: Arc<AtomicU64>,
}

type Publications = BTreeMap<Option<Region>, Publication>;

// === impl Progress ===

impl Progress {
    /// Records that the session has compared the routing table at `revision` with the proxy's copy, and whether it is
    /// about to send an update.
    pub(super) fn advance(&self, revision: Revision, has_message: bool, has_full_tables: bool) {
        let mut known = self.0.lock();
        known.compared = Some(revision);
        known.has_full_tables = has_full_tables;
        if has_message {
            known.sent = revision;
        }
    }

    /// Records the revision that the proxy has acknowledged, and returns whether it changed.
    pub(super) fn acknowledge(&self, revision: Revision) -> bool {
        std::mem::replace(&mut self.0.lock().acknowledged, revision) != revision
    }

    /// Returns the state revision up to which the proxy has every routing change. If a change does not affect the
    /// proxy, this revision advances without a message being sent.
    pub(super) fn revision(&self) -> Revision {
        let known = self.0.lock();
        let is_settled = known.compared >= Some(known.due) && known.acknowledged >= known.sent;
        if is_settled { known.published.load(Ordering::SeqCst) } else { known.acknowledged }
    }

    pub(super) fn has_full_tables(&self) -> bool {
        self.0.lock().has_full_tables
    }
}

// === impl Proxies ===

impl Proxies {
    /// Publishes routing tables until the controller stops.
    pub async fn publish(self) {
        let mut views = self.consensus.feed().views();
        let mut keys = self.key_sets.versions();
        let mut regions = Publications::new();
        loop {
            // Pick up new sessions before reading the view. Each new session has waited for a linearizable revision,
            // and must not get a routing table from an earlier revision.
            for session in std::mem::take(&mut *self.joining.lock()) {
                let region = regions.entry(session.region.clone()).or_default();
                session.progress.0.lock().published = Arc::clone(&region.published);
                region.sessions.push(session);
            }

            let view = views.latest();
            let key_sets = *keys.borrow_and_update();
            let has_handovers = handover::is_possible(&view, self.consensus.now());
            if regions.is_empty() {
                drop(view);
            } else {
                // Run the update on another thread, because it may render a whole routing table, which would block
                // Raft's threads for too long.
                let proxies = self.clone();
                regions =
                    berth_process::compute::run_now(move || proxies.update(regions, &view, key_sets)).await;
            }

            sleep(BATCH_INTERVAL).await;
            tokio::select! {
                // Cancel-safe: an unseen change is still reported by the next call.
                changed = views.changed() => if changed.is_err() { return },
                // Cancel-safe: an unseen key set change is still reported by the next call.
                _ = keys.changed() => {}
                // Cancel-safe: every iteration checks for new sessions.
                () = self.joined.notified() => {}
                // Cancel-safe: the timer only wakes the loop.
                () = sleep(HANDOVER_POLL), if has_handovers => {}
            }
        }
    }

    fn update(&self, mut regions: Publications, view: &View, key_sets: u64) -> Publications {
        regions.retain(|region, publication| {
            publication.sessions.retain(|session| !session.desired.is_closed());
            if publication.sessions.is_empty() {
                return publication.unused_since.get_or_insert_with(Instant::now).elapsed() < LINGER;
            }
            publication.unused_since = None;
            publication.update(self, view, &view.in_region(region.as_ref()), key_sets);
            true
        });
        regions
    }

    fn common_settings(&self, here: &State) -> pb::Table {
        let trusted = &here.ingress().settings.trusted;
        let requests = here.certificates().filter_map(|certificate| certificate.request.as_ref());
        pb::Table {
            cookie_key: self.cookie_key.to_vec(),
            forwarded_from: trusted.forwarded_from.clone(),
            proxy_protocol_from: trusted.proxy_protocol_from.clone(),
            beat_ms: if here.elb().addresses().next().is_some() { heartbeat::INTERVAL_MS } else { 0 },
            proofs: requests.flat_map(|request| request.proofs.clone()).collect(),
            key_sets: self.key_sets.of(here.elb().balancers().flat_map(|balancer| balancer.jwks_endpoints())),
            ..pb::Table::default()
        }
    }
}

// === impl Publication ===

impl Publication {
    /// Updates the region's routing table from the region's state `here`, which is part of `view`, and wakes the
    /// affected proxy sessions.
    fn update(&mut self, proxies: &Proxies, view: &View, here: &State, key_sets: u64) {
        let old = self.routes.table().clone();
        let revision = view.revision();
        // A key that cannot be decrypted is left empty.
        let unseal = |certificate: &Certificate| {
            proxies
                .sealing_key
                .unseal_stored(&seal_context(&certificate.id), &certificate.sealed_key)
                .unwrap_or_default()
        };
        let changed = self.routes.update(here, proxies.consensus.now(), &unseal);
        let has_new_key_sets = self.key_sets.replace(key_sets) != Some(key_sets);
        self.update_settings(proxies, view, here, has_new_key_sets || changed.has_settings);

        let table = self.routes.table().clone();
        let difference = table.diff_since(&old);
        for session in &self.sessions {
            let addresses = self.addresses.get(&session.id).map(Vec::as_slice).unwrap_or_default();
            let current = session.desired.borrow();
            let proxy = match &*current {
                Some(routing) if !changed.affects(&session.host_name, &routing.proxy.host) => {
                    Arc::clone(&routing.proxy)
                }
                _ => {
                    let host = self.routes.host(&session.host_name);
                    Arc::new(Subscriber { id: session.id.clone(), has_keys: session.has_keys, host })
                }
            };
            let is_current = current.as_ref().is_some_and(|routing| {
                (Arc::ptr_eq(&routing.proxy, &proxy) || routing.proxy == proxy)
                    && Arc::ptr_eq(&routing.settings, &self.settings)
                    && routing.addresses == addresses
                    && !difference.affects(&proxy)
            });
            drop(current);

            if !is_current {
                session.progress.0.lock().due = revision;
                session.desired.send_replace(Some(DesiredRouting {
                    revision,
                    table: table.clone(),
                    proxy,
                    settings: Arc::clone(&self.settings),
                    addresses: addresses.to_vec(),
                }));
            }
        }
        self.published.store(revision, Ordering::SeqCst);
    }

    /// Computes the settings and the virtual IPs again, if the caller knows them to be `outdated` or another of their inputs
    /// has changed.
    fn update_settings(&mut self, proxies: &Proxies, view: &View, here: &State, outdated: bool) {
        let tunnel_port = self.routes.tunnel_port();
        let key_generation = view.hosts().key_generation;
        let allows_updates = view.level() >= health::LEVEL;
        let sealed_login_key = here.elb().sealed_login_key();
        let provider = view.application_provider();
        let own_networks = own_networks::list(here);

        let is_current = !outdated
            && own_networks == self.settings.common.own_networks
            && sealed_login_key == self.sealed_login_key.as_slice()
            && provider == self.provider.as_ref()
            && tunnel_port == self.settings.tunnel_port
            && key_generation == self.settings.key_generation
            && allows_updates == self.settings.allows_updates;
        if is_current {
            return;
        }

        self.sealed_login_key = sealed_login_key.to_vec();
        self.provider = provider.cloned();
        let common = pb::Table {
            login: proxies.login_settings(view, here),
            own_networks,
            ..proxies.common_settings(here)
        };
        let settings = Settings { common, tunnel_port, key_generation, allows_updates };
        // Sessions compare the pointers, so equal settings keep theirs.
        if settings != *self.settings {
            self.settings = Arc::new(settings);
        }

        self.addresses.clear();
        for address in here.elb().addresses() {
            if let Some(holder) = here.elb().holder(address) {
                self.addresses.entry(holder.proxy.clone()).or_default().push(address.to_string());
            }
        }
    }
}

#[cfg(test)]
mod tests;
