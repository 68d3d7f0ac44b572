//! Runs the leader's reconcilers. Each service lists its reconcilers in its definition.
//!
//! A reconcile run takes the newest view, calls the planner, proposes the planned commands, and waits until they are
//! applied, so that the next run sees them. A run is not told why it was triggered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use berth_planners::{Plan, Policy};
use berth_process::compute;
use berth_process::entropy::Entropy;
use berth_process::reconcile::{Handle, Outcome, ReconcilerSpec, Status};
use berth_process::shutdown::Shutdown;
use berth_raft::feed::Changes;
use berth_raft::proposer::{ProposeError, Proposer};
use berth_state::change::Change;
use berth_state::command::{Command, Outcome as Applied};
use berth_state::state::{State, View};
use berth_types::application_autoscaling::sample::Sample;
use berth_types::core::id::{Ids, InstanceId, Region, ServiceKey};
use berth_types::core::time::Timestamp;
use futures::future::join_all;
use parking_lot::Mutex;

use crate::relay::peer_evidence::PeerEvidence;
use crate::spans::Pending;
use crate::store::metrics::RegionMetrics;

/// The delay before the next reconcile run after a proposal has failed.
const RETRY: Duration = Duration::from_millis(200);

/// A function that returns how long each connected instance of a region has had no heartbeat. It also returns the lost
/// instances that are sending heartbeats again.
pub type Liveness = Arc<dyn Fn(&State) -> (BTreeMap<InstanceId, Duration>, Vec<InstanceId>) + Send + Sync>;

/// A function that turns the reports of a region's proxies into commands that update the health of load balancer
/// targets.
pub type TargetHealthPlanner = Arc<dyn Fn(&State, Timestamp) -> Plan + Send + Sync>;

/// A function that turns the activity on a region's proxies into commands that put idle services to sleep.
pub type SleepPlanner = Arc<dyn Fn(&State, Timestamp, &mut Ids) -> Plan + Send + Sync>;

/// Returns the proxies of a region that can hold virtual IPs, or `None` while some proxies may not have reported yet.
pub type AddressHolders =
    Arc<dyn Fn(&State) -> Option<Vec<berth_planners::elbv2::address::LiveProxy>> + Send + Sync>;

pub type ProxyHosts = Arc<dyn Fn(&State) -> BTreeSet<String> + Send + Sync>;

/// Returns the recent load samples of a service that has auto scaling.
pub type Loads = Arc<dyn Fn(&State, &ServiceKey, Timestamp) -> Vec<Sample> + Send + Sync>;

/// Returns the recent load samples of an Auto Scaling group that has a target tracking policy.
pub type GroupLoads = Arc<dyn Fn(&State, &str, Timestamp) -> Vec<Sample> + Send + Sync>;

/// Returns the metrics of a region.
pub type RegionMetricsFn = Arc<dyn Fn(&State) -> RegionMetrics + Send + Sync>;

/// The dependencies of every reconcile run.
#[derive(Clone)]
pub struct Context {
    /// Returns the newest view of the state.
    pub view: Arc<dyn Fn() -> View + Send + Sync>,
    /// Proposes commands, which is the only way to change the state.
    pub proposer: Proposer,
    /// The source of random seeds for ids.
    pub entropy: Entropy,
    /// The planning settings that operators configure.
    pub policy: Policy,
    /// Reports which instances have stopped sending heartbeats.
    pub liveness: Liveness,
    pub peer_evidence: Arc<dyn Fn(&State) -> PeerEvidence + Send + Sync>,
    /// Returns the commands that update the health of load balancer targets.
    pub target_health: TargetHealthPlanner,
    pub sleep: SleepPlanner,
    /// Lists the proxies that can hold the virtual IPs of load balancers.
    pub holders: AddressHolders,
    /// Names the hosts of a region whose proxies are ready.
    pub proxy_hosts: ProxyHosts,
    pub controllers: Arc<dyn Fn() -> Vec<berth_proto::admin::v1::Controller> + Send + Sync>,
    /// Returns the recent load of an ECS service.
    pub loads: Loads,
    /// Returns the recent load of an Auto Scaling group.
    pub group_loads: GroupLoads,
    /// Returns the stored metrics of a region.
    pub metrics: RegionMetricsFn,
}

/// The key of a reconciled resource (such as one service) together with its region, because a planner sees only one
/// region.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RegionalKey<K> {
    /// The resource's region. `None` is the installation's home region.
    pub(crate) region: Option<Region>,
    pub(crate) key: K,
}

/// The key for a reconciler that checks a whole region in each run, instead of one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WholeRegion;

/// The running reconcilers of a service. Each reconciler also runs periodically, so handling change notifications is
/// optional.
pub(crate) trait Group: std::fmt::Debug + Send + Sync {
    /// Returns the latest status of each reconciler.
    fn statuses(&self) -> Vec<Status>;

    /// Triggers a reconcile run for each resource that a change in this region affects.
    fn wake(&self, _view: &State, _change: &Change) {}

    /// Triggers a reconcile run for every resource, because changes were missed.
    fn wake_all(&self) {}

    /// Notifies the reconcilers that the state has changed. This is needed because many commands produce no [`Change`].
    fn view_changed(&self) {}
}

/// Starts the reconcilers of a service.
pub(crate) type Start = fn(&Context, &Shutdown) -> Box<dyn Group>;

/// The running reconcilers of one leader.
#[derive(Clone, Debug)]
pub struct Reconcilers(Arc<[Box<dyn Group>]>);

// === impl Context ===

impl Context {
    /// Runs a planner that deletes resources by age. The planner is given the time of a separate expiry clock, which
    /// lags behind the cluster's clock after a clock jump. The planner's wake-up time is converted back to the
    /// cluster's clock.
    pub(crate) fn expire(&self, plan: impl FnOnce(Timestamp) -> Plan) -> Plan {
        let (expiry, now) = (self.proposer.expiry_time(), self.proposer.now());
        let plan = plan(expiry);
        Plan { next_wake: plan.next_wake.map(|at| now.plus(at.since(expiry))), ..plan }
    }
}

// === impl Reconcilers ===

impl Reconcilers {
    pub(crate) fn new(groups: impl Iterator<Item = Box<dyn Group>>) -> Self {
        Self(groups.collect())
    }

    /// Notifies all reconcilers that the cluster state has changed.
    pub fn view_changed(&self) {
        self.0.iter().for_each(|group| group.view_changed());
    }

    /// Triggers a reconcile run for each resource that these changes affect.
    pub fn wake(&self, view: &View, changes: &Changes) {
        let view = view.in_region(changes.region.as_ref());
        for change in changes.changes.iter() {
            self.0.iter().for_each(|group| group.wake(&view, change));
        }
    }

    /// Triggers a reconcile run for every resource, because changes were missed.
    pub fn wake_all(&self) {
        self.0.iter().for_each(|group| group.wake_all());
    }

    /// Returns the latest status of each reconciler.
    pub fn statuses(&self) -> Vec<Status> {
        self.0.iter().flat_map(|group| group.statuses()).collect()
    }
}

/// A reconciler that runs only at its interval.
impl<K: berth_process::reconcile::Key> Group for Handle<K> {
    fn statuses(&self) -> Vec<Status> {
        vec![self.status()]
    }
}

impl<K: std::fmt::Display> std::fmt::Display for RegionalKey<K> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.region {
            None => self.key.fmt(formatter),
            Some(region) => write!(formatter, "{region}: {}", self.key),
        }
    }
}

impl std::fmt::Display for WholeRegion {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("everything")
    }
}

pub(crate) fn whole_region(_: &State) -> Vec<WholeRegion> {
    vec![WholeRegion]
}

pub(crate) fn row<K: berth_process::reconcile::Key>(
    name: &'static str,
    resync: Duration,
    keys: fn(&State) -> Vec<K>,
    context: &Context,
    plan: fn(&Context, &State, &K, Timestamp) -> Plan,
) -> ReconcilerSpec<RegionalKey<K>> {
    let (context, view) = (context.clone(), Arc::clone(&context.view));
    let of_region = move |state: &State| {
        let region = state.region().cloned();
        keys(state).into_iter().map(move |key| RegionalKey { region: region.clone(), key })
    };
    let keys = move || view().every_region().flat_map(&of_region).collect();
    let planning = Arc::default();
    ReconcilerSpec::new(name, resync, keys, move |key| {
        round(context.clone(), Arc::clone(&planning), key, plan)
    })
}

/// A guard that records a resource as being planned. A hanging planner cannot be cancelled, so the guard outlives the
/// reconcile run and stops retries from occupying more threads.
struct PlanningGuard<K: Ord>(Arc<Mutex<BTreeSet<K>>>, K);

impl<K: Ord> Drop for PlanningGuard<K> {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}

/// Reconciles the resource `key` once: plans commands from the newest state, and proposes them.
async fn round<K: berth_process::reconcile::Key>(
    context: Context,
    planning: Arc<Mutex<BTreeSet<RegionalKey<K>>>>,
    key: RegionalKey<K>,
    plan: fn(&Context, &State, &K, Timestamp) -> Plan,
) -> Outcome {
    if !planning.lock().insert(key.clone()) {
        return Outcome::failed("the planner of an earlier round has not returned");
    }
    let (mark, shared) = (PlanningGuard(planning, key.clone()), context.clone());
    let (plan, view, now) = compute::run(move || {
        // Read the replicated state only once a thread is available, so that the plan uses the newest state.
        let (mark, now) = (mark, shared.proposer.now());
        let view = (shared.view)().in_region(mark.1.region.as_ref());
        (plan(&shared, &view, &mark.1.key, now), view, now)
    })
    .await;
    let next_wake = plan.next_wake.map(|at| at.since(now));
    let reason = plan.notes.join("; ");
    if plan.commands.is_empty() {
        return Outcome { next_wake, ..Outcome::quiescent(reason) };
    }
    let commands = plan.commands.len();
    tracing::debug!(%key, commands, reason, "a plan has commands");
    let with_spans = |command| (Pending::of(&view, &command, now), view.addressed(command));
    let planned = plan.commands.into_iter().map(with_spans).collect();
    drop(view);
    match propose_all(&context.proposer, planned).await {
        PlanResult::Applied => Outcome::acted(commands, reason),
        PlanResult::Unchanged => Outcome { next_wake, ..Outcome::done(commands, reason) },
        PlanResult::Failed(error) => Outcome { commands, ..Outcome::failed(error).wake_in(RETRY) },
    }
}

/// The result of proposing the commands of a plan.
enum PlanResult {
    /// The state has changed, so another reconcile run is needed.
    Applied,
    /// The state has not changed, so another reconcile run would produce the same plan.
    Unchanged,
    /// A proposal failed with this error.
    Failed(String),
}

/// Proposes the commands in order and waits for all results.
async fn propose_all(proposer: &Proposer, commands: Vec<(Pending, Command)>) -> PlanResult {
    let replies = join_all(commands.into_iter().map(|(spans, command)| async {
        proposer.propose(command).await.inspect(|(_, outcome)| spans.end(outcome))
    }))
    .await;
    let mut changed = false;
    for reply in replies {
        match reply {
            Ok((_, Applied::Unchanged)) => {}
            Ok((_, Applied::Applied | Applied::Started { .. })) => changed = true,
            // The desired state changed after planning. The next reconcile run plans on the new state.
            Err(ProposeError::Rejected(rejection)) => {
                tracing::debug!(%rejection, "a planned command was rejected");
                changed = true;
            }
            Err(error) => return PlanResult::Failed(error.to_string()),
        }
    }
    if changed { PlanResult::Applied } else { PlanResult::Unchanged }
}
