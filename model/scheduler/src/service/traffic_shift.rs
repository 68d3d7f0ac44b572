//! Plans deployments that shift traffic: blue/green, canary and linear.
//!
//! Each revision has one of two target groups to itself. The new revision takes the group that has no tasks, or failing
//! that, the one that gets no traffic from the production rule. Rule weights change in the same Raft log entry as the
//! deployment stage. The previous revision stays at its full task count until the new one has all traffic, so a
//! rollback is a single step that needs no new tasks.

use std::time::Duration;

use berth_state::command::Command;
use berth_state::ecs::view::launch;
use berth_state::elbv2::view::weight::{self, Weights};
use berth_state::state::State;
use berth_types::core::id::{DeploymentId, Ids, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::{AdvanceService, RolloutStep};
use berth_types::ecs::service::rollout::{Records, ServiceDeployment, ServiceRevision, Stage};
use berth_types::ecs::service::settings::DeploymentSettings;
use berth_types::ecs::service::shifting::{ALL, ShiftStrategy};
use berth_types::ecs::service::{Deployment, DeploymentBounds, DeploymentStatus, Service};
use berth_types::ecs::task::Task;

use super::health::Readiness;
use super::hooks::Gate;
use super::inventory::Inventory;
use super::routing::{is_wanted, pair};
use super::{Plan, Planner, Policy, advance, events, push_stops};
use crate::deployment::Counts;

/// The recheck interval while a traffic shift waits for externally changed rule weights to be restored, or for leftover
/// tasks to stop.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Tasks of interrupted deployments are kept while the previous revision has too few healthy tasks. This is the maximum
/// time for which they are kept.
const LEFTOVER_TASK_TIMEOUT: Duration = Duration::from_secs(300);

/// The kind of traffic that a listener rule carries.
#[derive(Clone, Copy)]
enum Traffic {
    Production,
    Test,
}

/// Plans the tasks of the previous deployment, which keeps serving at the desired count while the new one is prepared.
pub(super) fn plan_retained_deployment(
    view: &State,
    service: &Service,
    deployment: &Deployment,
    now: Timestamp,
    policy: &Policy,
    ids: &mut Ids,
) -> Plan {
    let primary = Deployment { status: DeploymentStatus::Primary, ..deployment.clone() };
    let spec =
        service.records.revisions.get(&deployment.id).map(|service_revision| service_revision.spec.clone());
    let alone = Service {
        placement: launch::reverted_rules(service, service.launch_spec(deployment.id)).into_owned(),
        task_definition: primary.task_definition.clone(),
        bounds: DeploymentBounds::default(),
        spec: spec.unwrap_or_else(|| service.spec.clone()),
        deployments: vec![primary.clone()],
        // Keep the revisions, because they determine which load balancers the tasks are behind.
        records: Records { revisions: service.records.revisions.clone(), ..Records::default() },
        settings: DeploymentSettings::default(),
        ..service.clone()
    };

    let mut planner = Planner {
        view,
        service: &alone,
        primary: &primary,
        target: &primary,
        now,
        policy,
        ids,
        plan: Plan::default(),
    };
    planner.plan_task_set();
    planner.plan
}

// === impl Planner ===

impl Planner<'_, '_> {
    /// Returns the traffic shifting strategy of the deployment in progress, or `None` for a rolling deployment or a
    /// rollback.
    pub(super) fn shifting(&self) -> Option<ShiftStrategy> {
        self.record().filter(|record| record.is_forward())?.shift.strategy
    }

    /// Returns whether the previous revision is still kept at its full task count for a traffic shift.
    pub(super) fn keeps_old(&self) -> bool {
        self.shifting().is_some() && self.record().is_some_and(|record| record.stage < Stage::CleanUp)
    }

    fn service_revision(&self, id: DeploymentId) -> Option<&ServiceRevision> {
        self.service.records.revisions.get(&id).map(AsRef::as_ref)
    }

    /// Returns the revision that served the traffic when the current traffic-shifting deployment began.
    pub(super) fn previous_revision(&self) -> Option<&ServiceRevision> {
        self.shifting()?;
        self.service_revision(self.record()?.shift.before?)
    }

    /// Keeps the previous revision at the desired count during a traffic shift.
    pub(super) fn keep_previous_revision(&mut self) {
        if !self.keeps_old() {
            return;
        }
        let before = self.record().and_then(|record| record.shift.before);
        let Some(before) = before.and_then(|id| self.service.deployment(id)) else { return };

        let plan = plan_retained_deployment(self.view, self.service, before, self.now, self.policy, self.ids);
        // Drop the previous deployment's placement failures. The service stores only one such record, so the previous
        // and the new deployment would keep overwriting each other's.
        let is_kept = |command: &Command| !matches!(command, Command::RecordRefusal(_));
        self.plan.commands.extend(plan.commands.into_iter().filter(is_kept));
        self.plan.notes.extend(plan.notes);
        if let Some(at) = plan.next_wake {
            self.plan.wake_at(at);
        }
    }

    /// Assigns target groups to a new revision before any of its tasks start. Returns true if the planning pass must
    /// end here.
    pub(super) fn assign_groups(&mut self) -> bool {
        let Some(service_revision) = self.service_revision(self.target.id) else { return false };
        let balancers = &service_revision.spec.load_balancers;
        let has_pairs = balancers.iter().any(|balancer| balancer.advanced_configuration.is_some());
        let has_begun = self.record().is_some_and(|record| record.shift.since.is_some());
        let lacks_groups = service_revision.groups.is_empty() && has_pairs;
        let is_shift_due = !has_begun && self.shifting().is_some();
        if !lacks_groups && !is_shift_due {
            return false;
        }

        let balancers = balancers.clone();
        let mut groups = Vec::new();
        let mut in_use = Vec::new();
        let mut weights = Weights::new(self.view);
        for balancer in &balancers {
            let Some(pair) = pair(balancer) else {
                groups.push(String::new());
                continue;
            };
            let share = match weight::share(self.view, pair.production, pair.groups) {
                Ok(share) => share,
                Err(reason) => return self.fail_deployment(&format!("{reason}."), true),
            };
            let busy = match (self.only_occupied(&pair), share) {
                (Some(busy), _) => busy,
                (None, 0) => 0,
                (None, ALL) => 1,
                (None, share) => match self.interrupted(pair.groups, share) {
                    Some(busy) => busy,
                    None => {
                        let text = events::traffic_already_split(pair.production, pair.groups, share);
                        return self.fail_deployment(&text, true);
                    }
                },
            };

            in_use.push(pair.groups[busy]);
            groups.push(pair.groups[busy].to_owned());
            weights.set(pair.production, pair.groups, if busy == 1 { ALL } else { 0 });
            self.route_all(&pair, busy, &mut weights);
        }

        let before = if self.shifting().is_some() { self.busy_deployment(&in_use) } else { None };
        if before.is_some() {
            // From each pair of primary and alternate target groups, the new revision takes the one that is not in use.
            for (group, balancer) in groups.iter_mut().zip(&balancers) {
                let Some(pair) = pair(balancer) else { continue };
                if let Some(free) = pair.groups.into_iter().find(|other| other != group) {
                    free.clone_into(group);
                }
            }
        }

        let step = RolloutStep::Assign { deployment: self.target.id, groups, before };
        self.push_with_weights(weights, AdvanceService { steps: vec![step], ..advance(self.service) });
        true
    }

    /// If an interrupted deployment left the traffic split between two target groups, returns the index of the group
    /// that had all traffic before. Returns `None` unless `share` is exactly the split that the previous deployment
    /// left.
    fn interrupted(&self, groups: [&str; 2], share: u32) -> Option<usize> {
        let last = self.service.records.deployments.iter().rev().nth(1)?;
        last.shift.before?;
        let (_, own) =
            self.service_revision(last.target)?.balancers().find(|(_, own)| groups.contains(own))?;
        let left = if own == groups[1] { last.shift.share } else { ALL - last.shift.share };
        (left == share).then(|| usize::from(own == groups[0]))
    }

    /// Returns the deployment that currently serves traffic. Prefers one with tasks in these target groups, and then
    /// the one with the most healthy tasks.
    fn busy_deployment(&self, groups: &[&str]) -> Option<DeploymentId> {
        let has_tasks = |deployment: &&Deployment| {
            let mut tasks = self.view.tasks_of(&self.service.key);
            deployment.id != self.target.id
                && tasks.any(|task| task.deployment() == Some(deployment.id) && is_wanted(task))
        };
        let is_there = |deployment: &Deployment| {
            let service_revision = self.service_revision(deployment.id);
            service_revision.is_some_and(|service_revision| {
                service_revision.balancers().any(|(_, group)| groups.contains(&group))
            })
        };
        // Deployments are stored newest first, and `max_by_key` returns the last maximum, so reversing makes the newest
        // win a tie.
        let others = self.service.deployments.iter().rev().filter(has_tasks);
        let busiest = others.max_by_key(|other| (is_there(other), self.healthy(other).len()));
        busiest.map(|deployment| deployment.id)
    }

    /// Returns the healthy tasks of `deployment`.
    fn healthy(&self, deployment: &Deployment) -> Vec<TaskId> {
        let only = Some(deployment.id);
        let inventory = Inventory::collect(self.view, self.service, deployment, self.now, self.policy, only);
        let healthy = inventory.live.iter().filter(|live| live.readiness == Readiness::Healthy);
        healthy.map(|live| live.task.id).collect()
    }

    /// Advances a traffic-shifting deployment by one step. Returns true if the planning pass must end here.
    pub(super) fn plan_shift(
        &mut self,
        record: &ServiceDeployment,
        shift_strategy: ShiftStrategy,
        counts: &Counts,
    ) -> bool {
        let stage = record.stage;
        let is_waiting = match stage {
            Stage::ReconcileService | Stage::PreScaleUp => {
                if let Some(is_moving) = self.stop_leftover_tasks(record) {
                    return is_moving;
                }
                false
            }
            Stage::ScaleUp => !self.has_enough_healthy(counts),
            Stage::CleanUp => return false,
            Stage::PostScaleUp
            | Stage::TestTrafficShift
            | Stage::PostTestTrafficShift
            | Stage::PreProductionTrafficShift
            | Stage::ProductionTrafficShift
            | Stage::PostProductionTrafficShift
            | Stage::BakeTime => false,
        };
        if is_waiting {
            return false;
        }
        match self.run_hooks(record, stage) {
            Gate::Open => self.enter_next_stage(record, shift_strategy, counts),
            Gate::Closed => false,
            Gate::Progressing => true,
            Gate::Failed(reason) => self.fail_deployment(&reason, true),
        }
    }

    /// Stops leftover tasks: those that belong neither to the deployment serving traffic nor to the one being rolled
    /// out. Keeps some if the serving deployment has too few healthy tasks. Returns whether any stops were planned, or
    /// `None` once no leftover tasks remain.
    fn stop_leftover_tasks(&mut self, record: &ServiceDeployment) -> Option<bool> {
        let staying = [Some(record.target), record.shift.before];
        let others = self.view.tasks_of(&self.service.key).filter(|task| {
            !task.is_stopped() && self.view.awaits_stop(task) && !staying.contains(&task.deployment())
        });
        let others: Vec<&Task> = others.map(AsRef::as_ref).collect();
        if others.is_empty() {
            return None;
        }

        let known = |id: Option<DeploymentId>| id.and_then(|id| self.service.deployment(id));
        let serving = known(record.shift.before).map_or(0, |before| self.healthy(before).len());
        let left =
            self.service.deployments.iter().filter(|deployment| !staying.contains(&Some(deployment.id)));
        let mut needed: Vec<TaskId> = left.flat_map(|deployment| self.healthy(deployment)).collect();
        let is_late = record.shift.since.is_some_and(|since| self.now.since(since) >= LEFTOVER_TASK_TIMEOUT);
        let desired = usize::try_from(self.service.desired_count).unwrap_or(usize::MAX);
        needed.truncate(if is_late { 0 } else { desired.saturating_sub(serving) });

        let wanted = others.iter().filter(|task| is_wanted(task) && !needed.contains(&task.id));
        let wanted: Vec<TaskId> = wanted.map(|task| task.id).collect();
        let reason = events::scaling_reason(self.target.id);
        push_stops(&mut self.plan, self.service, &wanted, &reason);
        self.plan.wake_at(self.now.plus(RECHECK_INTERVAL));
        Some(!wanted.is_empty())
    }

    /// Advances the deployment to its next stage, together with any traffic change that the stage requires.
    fn enter_next_stage(
        &mut self,
        record: &ServiceDeployment,
        shift_strategy: ShiftStrategy,
        counts: &Counts,
    ) -> bool {
        let since = record.shift.since.unwrap_or(record.created_at);
        let is_all = record.shift.share == ALL;
        let (next, pause) = match record.stage {
            Stage::ReconcileService | Stage::PreScaleUp => (Stage::ScaleUp, Duration::ZERO),
            Stage::ScaleUp => (Stage::PostScaleUp, Duration::ZERO),
            Stage::PostScaleUp => {
                let mut weights = Weights::new(self.view);
                self.set_traffic_share(record.target, ALL, Traffic::Test, &mut weights);
                let steps = vec![RolloutStep::Enter(Stage::TestTrafficShift)];
                self.push_with_weights(weights, AdvanceService { steps, ..advance(self.service) });
                return true;
            }
            Stage::TestTrafficShift => (Stage::PostTestTrafficShift, Duration::ZERO),
            Stage::PostTestTrafficShift => (Stage::PreProductionTrafficShift, Duration::ZERO),
            Stage::PreProductionTrafficShift if is_all => (Stage::ProductionTrafficShift, Duration::ZERO),
            Stage::PreProductionTrafficShift => return self.shift(record, shift_strategy, counts),
            Stage::ProductionTrafficShift if is_all => (Stage::PostProductionTrafficShift, Duration::ZERO),
            Stage::ProductionTrafficShift => (Stage::PreProductionTrafficShift, shift_strategy.steps.pause()),
            Stage::PostProductionTrafficShift => (Stage::BakeTime, Duration::ZERO),
            // Without a previous revision there is nothing to roll back to, so skip the bake time.
            Stage::BakeTime if record.shift.before.is_none() => (Stage::CleanUp, Duration::ZERO),
            Stage::BakeTime | Stage::CleanUp => (Stage::CleanUp, shift_strategy.bake),
        };
        if self.now.since(since) < pause {
            self.plan.wake_at(since.plus(pause));
            return false;
        }
        self.push_steps(vec![RolloutStep::Enter(next)])
    }

    /// Shifts production traffic by one step, if the rule weights are unchanged since the last step and enough tasks
    /// are healthy.
    fn shift(&mut self, record: &ServiceDeployment, shift_strategy: ShiftStrategy, counts: &Counts) -> bool {
        let found = self.pairs(record.target).into_iter().find_map(|(arn, groups)| {
            let share = weight::share(self.view, &arn, [&groups[0], &groups[1]]);
            (share != Ok(record.shift.share)).then_some((arn, share))
        });
        if let Some((rule, found)) = found {
            self.plan.wake_at(self.now.plus(RECHECK_INTERVAL));
            let text =
                events::weights_changed(self.service, self.target.id, &rule, record.shift.share, found);
            let is_new = events::is_new(self.service, self.target, self.now, &text);
            if is_new {
                let advance = AdvanceService { events: vec![text.into()], ..advance(self.service) };
                self.plan.commands.push(Command::AdvanceService(advance));
            }
            return is_new;
        }
        if !self.has_enough_healthy(counts) {
            return false;
        }

        let share = shift_strategy.steps.next(record.shift.share);
        let mut weights = Weights::new(self.view);
        self.set_traffic_share(record.target, share, Traffic::Production, &mut weights);
        let steps = vec![RolloutStep::Shift(share), RolloutStep::Enter(Stage::ProductionTrafficShift)];
        self.push_with_weights(weights, AdvanceService { steps, ..advance(self.service) });
        true
    }

    /// Returns the ARNs of a revision's production listener rules. Each comes with its pair of target groups: first the
    /// one that this revision does not use, then the one that it does.
    fn pairs(&self, id: DeploymentId) -> Vec<(String, [String; 2])> {
        let Some(service_revision) = self.service_revision(id) else { return Vec::new() };
        let pairs = service_revision.balancers().filter_map(|(balancer, own)| {
            let pair = pair(balancer)?;
            let other = pair.groups.into_iter().find(|group| *group != own)?;
            Some((pair.production.to_owned(), [other.to_owned(), own.to_owned()]))
        });
        pairs.collect()
    }

    /// Sets the production or test listener rules to send `share` of their traffic to the target groups of revision
    /// `id`.
    fn set_traffic_share(&self, id: DeploymentId, share: u32, traffic: Traffic, weights: &mut Weights<'_>) {
        let Some(service_revision) = self.service_revision(id) else { return };
        for (balancer, own) in service_revision.balancers() {
            let Some(pair) = pair(balancer) else { continue };
            // Keep the target groups in their original order, so that clients that compare the order see no change.
            let of_second = |share| if pair.groups[1] == own { share } else { ALL - share };
            for (arn, found) in self.rules(&pair) {
                let is_test = pair.test.is_some_and(|test| weight::is_same_rule(self.view, test, &arn));
                // Only ever increase the revision's share, so that a listener rule that an operator already pointed at
                // the new revision is left alone.
                if is_test == matches!(traffic, Traffic::Test) && of_second(found) < share {
                    weights.set(&arn, pair.groups, of_second(share));
                }
            }
        }
    }

    /// Shifts all traffic back to the previous revision `to`, in the same Raft log entry as the `advance` command.
    pub(super) fn restore_traffic(&mut self, to: DeploymentId, advance: AdvanceService) {
        let mut weights = Weights::new(self.view);
        let is_running = self.keeps_old() && self.previous_revision().is_some_and(|before| before.id == to);
        // Take the pairs of primary and alternate target groups from the new revision, because the previous revision
        // may have had only one target group.
        if is_running && let Some(failed) = self.service_revision(self.target.id) {
            for (balancer, own) in failed.balancers() {
                let Some(pair) = pair(balancer) else { continue };
                self.route_all(&pair, usize::from(pair.groups[0] == own), &mut weights);
            }
        }
        self.push_with_weights(weights, advance);
    }

    /// Adds the listener rules' weight changes and the command `advance` to the plan, as one atomic log entry.
    pub(super) fn push_with_weights(&mut self, weights: Weights<'_>, advance: AdvanceService) {
        let mut commands = weights.commands();
        let advance = Command::AdvanceService(advance);
        if commands.is_empty() {
            self.plan.commands.push(advance);
        } else {
            commands.push(advance);
            self.plan.commands.push(Command::Together(commands));
        }
    }
}
