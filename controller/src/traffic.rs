//! Proxy sessions, on every controller. Each proxy gets the changes of its routing table and reports those of its targets.
//!
//! ```text
//!  view ► publisher ► connection ⇄ proxy
//!                         ▼
//!                       roster ► leader: reports ► planner ► verdicts in the log
//! ```
//!
//! Nothing of it enters the log but what planners make of it ([`berth_model::elbv2::plan::target_health`]).

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use berth_model::iam::access_key::Role;
use berth_process::entropy::Entropy;
use berth_process::identity::ClusterIdentity;
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::traffic::v1 as pb;
use berth_proto::traffic::v1::proxies_server::Proxies as ProxiesService;
use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, mpsc, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::api::auth::{NotASealingKey, Principal, SealingKey};
use crate::keyring::HostCredential;
use crate::limits::{PROXIES, PROXY_SYNCS};
use crate::raft::Consensus;
use crate::region::Chosen;
use crate::store::logs::LogArchive;
use crate::turns::Turns;

mod access_log;
mod connection;
mod counters;
mod credential;
pub mod heartbeat;
mod jwks;
pub mod observations;
mod publisher;
mod reports;
mod roster;

use connection::Connection;
use jwks::KeySets;
use publisher::{Progress, Slot};
pub use reports::Heard;
use roster::Roster;

/// How long the first report of a session may take.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);

/// The proxies that have their session here. Cheap to clone.
#[derive(Clone)]
pub struct Proxies {
    consensus: Consensus,
    /// All proxies make and read the cookies of clients with it.
    cookie_key: Arc<[u8]>,
    sealing_key: Arc<SealingKey>,
    roster: Arc<Mutex<Roster>>,
    /// Sessions that the publisher has yet to take.
    joining: Arc<Mutex<Vec<Slot>>>,
    joined: Arc<Notify>,
    /// Bounds the first tables that are in memory at a time.
    syncs: Arc<Semaphore>,
    turns: Turns,
    entropy: Entropy,
    /// Where access logs go.
    archive: Arc<dyn LogArchive>,
    key_sets: Arc<KeySets>,
    identity: Arc<ClusterIdentity>,
    scope: Arc<Mutex<Shutdown>>,
    shutdown: Shutdown,
}

type Tables = Pin<Box<dyn Stream<Item = Result<pb::Table, Status>> + Send>>;

// === impl Proxies ===

impl Proxies {
    /// Sessions that live no longer than `shutdown`.
    pub fn new(
        consensus: Consensus,
        identity: &ClusterIdentity,
        (archive, web): (Arc<dyn LogArchive>, crate::web::Client),
        turns: Turns,
        entropy: Entropy,
        shutdown: Shutdown,
    ) -> Result<Self, NotASealingKey> {
        let scope = Arc::new(Mutex::new(shutdown.child()));
        let (cookie_key, feed) = (identity.cookie_key().into(), consensus.feed().clone());
        let sealing_key = Arc::new(SealingKey::of(identity, move || feed.view())?);
        let key_sets = Arc::new(KeySets::new(web));
        let identity = Arc::new(identity.clone());
        Ok(Self {
            consensus,
            cookie_key,
            sealing_key,
            roster: Arc::default(),
            joining: Arc::default(),
            joined: Arc::default(),
            syncs: Arc::new(Semaphore::new(PROXY_SYNCS)),
            turns,
            entropy,
            archive,
            key_sets,
            identity,
            scope,
            shutdown,
        })
    }

    /// The proxies here that are not silent.
    pub fn live(&self) -> Vec<pb::Beat> {
        self.roster.lock().live()
    }

    /// Ends all sessions: their proxies find another controller.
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
        if self.roster.lock().len() >= PROXIES {
            return Err(Status::resource_exhausted(
                "this controller has reached its limit of proxy sessions; try another",
            ));
        }
        // What is older than what the proxy was told elsewhere must not be told here.
        let view =
            self.consensus.linearize().await.map_err(|error| Status::unavailable(error.to_string()))?;
        credential.check(&view).map_err(|error| Status::permission_denied(error.message))?;
        let host = credential.host_name(&first.host_name, &view)?;
        let mut first = credential::own(first, &credential, &host);
        first.region.clone_from(&view.in_region(region.as_ref()).scope().region);
        let (id, level, tracked) = (first.proxy_id.clone(), first.level, credential.track("proxy", &host));
        let (digests, progress) = (std::mem::take(&mut first.digests), Arc::<Progress>::default());
        self.roster.lock().open(first, Arc::clone(&progress), self.entropy.u64());
        let (desired, updates) = watch::channel(None);
        let (host_name, shared) = (host.clone(), Arc::clone(&progress));
        self.joining.lock().push(Slot {
            region,
            id: id.clone(),
            host_name,
            has_keys,
            desired,
            progress: shared,
        });
        self.joined.notify_one();
        let connection = Connection { proxies: self.clone(), id, host, level, credential, progress };
        let ((sender, tables), scope) = (mpsc::channel(1), self.scope.lock().clone());
        let token = scope.token().clone();
        scope.spawn("proxy session", OnError::Log, async move {
            let Connection { proxies, id, host, progress, .. } = &connection;
            tracing::info!(proxy = id, host, has_certificates = has_keys, "a proxy's session started");
            let running = Box::pin(connection.run((reports, digests), updates, sender));
            let reason = token.run_until_cancelled(running).await.unwrap_or("this controller closed it");
            tracing::info!(proxy = id, reason, "a proxy's session ended");
            proxies.roster.lock().close(id, progress);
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

#[cfg(test)]
mod tests;
