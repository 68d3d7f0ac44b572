//! Proxies, on every controller: each gets the table of its region, and says how its targets are. The leader hears of all of them.
//!
//! Nothing of it enters the log but what planners make of it ([`berth_model::elbv2::plan::target_health`]).

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use berth_model::acm::seal_of;
use berth_model::core::id::{Region, Revision};
use berth_model::ecs::container_instance::ContainerInstance;
use berth_model::elbv2::compatibility::understood;
use berth_model::elbv2::view::handover;
use berth_model::elbv2::view::table::table;
use berth_model::iam::access_key::Role;
use berth_model::state::View;
use berth_process::identity::ClusterIdentity;
use berth_process::net::Web;
use berth_process::shutdown::{OnError, Shutdown};
use berth_process::tls::{Certificate, PROXY_NAME};
use berth_proto::traffic::v1 as pb;
use berth_proto::traffic::v1::proxies_server::Proxies as ProxiesService;
use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::api::auth::{NotASealingKey, Principal, SealingKey};
use crate::keyring::HostCredential;
use crate::limits::PROXIES;
use crate::raft::Consensus;
use crate::region::Chosen;
use crate::store::logs::LogArchive;

mod access_log;
mod credential;
pub mod heartbeat;
mod jwks;
mod reports;

use jwks::KeySets;
pub use reports::Heard;

/// How long the first report of a session may take.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);

/// Changes within this time become one table.
const PACE: Duration = Duration::from_millis(50);

/// How often a session checks whether a handover has timed out.
const HANDOVER_POLL: Duration = Duration::from_millis(500);

/// The longest that a proxy which is being restarted may ask to be waited for.
const RESTART: Duration = Duration::from_secs(10);

/// The proxies that have their session here. Cheap to clone.
#[derive(Clone)]
pub struct Proxies {
    consensus: Consensus,
    /// All proxies make and read the cookies of clients with it.
    cookie_key: Arc<[u8]>,
    sealing_key: Arc<SealingKey>,
    tables: Arc<Mutex<Made>>,
    live: Arc<Mutex<BTreeMap<String, Known>>>,
    /// Where access logs go.
    archive: Arc<dyn LogArchive>,
    key_sets: Arc<KeySets>,
    identity: Arc<ClusterIdentity>,
    scope: Arc<Mutex<Shutdown>>,
    shutdown: Shutdown,
}

/// A proxy that has its session here, or is about to come back.
#[derive(Debug)]
struct Known {
    report: pb::Report,
    heard: Instant,
    is_open: bool,
    back_by: Option<Instant>,
}

/// What a proxy was sent: the table, the addresses that its host has, and its zone.
type Sent = (Arc<pb::Table>, Vec<String>, String);

/// The table of each region that proxies are in, and of which revision and with which keys it is: all sessions of a region share one.
type Made = BTreeMap<Option<Region>, ((Revision, u64, Option<i64>), Arc<pb::Table>)>;

type Tables = Pin<Box<dyn Stream<Item = Result<pb::Table, Status>> + Send>>;

// === impl Proxies ===

impl Proxies {
    /// Sessions that live no longer than `shutdown`.
    pub fn new(
        consensus: Consensus,
        identity: &ClusterIdentity,
        (archive, web): (Arc<dyn LogArchive>, Web),
        shutdown: Shutdown,
    ) -> Result<Self, NotASealingKey> {
        let scope = Arc::new(Mutex::new(shutdown.child()));
        let (cookie_key, feed) = (identity.cookie_key().into(), consensus.feed().clone());
        let sealing_key = Arc::new(SealingKey::of(identity, move || feed.view())?);
        let (tables, live) = (Arc::default(), Arc::default());
        let key_sets = Arc::new(KeySets::new(web));
        let identity = Arc::new(identity.clone());
        Ok(Self {
            consensus,
            cookie_key,
            sealing_key,
            tables,
            live,
            archive,
            key_sets,
            identity,
            scope,
            shutdown,
        })
    }

    /// What the proxies of a region serve.
    fn table(&self, view: &View, region: Option<&Region>) -> Arc<pb::Table> {
        let mut tables = self.tables.lock();
        // During a handover the table also depends on the time.
        let now = self.consensus.now();
        let second = handover::is_possible(view, now).then(|| now.unix_ms() / 1_000);
        let version = (view.revision(), *self.key_sets.versions().borrow(), second);
        if let Some((_, known)) = tables.get(&region.cloned()).filter(|(of, _)| *of == version) {
            return Arc::clone(known);
        }
        let here = view.in_region(region);
        let beat_ms = if here.elb().addresses().next().is_some() { heartbeat::INTERVAL_MS } else { 0 };
        let mut made = pb::Table { cookie_key: self.cookie_key.to_vec(), beat_ms, ..table(&here) };
        made.handovers = handover::target_groups(&here, now);
        for certificate in &mut made.certificates {
            let found = here.certificate(&certificate.arn);
            let key = found.and_then(|it| self.sealing_key.unseal_stored(&seal_of(&it.id), &it.sealed_key));
            certificate.private_key_pem = key.unwrap_or_default();
        }
        made.key_sets = self.key_sets.of(here.elb().balancers().flat_map(|balancer| balancer.key_sets()));
        let made = Arc::new(made);
        tables.insert(region.cloned(), (version, Arc::clone(&made)));
        made
    }

    /// What a proxy proves itself to others with: a certificate of its own, for this session and until the next.
    fn passage(&self, port: u32, generation: u32) -> Option<pb::Passage> {
        let issued = self.identity.active(generation).authority.issue_for_proxy();
        let Certificate { certificate_pem, key_pem } = issued
            .inspect_err(|error| tracing::error!(%error, "cannot issue a certificate for a proxy"))
            .ok()?;
        Some(pb::Passage {
            port,
            name: PROXY_NAME.to_owned(),
            authority_pem: self.identity.published_ca(generation).0,
            chain_pem: certificate_pem,
            private_key_pem: key_pem,
        })
    }

    /// What those here said last.
    pub fn reports(&self) -> Vec<pb::Report> {
        self.live.lock().values().filter(|known| known.is_open).map(|known| known.report.clone()).collect()
    }

    /// Ends all sessions: their proxies find another controller.
    pub fn end_all(&self) {
        std::mem::replace(&mut *self.scope.lock(), self.shutdown.child()).trigger();
    }

    /// Holds a session until it ends, and says why it did.
    async fn hold(
        &self,
        (region, id, host): (Option<Region>, &str, &str),
        (level, has_keys, credential): (u32, bool, HostCredential),
        mut reports: Streaming<pb::Report>,
        tables: mpsc::Sender<pb::Table>,
    ) -> &'static str {
        let (mut views, mut keys) = (self.consensus.feed().views(), self.key_sets.versions());
        let (mut sent, mut passage): (Option<Sent>, Option<pb::Passage>) = (None, None);
        let mut generation = 0;
        loop {
            let view = views.borrow_and_update().clone();
            if credential.check(&view).is_err() {
                return "its credential is no longer accepted";
            }
            if generation != view.hosts().key_generation {
                (generation, sent, passage) = (view.hosts().key_generation, None, None);
            }
            keys.mark_unchanged();
            let here = view.in_region(region.as_ref());
            let held = here.elb().held_by(id).map(|address| address.to_string()).collect();
            let is_it = |instance: &&Arc<ContainerInstance>| {
                instance.connected && instance.spec.ec2_instance_id.as_deref() == Some(host)
            };
            let zone = here.instances().find(is_it).map(|instance| instance.zone().to_owned());
            let now = (self.table(&view, region.as_ref()), held, zone.unwrap_or_default());
            let has_handovers = !now.0.handovers.is_empty();
            if sent.as_ref() != Some(&now) {
                let table = pb::Table { addresses: now.1.clone(), zone: now.2.clone(), ..(*now.0).clone() };
                let mut table = understood(table, level, has_keys);
                table.addresses_revision = view.revision();
                if let Some(listener) = table.listeners.iter().find(|listener| listener.is_passage) {
                    passage = passage.or_else(|| self.passage(listener.port, generation));
                    table.passage.clone_from(&passage);
                }
                if tables.send(table).await.is_err() {
                    return "the proxy closed it";
                }
                sent = Some(now);
            }
            let changed = async {
                sleep(PACE).await;
                tokio::select! {
                    // Cancel-safe: a change that was not seen is seen the next time.
                    changed = views.changed() => changed,
                    // As above.
                    changed = keys.changed() => changed,
                    // Cancel-safe: it only wakes the loop.
                    () = sleep(HANDOVER_POLL), if has_handovers => Ok(()),
                }
            };
            tokio::pin!(changed);
            loop {
                tokio::select! {
                    // Cancel-safe: it is polled in place.
                    changed = &mut changed => match changed {
                        Ok(()) => break,
                        Err(_) => return "this controller is shutting down",
                    },
                    // Cancel-safe: a message that was not returned stays in the stream.
                    report = reports.message() => match report {
                        Ok(Some(report)) => self.note(region.as_ref(), id, credential::own(report, &credential, host)),
                        Ok(None) => return "the proxy closed it",
                        Err(_) => return "the connection was lost",
                    },
                }
            }
        }
    }

    /// Keeps what a proxy says under the one name that its session began with.
    fn note(&self, region: Option<&Region>, id: &str, report: pb::Report) {
        self.key_sets.mark_stale(&report.stale_key_sets);
        let (mut live, heard) = (self.live.lock(), Instant::now());
        if report.is_beat {
            live.entry(id.to_owned()).and_modify(|known| known.heard = heard);
            return;
        }
        let region = match region {
            Some(region) => region.to_string(),
            None => self.consensus.view().scope().region.clone(),
        };
        let back_within = Duration::from_millis(report.back_within_ms.into()).min(RESTART);
        let back_by = Some(heard + back_within).filter(|by| *by > heard);
        let report = pb::Report { region, proxy_id: id.to_owned(), ..report };
        live.insert(id.to_owned(), Known { report, heard, is_open: true, back_by });
    }

    /// A session has ended.
    fn part(&self, id: &str) {
        let mut live = self.live.lock();
        live.entry(id.to_owned()).and_modify(|known| known.is_open = false);
        live.retain(|_, known| known.is_open || known.back_by.is_some_and(|by| by > Instant::now()));
    }
}

impl ProxiesService for Proxies {
    type SessionStream = Tables;

    async fn session(
        &self,
        request: Request<Streaming<pb::Report>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let region = Chosen::of(request.extensions()).cloned();
        // One with the identity of an agent is a proxy of before there were certificates, or has been given the wrong file.
        let principal = request.extensions().get::<Principal>();
        let has_keys = principal.is_some_and(|principal| principal.role == Role::Proxy);
        let credential = HostCredential::of(request.extensions())?;
        let mut reports = request.into_inner();
        let first = timeout(HELLO_TIMEOUT, reports.message()).await.map_err(|_| {
            Status::deadline_exceeded("the session handshake timed out: no report was received")
        })??;
        let first = first.filter(|report| credential::is_valid_id(&report.proxy_id));
        let first = first
            .ok_or_else(|| Status::invalid_argument("the first message of a session must be a report"))?;
        if self.live.lock().len() >= PROXIES {
            return Err(Status::resource_exhausted(
                "this controller has reached its limit of proxy sessions; try another",
            ));
        }
        // What is older than what the proxy was told elsewhere must not be told here.
        let view =
            self.consensus.linearize().await.map_err(|error| Status::unavailable(error.to_string()))?;
        credential.check(&view).map_err(|error| Status::permission_denied(error.message))?;
        let host = credential.host_name(&first.host_name, &view)?;
        let first = credential::own(first, &credential, &host);
        let (id, level, tracked) = (first.proxy_id.clone(), first.level, credential.track("proxy", &host));
        self.note(region.as_ref(), &id, first);
        let (sender, tables) = mpsc::channel(1);
        let (proxies, scope) = (self.clone(), self.scope.lock().clone());
        let token = scope.token().clone();
        scope.spawn("proxy session", OnError::Log, async move {
            tracing::info!(proxy = id, host, has_certificates = has_keys, "a proxy's session started");
            let ended = token
                .run_until_cancelled(proxies.hold(
                    (region, &id, &host),
                    (level, has_keys, credential),
                    reports,
                    sender,
                ))
                .await;
            let reason = ended.unwrap_or("this controller closed it");
            tracing::info!(proxy = id, reason, "a proxy's session ended");
            proxies.part(&id);
            drop(tracked);
            Ok::<(), std::convert::Infallible>(())
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(tables).map(Ok))))
    }

    async fn keep_access_log(
        &self,
        request: Request<pb::KeepAccessLogRequest>,
    ) -> Result<Response<pb::KeepAccessLogResponse>, Status> {
        let region = Chosen::of(request.extensions()).cloned();
        let credential = HostCredential::of(request.extensions())?;
        let mut request = request.into_inner();
        request.host_name = credential.host_name(&request.host_name, &self.consensus.view())?;
        self.keep(region.as_ref(), request).await?;
        Ok(Response::new(pb::KeepAccessLogResponse {}))
    }
}
