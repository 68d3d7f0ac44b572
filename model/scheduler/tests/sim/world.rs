//! The simulated cluster and its clock.
//!
//! Planners are called as in a real controller: when a change concerns their service, when an instance gains capacity,
//! or at the wake-up time that they requested; never merely because time passed. A missing wake-up therefore shows as a
//! service that does not converge. All services that are due plan on the same state snapshot, and their commands are
//! applied one after another, so some commands are stale.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_planners::{Plan, Policy};
use berth_state::change::Change;
use berth_state::command::{Command, Envelope, Reply};
use berth_state::fixture::{CLUSTER, Machine, START, SeededRng};
use berth_state::state::Installation;
use berth_types::core::id::{InstanceId, ServiceKey, TaskDefinitionKey};
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::ServiceStatus;

use crate::agent::{Agent, Behaviour};
use crate::oracle;

/// The amount by which the simulated clock advances in each step.
const TICK: Duration = Duration::from_millis(500);

/// How long a controller waits for a heartbeat before it calls the host silent.
const LIVENESS_WINDOW: Duration = Duration::from_secs(3);

/// The duration of the fault phase.
const FAULT_PHASE: Duration = Duration::from_secs(120);

/// The time allowed for convergence after the faults stop. A deployment whose tasks crashed must first run stably for a
/// minute.
const RECOVERY: Duration = Duration::from_secs(240);

pub(crate) struct World {
    pub(crate) rng: SeededRng,
    pub(crate) state: Installation,
    pub(crate) revision: u64,
    /// The last state revision whose invariants the simulation checked.
    pub(crate) checked: Option<u64>,
    pub(crate) check_interval_ms: i64,
    pub(crate) now: Timestamp,
    pub(crate) policy: Policy,
    pub(crate) agents: BTreeMap<InstanceId, Agent>,
    /// The simulated behaviour of the tasks of each task definition.
    pub(crate) behaviours: BTreeMap<TaskDefinitionKey, Behaviour>,
    /// All agents are partitioned from the controllers until this time.
    pub(crate) all_partitioned_until: Timestamp,
    /// When each service's planner is next due to run.
    wakes: BTreeMap<ServiceKey, Timestamp>,
    /// For each service, the number of consecutive planner runs that produced commands.
    busy: BTreeMap<ServiceKey, u32>,
    silent_since: BTreeMap<InstanceId, Timestamp>,
    reap_at: Timestamp,
    /// Every command proposed so far, including rejected ones.
    pub(crate) log: Vec<Envelope>,
    /// Injects a bug, to test that the simulation detects it: the timed wake-ups that service planners request are
    /// dropped.
    pub(crate) drops_wakes: bool,
    /// Injects another bug: after the loss of a host, services race for the room.
    pub(crate) drops_recovery: bool,
    /// Whether hosts and services have capacity providers.
    pub(crate) has_providers: bool,
    pub(crate) with_open_connections: BTreeSet<ServiceKey>,
    rebalance_at: Timestamp,
    /// When the queue planner is next due to run.
    pub(crate) queue_at: Option<Timestamp>,
}

// === impl World ===

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let mut world = Self::empty(seed);
        world.populate();
        world
    }

    /// Creates a cluster without hosts or services.
    pub(crate) fn empty(seed: u64) -> Self {
        let mut rng = SeededRng::new(seed);
        let policy = Policy {
            healthy_after: Duration::from_secs(1 + rng.below(5)),
            instance_lost_after: Duration::from_secs(5 + rng.below(10)),
            // Deleting an expired resource wakes its service's planner, which can mask a missing wake-up. So some runs
            // use a retention period long enough that nothing is deleted.
            retention: Duration::from_secs(*rng.pick(&[90, 3600])),
            crash_backoff_cap: Duration::from_secs(20),
            rebalance_after: Duration::from_secs(1 + rng.below(6)),
            level: berth_state::level::SUPPORTED,
            ..Policy::default()
        };
        let machine = Machine::new();
        let mut world = Self {
            rng,
            state: machine.state,
            revision: machine.revision,
            now: START,
            policy,
            agents: BTreeMap::new(),
            behaviours: BTreeMap::new(),
            all_partitioned_until: START,
            wakes: BTreeMap::new(),
            busy: BTreeMap::new(),
            silent_since: BTreeMap::new(),
            reap_at: START,
            log: Vec::new(),
            drops_wakes: false,
            drops_recovery: false,
            has_providers: seed % 4 == 2,
            with_open_connections: BTreeSet::new(),
            checked: None,
            check_interval_ms: 2000,
            rebalance_at: START,
            queue_at: None,
        };
        world.must_apply(Command::RaiseLevel(berth_state::level::SUPPORTED));
        world
    }

    /// Runs the fault phase: injects random faults and user actions while the clock advances.
    pub(crate) fn run_fault_phase(&mut self) {
        let end = self.now.plus(FAULT_PHASE);
        while self.now < end {
            self.inject_random_event();
            self.tick();
        }
    }

    /// Ends all faults, and runs the simulation for the time allowed for recovery.
    pub(crate) fn recover(&mut self) {
        self.end_faults();
        let end = self.now.plus(RECOVERY);
        while self.now < end {
            self.tick();
        }
    }

    pub(crate) fn propose(&mut self, command: Command) -> Reply {
        self.revision += 1;
        let envelope = Envelope { command, issued_at: self.now, traceparent: None };
        let applied = self.state.apply(self.revision, &envelope);
        self.log.push(envelope);
        for change in applied.changes {
            match change {
                Change::Service(key) | Change::Task { service: Some(key), .. } => self.wake(key, self.now),
                Change::Instance { offers_more: true, .. } => {
                    let keys: Vec<ServiceKey> =
                        self.state.services().map(|service| service.key.clone()).collect();
                    keys.into_iter().for_each(|key| self.wake(key, self.now));
                    self.wake_queue(self.now);
                }
                Change::Task { service: None, .. } => self.wake_queue(self.now),
                Change::Instance { offers_more: false, .. }
                | Change::Cluster(_)
                | Change::TaskDefinition(_)
                | Change::Manifest(_)
                | Change::AccessKey(_)
                | Change::SecurityGroup(_)
                | Change::Alarm(_)
                | Change::Repository(_)
                | Change::GuardDuty
                | Change::Vpc
                | Change::Group(_)
                | Change::Job(_)
                | Change::History => {}
            }
        }
        applied.reply
    }

    pub(crate) fn wake(&mut self, key: ServiceKey, at: Timestamp) {
        let wake = self.wakes.entry(key).or_insert(at);
        *wake = at.min(*wake);
    }

    pub(crate) fn tick(&mut self) {
        self.now = self.now.plus(TICK);
        self.step_agents();
        self.plan_instances();
        self.plan_reboots();
        self.plan_connections();
        self.plan_services();
        self.plan_queue();
        if self.reap_at <= self.now {
            let plan = berth_planners::ecs::reaper::plan(&self.state, self.now, &self.policy);
            plan.commands.into_iter().for_each(|command| self.must_apply(command));
            self.reap_at = self.now.plus(Duration::from_secs(5));
        }
        self.rebalance();
        let mut plan = berth_scheduler::drain::plan(&self.state, self.now);
        plan.merge(berth_scheduler::interruption::plan(&self.state, self.now));
        plan.merge(berth_scheduler::service::quarantine::plan(&self.state, self.now));
        for command in plan.commands {
            // Like a service planner's command, a drain command may be stale and get rejected.
            let _ = self.propose(command);
        }
        oracle::check_state(self);
    }

    fn rebalance(&mut self) {
        if self.rebalance_at > self.now {
            return;
        }
        self.rebalance_at = self.now.plus(Duration::from_secs(3));
        let cluster = CLUSTER.into();
        let mut plan =
            berth_scheduler::room::plan(&self.state, &cluster, self.now, &self.policy, self.rng.ids());
        if plan.has_no_commands() {
            plan = berth_scheduler::rebalance::plan(
                &self.state,
                &cluster,
                self.now,
                &self.policy,
                self.rng.ids(),
            );
            oracle::check_moves(&self.state, &plan);
        }
        for command in plan.commands {
            let _ = self.propose(command);
        }
    }

    /// Applies a command, and asserts that it is accepted.
    pub(crate) fn must_apply(&mut self, command: Command) {
        let text = format!("{command:?}");
        let reply = self.propose(command);
        assert!(reply.is_ok(), "{reply:?}: {text}");
    }

    pub(crate) fn is_connected(&self, id: InstanceId) -> bool {
        self.all_partitioned_until <= self.now
            && self.agents.get(&id).is_some_and(|agent| agent.is_connected(self.now))
    }

    /// Runs one step of every host. Connected agents also register, take their manifest and send their reports.
    fn step_agents(&mut self) {
        let ids: Vec<InstanceId> = self.agents.keys().copied().collect();
        for id in ids {
            let is_heard = self.is_connected(id);
            let Some(agent) = self.agents.get_mut(&id) else { continue };
            agent.advance_tasks(self.now, &mut self.rng);
            if !is_heard {
                continue;
            }
            let offer = agent.offer.clone();
            if self.state.instance(id).is_none_or(|known| !known.connected) {
                // A deregistered instance cannot register again, so its agent gives up.
                if self.propose(Command::RegisterInstance(Box::new(offer))).is_err() {
                    self.agents.remove(&id);
                    continue;
                }
            }
            let Some(agent) = self.agents.get_mut(&id) else { continue };
            agent.accept_manifest(&self.state, self.now, &self.behaviours, &mut self.rng);
            let reports = agent.reports();
            if !reports.is_empty() {
                self.must_apply(Command::ReportTasks { instance: id, reports });
            }
        }
    }

    fn plan_instances(&mut self) {
        let connected: BTreeSet<InstanceId> = self
            .state
            .instances()
            .filter(|instance| instance.connected)
            .map(|instance| instance.id)
            .collect();
        let silent: BTreeSet<InstanceId> =
            connected.iter().copied().filter(|id| !self.is_connected(*id)).collect();
        self.silent_since.retain(|id, _| silent.contains(id));
        for id in &silent {
            self.silent_since.entry(*id).or_insert(self.now);
        }
        let silences = self.silent_since.iter().map(|(id, since)| (*id, self.now.since(*since))).collect();
        let mut plan = berth_planners::ecs::instance::plan(&self.state, &silences, self.now, &self.policy);
        if !self.drops_recovery {
            berth_scheduler::room::add_recovery(
                &mut plan,
                &self.state,
                self.now,
                &self.policy,
                self.rng.ids(),
            );
        }
        assert!(silent.len() < connected.len() || plan.has_no_commands(), "all are silent: {plan:?}");
        if plan.has_no_commands() {
            let overdue = silences.into_iter().filter(|(_, silence)| *silence > LIVENESS_WINDOW).collect();
            plan.commands.extend(berth_planners::ecs::instance::plan_silence(
                &self.state,
                &overdue,
                &self.policy,
            ));
        }
        plan.commands.into_iter().for_each(|command| self.must_apply(command));
    }

    fn plan_services(&mut self) {
        for _ in 0..3 {
            let now = self.now;
            let due: Vec<ServiceKey> =
                self.wakes.iter().filter(|(_, at)| **at <= now).map(|(key, _)| key.clone()).collect();
            let mut plans = Vec::new();
            for key in due {
                self.wakes.remove(&key);
                let plan =
                    berth_scheduler::service::plan(&self.state, &key, now, &self.policy, self.rng.ids());
                oracle::check_plan(&self.state, &key, now, &self.policy, &plan);
                oracle::check_queue(&self.state, &plan);
                self.record_busy(&key, &plan);
                if let Some(at) = plan.next_wake.filter(|_| !self.drops_wakes) {
                    self.wake(key.clone(), at);
                }
                plans.push(plan);
            }
            for command in plans.into_iter().flat_map(|plan| plan.commands) {
                // A rejected command was stale. The change that made it stale wakes the planner again.
                let _ = self.propose(command);
            }
        }
    }

    fn record_busy(&mut self, key: &ServiceKey, plan: &Plan) {
        let rounds = self.busy.entry(key.clone()).or_default();
        *rounds = if plan.has_no_commands() { 0 } else { *rounds + 1 };
        assert!(*rounds < 60, "{key} is never done: {plan:?}");
    }

    /// Returns the keys of the ACTIVE services.
    pub(crate) fn active_services(&self) -> Vec<ServiceKey> {
        let cluster = CLUSTER.into();
        let services = self.state.services_in(&cluster);
        services
            .filter(|service| service.status == ServiceStatus::Active)
            .map(|service| service.key.clone())
            .collect()
    }
}
