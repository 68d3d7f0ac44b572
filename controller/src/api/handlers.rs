//! The read and write path of all handlers: read a linearizable view, validate, propose, and respond from the resulting
//! state.

mod typed;

use std::sync::{Arc, OnceLock, Weak};

use berth_process::telemetry;
use berth_state::command::{Command, Outcome, Rejection};
use berth_state::state::{RegionView, View};
use berth_types::core::error::ApiError;
use berth_types::core::id::{Ids, Region, Revision};
use berth_types::core::time::Timestamp;
use berth_types::elbv2::address::Pool;
use berth_validation::Admission;
use tokio::sync::Semaphore;
use tonic::{Extensions, Response, Status};
use tracing::{Span, debug};

use super::auth::grant::Sessions;
use super::auth::login::limit::LoginLimit;
use super::auth::oidc::Providers;
use super::auth::{Authenticator, Principal};
use super::authorization::Linearized;
use super::concurrency::ConcurrencyLimits;
use super::error::{Error, Unauthenticated};
use super::expiring::ExpiringMap;
use super::keyed_lock::KeyedLock;
use super::scope::Scope;
use super::transport::Transport;
use super::{Basis, Condition, Parts, ProposeError};
use crate::config::region::SelectedRegion;
use crate::limits::{CATCH_UP_TIMEOUT, CONFLICT_RETRIES, CONTENDED_RETRIES, METRIC_READS};
use crate::spans::Pending;

pub(crate) use super::scope::ScopedRequest;
use super::state_budget::StateBudget;
pub(crate) use typed::{Reply, WriteResult};

/// Implements every service of the API. Clones share their state.
#[derive(Clone)]
pub(crate) struct Handlers(Arc<Shared>);

/// The state that all handlers share.
pub(crate) struct Shared {
    pub(crate) parts: Parts,
    pub(crate) load: ConcurrencyLimits,
    pub(crate) budget: StateBudget,
    pub(crate) authenticator: Arc<Authenticator>,
    /// The Session Manager sessions whose data channel this controller serves.
    pub(crate) sessions: Sessions,
    /// The signing keys of OpenID Connect providers, for callers without an access key.
    pub(crate) providers: Providers,
    pub(crate) login_limit: LoginLimit,
    /// Limits concurrent GetMetricData calls.
    pub(crate) metric_reads: Arc<Semaphore>,
    /// Limits the number of blobs that are sent to agents concurrently.
    pub(crate) image_downloads: Arc<Semaphore>,
    /// Limits the total of active and queued blob downloads by agents.
    pub(crate) image_download_requests: Arc<Semaphore>,
    /// Locks that prevent duplicate concurrent downloads by the pull-through cache.
    pub(crate) fetches: KeyedLock,
    /// Lets changes of services take turns where they would conflict.
    pub(crate) service_changes: KeyedLock,
    /// Lets the writes of a file in the backup store take turns.
    pub(crate) backup_files: KeyedLock,
    /// A random number that tells this process's backups from those of a copy of its machine.
    pub(crate) backup_writer: OnceLock<u64>,
    /// The bearer tokens of the pull-through cache's upstream registries.
    pub(crate) upstream_tokens: ExpiringMap<String>,
    /// The upstream registries whose `Retry-After` has not passed yet, with the status that they responded with.
    pub(crate) upstream_delays: ExpiringMap<http::StatusCode>,
    /// The transport for the controller's calls to its own API. It is set after the API's routes have been built.
    pub(crate) transport: OnceLock<Weak<dyn Transport>>,
}

/// The principal and the region of a call. A `region` of `None` is the installation's home region.
struct Caller {
    principal: Principal,
    region: Option<Region>,
    /// Whether the authorisation check has already brought this controller's copy of the state up to date.
    is_linearized: bool,
}

/// The result type of every gRPC handler.
pub(crate) type RpcResult<T> = Result<Response<T>, Status>;

/// The result of a write: like [`WriteResult`], but without the value that validation returned.
struct CommitResult {
    outcome: Outcome,
    before: View,
    view: View,
}

/// A callback that validates a request against a snapshot of the replicated state, and returns the command to propose,
/// if any.
type Decide<'a> = dyn FnMut(&View, &mut Admission) -> Result<Option<Command>, ApiError> + Send + 'a;

// === impl Handlers ===

impl Handlers {
    pub(super) fn new(
        parts: Parts,
        load: ConcurrencyLimits,
        budget: StateBudget,
        authenticator: Arc<Authenticator>,
    ) -> Self {
        let providers = Providers::new(parts.web.clone());
        Self(Arc::new(Shared {
            parts,
            load,
            authenticator,
            budget,
            sessions: Sessions::default(),
            providers,
            login_limit: LoginLimit::default(),
            metric_reads: Arc::new(Semaphore::new(METRIC_READS)),
            image_downloads: Arc::new(Semaphore::new(crate::limits::IMAGE_DOWNLOADS)),
            image_download_requests: Arc::new(Semaphore::new(crate::limits::IMAGE_DOWNLOAD_REQUESTS)),
            fetches: KeyedLock::default(),
            service_changes: KeyedLock::default(),
            backup_files: KeyedLock::default(),
            backup_writer: OnceLock::new(),
            upstream_tokens: ExpiringMap::default(),
            upstream_delays: ExpiringMap::default(),
            transport: OnceLock::new(),
        }))
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.0
    }

    /// The machine drivers, which all regions share.
    pub(crate) fn drivers(&self) -> berth_types::autoscaling::Drivers {
        self.0.parts.consensus.view().asg().drivers.clone()
    }
}

/// Records the request's ECS cluster in the current tracing span.
pub(crate) fn note_cluster(cluster: Option<&str>) {
    if let Some(cluster) = cluster {
        Span::current().record("cluster", cluster);
    }
}

// === impl Caller ===

impl Caller {
    /// Reads the caller from a request's extensions, and records `cluster` in the tracing span.
    fn of(extensions: &Extensions, is_of_region: bool, cluster: Option<&str>) -> Result<Self, Error> {
        note_cluster(cluster);
        let principal = extensions.get::<Principal>().cloned().ok_or(Unauthenticated::NoPrincipal)?;
        let region = SelectedRegion::of(extensions).filter(|_| is_of_region).cloned();
        Ok(Self { principal, region, is_linearized: extensions.get::<Linearized>().is_some() })
    }

    /// Returns the part of the state that the request is scoped to: the caller's region or the whole installation.
    fn select<S: Scope>(&self, whole: &View) -> Arc<S> {
        S::select(whole, self.region.as_ref())
    }
}

// === impl Shared ===

impl Shared {
    /// Returns the state of a region, including every write that was acknowledged before this call.
    pub(crate) async fn linearized_view(&self, region: Option<&Region>) -> Result<RegionView, Error> {
        Ok(self.installation().await?.in_region(region))
    }

    /// Returns the state of the whole installation, including every write that was acknowledged before this call.
    pub(crate) async fn installation(&self) -> Result<View, Error> {
        Ok(self.parts.consensus.linearized_view().await?)
    }

    /// Reads the cluster state linearizably, and checks that the caller's access key is not revoked in it.
    /// Authentication may have used an older state.
    async fn view_for(&self, caller: &Caller) -> Result<View, Error> {
        let view = self.parts.consensus.linearized_view().await?;
        caller.principal.check_not_revoked(&view)?;
        Ok(view)
    }

    /// Returns a snapshot of the state against which to validate a write, using as few round trips as possible. If the
    /// snapshot may be stale, also returns a precondition for the leader to check.
    async fn first_view(&self, caller: &Caller) -> Option<(View, Option<Condition>)> {
        let consensus = &self.parts.consensus;
        if caller.is_linearized {
            return Some((consensus.view(), None));
        }
        match consensus.local_basis().await {
            Some(Basis { view, condition }) => Some((view, Some(condition))),
            None => self.leader_view().await,
        }
    }

    async fn leader_view(&self) -> Option<(View, Option<Condition>)> {
        self.parts.consensus.basis().await.map(|Basis { view, condition }| (view, Some(condition)))
    }

    /// Proposes a command, and returns a state that includes it.
    pub(crate) async fn commit(&self, command: Command) -> Result<View, Error> {
        match self.parts.consensus.propose(command).await {
            Ok((revision, _)) => self.wait_for_revision(revision).await,
            Err(ProposeError::Rejected(Rejection::Refused(error))) => Err(error.into()),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the current wall-clock time.
    pub(crate) fn now(&self) -> Timestamp {
        Timestamp::from_unix_ms(self.parts.clock.unix_ms())
    }

    /// Returns the time of the host's clock, which decides when credentials expire.
    pub(crate) fn host_now(&self) -> Timestamp {
        Timestamp::from_unix_ms(self.parts.clock.host().unix_ms())
    }

    /// Runs `decide` on the newest state and proposes its command. If a concurrent write conflicts, it validates again
    /// and retries.
    async fn validate_and_propose(
        &self,
        caller: &Caller,
        decide: &mut Decide<'_>,
    ) -> Result<CommitResult, Error> {
        let seed = self.parts.entropy.u128();
        let region = caller.region.as_ref();
        let mut lost = 0;
        // A write needs no quorum read first, because committing its log entry proves that the leader is still the
        // leader.
        let mut basis = self.first_view(caller).await;
        loop {
            let (view, condition) = match basis.take() {
                Some((view, condition)) if caller.principal.check_not_revoked(&view).is_ok() => {
                    (view, condition)
                }
                _ => (self.view_for(caller).await?, None),
            };
            let mut admission = self.admission(caller, &view, seed);
            let command = match (decide(&view, &mut admission), condition) {
                (Ok(Some(command)), _) => command,
                // There is no command to commit, so nothing would confirm that the state used for validation was
                // current. Validate again after a linearizable read.
                (_, Some(_)) => continue,
                (Ok(None), None) => {
                    let before = view.clone();
                    return Ok(CommitResult { outcome: Outcome::Unchanged, before, view });
                }
                (Err(error), None) => return Err(error.into()),
            };
            let tasks = tasks_of(&command);
            let is_contended = is_contended(&command);
            let spans = Pending::of(&view.in_region(region), &command, admission.now);
            let command = view.in_region(region).addressed(command);
            let recording = self.parts.consensus.record();
            let proposed = match condition {
                Some(condition) => self.parts.consensus.propose_if(condition, command).await,
                None => self.parts.consensus.propose(command).await,
            };
            match proposed {
                Err(error @ (ProposeError::NoLeader | ProposeError::Overloaded)) if condition.is_some() => {
                    debug!(%error, "validating the request again and retrying the proposal");
                    if matches!(condition, Some(Condition::Revision(_))) {
                        basis = self.leader_view().await;
                    }
                }
                Ok((_, outcome)) if started_none(&outcome, tasks) && lost < CONFLICT_RETRIES => {
                    lost += 1;
                    debug!(lost, "a concurrent request took the capacity; retrying placement");
                }
                Ok((revision, outcome)) => {
                    spans.end(&outcome);
                    // Respond from the first state that includes the write, so that later changes by reconcilers are
                    // not shown.
                    let newest = self.wait_for_revision(revision).await?;
                    let after = recording.first_with(revision).unwrap_or(newest);
                    return Ok(CommitResult { outcome, before: view, view: after });
                }
                Err(ProposeError::Rejected(rejection))
                    if lost < max_conflict_retries(&rejection, is_contended) =>
                {
                    lost += 1;
                    debug!(%rejection, lost, "conflict with a concurrent request; retrying");
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn admission(&self, caller: &Caller, whole: &View, seed: u128) -> Admission {
        let view = whole.in_region(caller.region.as_ref());
        Admission {
            // A new timestamp must not be earlier than any timestamp in the state.
            now: self.now().max(self.parts.consensus.view().last_command_at()),
            ids: Ids::from_seed(seed),
            principal: caller.principal.arn(view.scope()),
            traceparent: telemetry::traceparent(),
            domain: self.parts.traffic_domain.clone(),
            has_issuer: self.parts.acme.directory.is_some(),
            // Only the home region allocates virtual IPs, because other regions cannot see which addresses are taken.
            pool: view.region().map_or_else(|| self.parts.pool.clone(), |_| Pool::default()),
            installation: Arc::clone(whole),
        }
    }

    /// Waits until the local state has reached `revision`, and returns it.
    pub(crate) async fn wait_for_revision(&self, revision: Revision) -> Result<View, Error> {
        let mut views = self.parts.consensus.views();
        let reached = views.wait_for(|view| view.revision() >= revision);
        match tokio::time::timeout(CATCH_UP_TIMEOUT, reached).await {
            Ok(Ok(view)) => Ok(view),
            Ok(Err(_)) | Err(_) => Err(Error::NotYetApplied),
        }
    }
}

/// Returns the number of tasks that a command starts.
fn tasks_of(command: &Command) -> usize {
    if let Command::StartTasks(start) = command { start.tasks.len() } else { 0 }
}

/// Returns whether all tasks of a command were rejected because their instances have filled up. Placement is then
/// retried. A partial rejection is reported to the caller instead, because the other tasks have already started.
fn started_none(outcome: &Outcome, tasks: usize) -> bool {
    matches!(outcome, Outcome::Started { refused } if !refused.is_empty() && refused.len() == tasks)
}

/// Returns whether a command often conflicts with concurrent requests, and so needs more retries. For example,
/// Terraform changes a role's policies and an Auto Scaling group's tags in parallel, and only one of the competing
/// requests succeeds on each attempt.
fn is_contended(command: &Command) -> bool {
    // Terraform also changes a load balancer's listeners and rules, a log group's filters and an application's
    // deployment groups in parallel.
    if matches!(command, Command::Elb(_) | Command::PutLogGroup(_) | Command::CodeDeploy(_)) {
        return true;
    }
    match command {
        Command::Together(commands) => commands.iter().any(|command| {
            matches!(
                command,
                Command::Asg(_)
                    | Command::Vpc(_)
                    | Command::PutSecurityGroup(_)
                    | Command::Elb(_)
                    | Command::UpdateService(_)
            )
        }),
        Command::Vpc(_) | Command::PutSecurityGroup(_) | Command::UpdateService(_) => true,
        other => matches!(other, Command::Iam(_) | Command::PutRole(_) | Command::Asg(_)),
    }
}

/// Returns how many times a request may be revalidated on a newer state after this rejection.
fn max_conflict_retries(rejection: &Rejection, is_contended: bool) -> usize {
    match rejection {
        Rejection::Stale { .. } if is_contended => CONTENDED_RETRIES,
        Rejection::Stale { .. } | Rejection::Gone { .. } | Rejection::AddressesTaken { .. } => {
            CONFLICT_RETRIES
        }
        // On each attempt, only one of the concurrent registrations gets the next revision number.
        Rejection::RevisionTaken { .. } => CONTENDED_RETRIES,
        Rejection::Refused(_) | Rejection::Malformed(_) => 0,
    }
}
