//! Proxy sessions, which every controller serves. Each proxy receives updates to its routing table, and reports changes
//! in target health.
//!
//! ```text
//!  view ► publisher ► connection ⇄ proxy
//!                         ▼
//!                       roster ► leader: reports ► planner ► verdicts in the log
//! ```
//!
//! Reports do not enter the Raft log. Only the verdicts that planners derive from them do
//! ([`berth_planners::elbv2::target_health`]).

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_process::identity::ClusterIdentity;
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::traffic::v1 as pb;
use berth_proto::traffic::v1::proxies_server::Proxies as ProxiesService;
use berth_raft::Consensus;
use berth_raft::keyring::HostCredential;
use berth_types::iam::access_key::Role;
use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, mpsc, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::api::auth::{InvalidSealingKey, Principal, SealingKey};
use crate::config::region::SelectedRegion;
use crate::limits::{PROXIES, PROXY_SYNCS};
use crate::store::logs::LogArchive;
use crate::threads::pacing::TurnQueue;

mod access_log;
mod activity;
mod connection;
mod counters;
mod credential;
pub mod heartbeat;
mod jwks;
mod login;
pub mod observations;
mod own_networks;
mod publisher;
mod registry;
mod reports;
mod wake;

use connection::Connection;
use jwks::KeySets;
use publisher::{Progress, SessionHandle};
use registry::ProxyRegistry;
pub use reports::ProxyReports;

/// The timeout for the first report of a proxy session.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);

/// The proxy sessions on this controller. Cheap to clone.
#[derive(Clone)]
pub struct Proxies {
    consensus: Consensus,
    /// The key that all proxies use to create and read client cookies.
    cookie_key: Arc<[u8]>,
    sealing_key: Arc<SealingKey>,
    registry: Arc<Mutex<ProxyRegistry>>,
    /// New sessions that the routing table publisher has not picked up yet.
    joining: Arc<Mutex<Vec<SessionHandle>>>,
    joined: Arc<Notify>,
    wakes: Arc<wake::Queue>,
    /// Limits how many initial routing tables are in memory at a time.
    syncs: Arc<Semaphore>,
    turns: TurnQueue,
    entropy: Entropy,
    /// The log archive that stores access logs.
    archive: Arc<dyn LogArchive>,
    key_sets: Arc<KeySets>,
    logins: Arc<login::Logins>,
    identity: Arc<ClusterIdentity>,
    scope: Arc<Mutex<Shutdown>>,
    shutdown: Shutdown,
}

type Tables = Pin<Box<dyn Stream<Item = Result<pb::Table, Status>> + Send>>;

// === impl Proxies ===

impl Proxies {
    /// Creates the proxy session service. All sessions end when `shutdown` is triggered.
    pub fn new(
        consensus: Consensus,
        identity: &ClusterIdentity,
        archive: Arc<dyn LogArchive>,
        web: crate::web::Client,
        turns: TurnQueue,
        entropy: Entropy,
        shutdown: Shutdown,
    ) -> Result<Self, InvalidSealingKey> {
        let scope = Arc::new(Mutex::new(shutdown.child()));
        let cookie_key = identity.cookie_key().into();
        let feed = consensus.feed().clone();
        let sealing_key = Arc::new(SealingKey::of(identity, move || feed.view())?);
        let logins = Arc::new(login::Logins::new(web.clone()));
        let key_sets = Arc::new(KeySets::new(web));
        let identity = Arc::new(identity.clone());
        Ok(Self {
            consensus,
            cookie_key,
            sealing_key,
            registry: Arc::default(),
            joining: Arc::default(),
            joined: Arc::default(),
            wakes: Arc::default(),
            syncs: Arc::new(Semaphore::new(PROXY_SYNCS)),
            turns,
            entropy,
            archive,
            key_sets,
            logins,
            identity,
            scope,
            shutdown,
        })
    }

    /// Returns a heartbeat for each proxy that is connected to this controller and has reported recently.
    pub fn live(&self) -> Vec<pb::Beat> {
        self.registry.lock().live()
    }

    /// Ends all proxy sessions, so that the proxies reconnect to another controller.
    pub fn end_all(&self) {
        std::mem::replace(&mut *self.scope.lock(), self.shutdown.child()).trigger();
    }
}

impl ProxiesService for Proxies {
    type SessionStream = Tables;

    async fn session(
        &self,
        request: Request<Streaming<pb::Report>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let region = SelectedRegion::of(request.extensions()).cloned();
        // Only the proxy role receives private keys. A proxy that uses an agent's identity either predates certificate
        // support, or was given the wrong identity file.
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
        if self.registry.lock().len() >= PROXIES {
            return Err(Status::resource_exhausted(
                "this controller has reached its limit of proxy sessions; try another",
            ));
        }

        // Wait for a linearizable view, so that the proxy never gets a routing table that is older than the one it got
        // from another controller.
        let view =
            self.consensus.linearize().await.map_err(|error| Status::unavailable(error.to_string()))?;
        credential.check(&view).map_err(|error| Status::permission_denied(error.message))?;

        let host = credential.host_name(&first.host_name, &view)?;
        let mut first = credential::scope_to_host(first, &credential, &host);
        let boot_id = std::mem::take(&mut first.boot_id);
        if credential::is_copy(&boot_id, &credential, &view) {
            return Err(Status::already_exists(format!("this machine is a copy of host {host}")));
        }
        if credential::other_boot(&boot_id, &credential, &view).is_some() {
            // The proxy inherits no virtual IPs, because its machine may turn out to be a copy of the host.
            first.predecessor.clear();
        }
        first.region.clone_from(&view.in_region(region.as_ref()).scope().region);

        let id = first.proxy_id.clone();
        let level = first.level;
        let tracked = credential.track("proxy", &host);
        let digests = std::mem::take(&mut first.digests);
        let progress = Arc::<Progress>::default();
        self.registry.lock().open(first, Arc::clone(&progress), self.entropy.u64());

        let (desired, updates) = watch::channel(None);
        self.joining.lock().push(SessionHandle {
            region,
            id: id.clone(),
            host_name: host.clone(),
            has_keys,
            desired,
            progress: Arc::clone(&progress),
        });
        self.joined.notify_one();

        let connection = Connection { proxies: self.clone(), id, host, boot_id, level, credential, progress };
        let (sender, tables) = mpsc::channel(1);
        let scope = self.scope.lock().clone();
        let token = scope.token().clone();
        scope.spawn("proxy session", OnError::Log, async move {
            let Connection { proxies, id, host, progress, .. } = &connection;
            tracing::info!(proxy = id, host, has_certificates = has_keys, "a proxy's session started");
            let running = Box::pin(connection.run(reports, digests, updates, sender));
            let reason = token.run_until_cancelled(running).await.unwrap_or("this controller closed it");
            tracing::info!(proxy = id, reason, "a proxy's session ended");
            proxies.registry.lock().close(id, progress);
            drop(tracked);
            Ok::<(), std::convert::Infallible>(())
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(tables).map(Ok))))
    }

    async fn authenticate_user(
        &self,
        request: Request<pb::AuthenticateUserRequest>,
    ) -> Result<Response<pb::AuthenticateUserResponse>, Status> {
        if request.extensions().get::<Principal>().is_none_or(|principal| principal.role != Role::Proxy) {
            return Err(Status::permission_denied("only a proxy may authenticate users"));
        }
        let view = self.consensus.view();
        let here = view.in_region(SelectedRegion::of(request.extensions()));
        self.authenticate(&view, &here, request.into_inner()).await.map(Response::new)
    }

    async fn keep_access_log(
        &self,
        request: Request<pb::KeepAccessLogRequest>,
    ) -> Result<Response<pb::KeepAccessLogResponse>, Status> {
        let region = SelectedRegion::of(request.extensions()).cloned();
        let credential = HostCredential::of(request.extensions())?;
        let mut request = request.into_inner();
        request.host_name = credential.host_name(&request.host_name, &self.consensus.view())?;
        self.store_access_log(region.as_ref(), request).await?;
        Ok(Response::new(pb::KeepAccessLogResponse {}))
    }
}

#[cfg(test)]
mod tests;
