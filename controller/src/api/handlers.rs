//! What all handlers do: read a linearizable view, validate, propose, and answer from the state that came of it.

use std::sync::{Arc, OnceLock, Weak};

use berth_model::command::{Command, Outcome, Rejection};
use berth_model::core::error::ApiError;
use berth_model::core::id::{Ids, Region, Revision};
use berth_model::core::time::Timestamp;
use berth_model::elbv2::address::Pool;
use berth_model::state::{RegionView, State, View};
use berth_model::validate::{Accepted, Admission, Decided};
use berth_process::telemetry;
use tokio::sync::Semaphore;
use tonic::{Extensions, Request, Response, Status};
use tracing::{Span, debug};

use super::auth::grant::Sessions;
use super::auth::oidc::Providers;
use super::auth::{Authenticator, Principal};
use super::authorization::Linearized;
use super::error::{Error, Unauthenticated};
use super::exclusive::Exclusive;
use super::load::Load;
use super::scope::Scope;
use super::transport::Transport;
use super::{Basis, Condition, Parts, ProposeError};
use crate::limits::{CATCH_UP, METRIC_READS, RACES_PER_CALL, RACES_PER_REGISTRATION};
use crate::region::Chosen;

pub(crate) use super::scope::InCluster;

/// Implements every service of the API. Clones are the same.
#[derive(Clone)]
pub(crate) struct Handlers(Arc<Shared>);

/// What handlers share.
pub(crate) struct Shared {
    pub(crate) parts: Parts,
    pub(crate) load: Load,
    pub(crate) authenticator: Arc<Authenticator>,
    /// Sessions whose data channel is at this controller.
    pub(crate) sessions: Sessions,
    /// Who vouches for those who have no key.
    pub(crate) providers: Providers,
    /// Limits concurrent GetMetricData calls.
    pub(crate) metric_reads: Arc<Semaphore>,
    /// Limits the blobs that are being sent to agents.
    pub(crate) image_downloads: Arc<Semaphore>,
    /// Limits those together with the ones that wait.
    pub(crate) image_download_requests: Arc<Semaphore>,
    /// The downloads of the pull-through cache.
    pub(crate) fetches: Exclusive,
    /// For calls to the API itself. Set once the routes exist.
    pub(crate) transport: OnceLock<Weak<dyn Transport>>,
}

/// Who calls, and in which region; `None` is the deployment's own.
struct Caller {
    principal: Principal,
    region: Option<Region>,
    /// Whether authorisation has brought the local view up to date.
    is_linearized: bool,
}

/// What a handler returns.
pub(crate) type Answer<T> = Result<Response<T>, Status>;

/// A change that was made.
pub(crate) struct Done<T, S = State> {
    /// What the answer is about.
    pub(crate) subject: T,
    /// What became of the command.
    pub(crate) outcome: Outcome,
    /// The state by which it was decided.
    pub(crate) before: Arc<S>,
    /// A state with the change in it.
    pub(crate) view: Arc<S>,
}

/// As [`Done`], without what the answer is about.
struct Made {
    outcome: Outcome,
    before: View,
    view: View,
}

/// Why there is a subject where a command was carried out.
const DECIDED: &str = "it was decided";

/// What a change comes to, by a state.
type Decide<'a> = dyn FnMut(&View, &mut Admission) -> Result<Option<Command>, ApiError> + Send + 'a;

// === impl Handlers ===

impl Handlers {
    /// Handlers over these parts.
    pub(super) fn new(parts: Parts, load: Load, authenticator: Arc<Authenticator>) -> Self {
        let providers = Providers::new(parts.web.clone());
        Self(Arc::new(Shared {
            parts,
            load,
            authenticator,
            sessions: Sessions::default(),
            providers,
            metric_reads: Arc::new(Semaphore::new(METRIC_READS)),
            image_downloads: Arc::new(Semaphore::new(crate::limits::IMAGE_DOWNLOADS)),
            image_download_requests: Arc::new(Semaphore::new(crate::limits::IMAGE_DOWNLOAD_REQUESTS)),
            fetches: Exclusive::default(),
            transport: OnceLock::new(),
        }))
    }

    /// What they share.
    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.0
    }

    /// The machine drivers, which all regions share.
    pub(crate) fn drivers(&self) -> berth_model::autoscaling::Drivers {
        self.0.parts.consensus.view().asg().drivers.clone()
    }

    /// Answers a request that only reads.
    pub(crate) async fn read<Q: InCluster, A>(
        &self,
        request: Request<Q>,
        answer: impl FnOnce(&Q, &Arc<Q::Scope>) -> Result<A, ApiError>,
    ) -> Answer<A> {
        let (caller, request) = open(request)?;
        let view = self.0.view_for(&caller).await?;
        Ok(Response::new(answer(&request, &caller.select(&view)).map_err(Error::from)?))
    }

    /// As [`Self::read`], for a request whose answer depends on who asks.
    pub(crate) async fn read_as<Q: InCluster, A>(
        &self,
        request: Request<Q>,
        answer: impl FnOnce(&Q, &Arc<Q::Scope>, &Admission) -> Result<A, ApiError>,
    ) -> Answer<A> {
        let (caller, request) = open(request)?;
        let view = self.0.view_for(&caller).await?;
        let admission = self.0.admission(&caller, &view, self.0.parts.entropy.u128());
        Ok(Response::new(answer(&request, &caller.select(&view), &admission).map_err(Error::from)?))
    }

    /// Answers a request that changes something. `answer` gets `None` for what was gone again before it could be shown.
    pub(crate) async fn change<Q: InCluster, T: Send, A>(
        &self,
        request: Request<Q>,
        validate: impl Fn(&Q, &Q::Scope, &mut Admission) -> Accepted<T> + Sync,
        answer: impl FnOnce(T, &Arc<Q::Scope>) -> Result<A, Error>,
    ) -> Answer<A> {
        let (caller, request) = open(request)?;
        let mut subject = None;
        let mut decide = |view: &View, admission: &mut Admission| {
            let (decided, command) = validate(&request, &caller.select::<Q::Scope>(view), admission)?;
            subject = Some(decided);
            Ok(Some(command))
        };
        let made = self.0.carry_out(&caller, &mut decide).await?;
        Ok(Response::new(answer(subject.expect(DECIDED), &caller.select(&made.view))?))
    }

    /// As [`Self::change`], for a request that may come to nothing to change.
    pub(crate) async fn decide<Q: InCluster, T: Send, A>(
        &self,
        request: Request<Q>,
        validate: impl Fn(&Q, &Q::Scope, &mut Admission) -> Decided<T> + Sync,
        answer: impl FnOnce(Done<T, Q::Scope>) -> Result<A, Error>,
    ) -> Answer<A> {
        let (caller, request) = open(request)?;
        let mut subject = None;
        let mut decide = |view: &View, admission: &mut Admission| {
            let (decided, command) = validate(&request, &caller.select::<Q::Scope>(view), admission)?;
            subject = Some(decided);
            Ok(command)
        };
        let Made { outcome, before, view } = self.0.carry_out(&caller, &mut decide).await?;
        let (before, view) = (caller.select(&before), caller.select(&view));
        Ok(Response::new(answer(Done { subject: subject.expect(DECIDED), outcome, before, view })?))
    }
}

/// The caller of a request, and the request itself.
fn open<Q: InCluster>(request: Request<Q>) -> Result<(Caller, Q), Error> {
    let (_metadata, extensions, request) = request.into_parts();
    let caller = Caller::of(&extensions, Q::Scope::IS_REGION, request.cluster())?;
    Ok((caller, request))
}

/// Adds the cluster that a request is about to its span.
pub(crate) fn note_cluster(cluster: Option<&str>) {
    if let Some(cluster) = cluster {
        Span::current().record("cluster", cluster);
    }
}

// === impl Caller ===

impl Caller {
    /// Who made a request about this cluster.
    fn of(extensions: &Extensions, is_of_region: bool, cluster: Option<&str>) -> Result<Self, Error> {
        note_cluster(cluster);
        let principal = extensions.get::<Principal>().cloned().ok_or(Unauthenticated::NoPrincipal)?;
        let region = Chosen::of(extensions).filter(|_| is_of_region).cloned();
        Ok(Self { principal, region, is_linearized: extensions.get::<Linearized>().is_some() })
    }

    /// The part of the state that the request is about.
    fn select<S: Scope>(&self, whole: &View) -> Arc<S> {
        S::select(whole, self.region.as_ref())
    }
}

// === impl Shared ===

impl Shared {
    /// The state of a region that has everything in it that was acknowledged before this was called.
    pub(crate) async fn linearized_view(&self, region: Option<&Region>) -> Result<RegionView, Error> {
        Ok(self.installation().await?.in_region(region))
    }

    /// The same for the whole installation.
    pub(crate) async fn installation(&self) -> Result<View, Error> {
        Ok(self.parts.consensus.linearized_view().await?)
    }

    /// The same for a caller, whose key may have been authenticated by an older state.
    async fn view_for(&self, caller: &Caller) -> Result<View, Error> {
        let view = self.parts.consensus.linearized_view().await?;
        caller.principal.check_not_revoked(&view)?;
        Ok(view)
    }

    /// The cheapest state to validate a write on, and the condition under which it is current, unless that is certain.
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

    /// The time of day.
    pub(crate) fn now(&self) -> Timestamp {
        Timestamp::from_unix_ms(self.parts.clock.unix_ms())
    }

    /// The time by the host's clock, for the expiry of credentials.
    pub(crate) fn host_now(&self) -> Timestamp {
        Timestamp::from_unix_ms(self.parts.clock.host().unix_ms())
    }

    /// Carries out what `decide` makes of the newest state. When somebody else was faster, it decides again.
    async fn carry_out(&self, caller: &Caller, decide: &mut Decide<'_>) -> Result<Made, Error> {
        let seed = self.parts.entropy.u128();
        let region = caller.region.as_ref();
        let mut lost = 0;
        // Whether the leader still is one need not be asked: the log tells, if there is something to write.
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
                // There is nothing by which the log could tell.
                (_, Some(_)) => continue,
                (Ok(None), None) => {
                    let before = view.clone();
                    return Ok(Made { outcome: Outcome::Unchanged, before, view });
                }
                (Err(error), None) => return Err(error.into()),
            };
            let tasks = tasks_of(&command);
            let is_contended = is_contended(&command);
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
                Ok((_, outcome)) if started_none(&outcome, tasks) && lost < RACES_PER_CALL => {
                    lost += 1;
                    debug!(lost, "a concurrent request took the capacity; retrying placement");
                }
                Ok((revision, outcome)) => {
                    // The response shows what the request did, not what planners have made of it since.
                    let newest = self.caught_up(revision).await?;
                    let after = recording.first_with(revision).unwrap_or(newest);
                    return Ok(Made { outcome, before: view, view: after });
                }
                Err(ProposeError::Rejected(rejection)) if lost < races(&rejection, is_contended) => {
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
            // What is in the state is not younger than what comes after it.
            now: self.now().max(self.parts.consensus.view().newest()),
            ids: Ids::from_seed(seed),
            principal: caller.principal.arn(view.scope()),
            traceparent: telemetry::traceparent(),
            domain: self.parts.traffic_domain.clone(),
            has_issuer: self.parts.issues_certificates,
            // Those of other regions would not see who has them.
            pool: view.region().map_or_else(|| self.parts.pool.clone(), |_| Pool::default()),
            installation: Arc::clone(whole),
        }
    }

    /// The local state of everything, once it is at this revision.
    pub(crate) async fn caught_up(&self, revision: Revision) -> Result<View, Error> {
        let mut views = self.parts.consensus.views();
        let reached = views.wait_for(|view| view.revision() >= revision);
        match tokio::time::timeout(CATCH_UP, reached).await {
            Ok(Ok(view)) => Ok(view),
            Ok(Err(_)) | Err(_) => Err(Error::Behind),
        }
    }
}

/// How many tasks a command starts.
fn tasks_of(command: &Command) -> usize {
    if let Command::StartTasks(start) = command { start.tasks.len() } else { 0 }
}

/// Whether nothing came of a command that was to start tasks, because where they were placed there is no room any more.
/// Elsewhere there may be. When only some were refused, the caller learns which: the others run already.
fn started_none(outcome: &Outcome, tasks: usize) -> bool {
    matches!(outcome, Outcome::Started { refused } if !refused.is_empty() && refused.len() == tasks)
}

/// Terraform changes the policies of a role and the tags of an Auto Scaling group in parallel, and one request wins each round.
fn is_contended(command: &Command) -> bool {
    // So it does with the listeners and rules of a load balancer, the filters of a log group and the groups of an application.
    if matches!(command, Command::Elb(_) | Command::PutLogGroup(_) | Command::CodeDeploy(_)) {
        return true;
    }
    match command {
        Command::Together(commands) => commands.iter().any(|command| {
            matches!(
                command,
                Command::Asg(_) | Command::Vpc(_) | Command::PutSecurityGroup(_) | Command::Elb(_)
            )
        }),
        Command::Vpc(_) | Command::PutSecurityGroup(_) => true,
        other => matches!(other, Command::Iam(_) | Command::PutRole(_) | Command::Asg(_)),
    }
}

/// How often it is decided again on a newer state, which may come to something else.
fn races(rejection: &Rejection, is_contended: bool) -> usize {
    match rejection {
        Rejection::Stale { .. } if is_contended => RACES_PER_REGISTRATION,
        Rejection::Stale { .. } | Rejection::Gone { .. } | Rejection::AddressesTaken { .. } => RACES_PER_CALL,
        // One of those that race has it each time.
        Rejection::RevisionTaken { .. } => RACES_PER_REGISTRATION,
        Rejection::Refused(_) | Rejection::Malformed(_) => 0,
    }
}
