//! Deployments that move traffic: blue/green, canary and linear.
//!
//! A revision has one of two target groups to itself. The free one has no tasks, or else no traffic from the production rule. Weights change
//! in the same entry of the log as the stage. Until its successor has everything, the revision before stays whole, so the way back is one
//! step that needs no new task.

use std::time::Duration;

use super::census::Census;
use super::health::Fitness;
use super::hooks::Gate;
use super::routing::{is_wanted, pair};
use super::{Plan, Policy, Round, advance, events, push_stops};
use crate::command::Command;
use crate::core::id::{DeploymentId, Ids, TaskId};
use crate::core::time::Timestamp;
use crate::ecs::command::{AdvanceService, RolloutStep};
use crate::ecs::plan::deployment::Counts;
use crate::ecs::service::rollout::{Records, ServiceDeployment, ServiceRevision, Stage};
use crate::ecs::service::settings::DeploymentSettings;
use crate::ecs::service::shifting::{ALL, Shifting};
use crate::ecs::service::{Deployment, DeploymentBounds, DeploymentStatus, Service};
use crate::ecs::task::Task;
use crate::ecs::view::launch;
use crate::elbv2::view::weight::{self, Weights};
use crate::state::State;

/// How soon it is looked whether weights are as they were left.
const LOOK: Duration = Duration::from_secs(10);

/// For how long tasks of interrupted deployments stay because those of before are not whole.
const PATIENCE: Duration = Duration::from_secs(300);

/// Whose requests.
#[derive(Clone, Copy)]
enum Traffic {
    Production,
    Test,
}

/// Plans for a deployment that keeps its traffic while another is made ready: it stays at the desired count.
fn keep(
    (view, service): (&State, &Service),
    deployment: &Deployment,
    now: Timestamp,
    policy: &Policy,
    ids: &mut Ids,
) -> Plan {
    let primary = Deployment { status: DeploymentStatus::Primary, ..deployment.clone() };
    let spec = service.records.revisions.get(&deployment.id).map(|revision| revision.spec.clone());
    let alone = Service {
        placement: launch::reverted_rules(service, service.launch_spec(deployment.id)).into_owned(),
        task_definition: primary.task_definition.clone(),
        bounds: DeploymentBounds::default(),
        spec: spec.unwrap_or_else(|| service.spec.clone()),
        deployments: vec![primary.clone()],
        // Its tasks are behind the load balancers of their revision.
        records: Records { revisions: service.records.revisions.clone(), ..Records::default() },
        settings: DeploymentSettings::default(),
        ..service.clone()
    };
    let (primary, plan) = (&primary, Plan::default());
    let mut round = Round { view, service: &alone, primary, target: primary, now, policy, ids, plan };
    round.plan_task_set();
    round.plan
}

// === impl Round ===

impl Round<'_, '_> {
    /// How traffic moves to the deployment under way; nothing where its tasks are replaced one by one.
    pub(super) fn shifting(&self) -> Option<Shifting> {
        self.record().filter(|record| record.is_forward())?.shift.strategy
    }

    /// Whether what is replaced stays whole for now.
    pub(super) fn keeps_old(&self) -> bool {
        self.shifting().is_some() && self.record().is_some_and(|record| record.stage < Stage::CleanUp)
    }

    fn revision(&self, id: DeploymentId) -> Option<&ServiceRevision> {
        self.service.records.revisions.get(&id).map(AsRef::as_ref)
    }

    /// The revision that had the traffic when the deployment began.
    pub(super) fn before(&self) -> Option<&ServiceRevision> {
        self.shifting()?;
        self.revision(self.record()?.shift.before?)
    }

    /// Keeps the revision before at its count.
    pub(super) fn keep_before(&mut self) {
        let before = self.record().and_then(|record| record.shift.before);
        let before = before.and_then(|id| self.service.deployment(id));
        let Some(before) = before.filter(|_| self.keeps_old()) else { return };
        let plan = keep((self.view, self.service), before, self.now, self.policy, self.ids);
        // What a service is refused is told of the deployment under way: one answer, not two in turn.
        let of_it = |command: &Command| !matches!(command, Command::RecordRefusal(_));
        self.plan.commands.extend(plan.commands.into_iter().filter(of_it));
        self.plan.notes.extend(plan.notes);
        if let Some(at) = plan.next_wake {
            self.plan.wake_at(at);
        }
    }

    /// Gives a revision its target groups, before any of its tasks starts. True when that is all there is to plan.
    pub(super) fn assign_groups(&mut self) -> bool {
        let Some(revision) = self.revision(self.target.id) else { return false };
        let balancers = &revision.spec.load_balancers;
        let has_pairs = balancers.iter().any(|one| one.advanced_configuration.is_some());
        let has_begun = self.record().is_some_and(|record| record.shift.since.is_some());
        if (!revision.groups.is_empty() || !has_pairs) && (has_begun || self.shifting().is_none()) {
            return false;
        }
        let balancers = balancers.clone();
        let is_shifting = self.shifting().is_some();
        let (mut groups, mut in_use, mut weights) = (Vec::new(), Vec::new(), Weights::new(self.view));
        for balancer in &balancers {
            let Some(pair) = pair(balancer) else {
                groups.push(String::new());
                continue;
            };
            let share = match weight::share(self.view, pair.production, pair.groups) {
                Ok(share) => share,
                Err(reason) => return self.give_up(&format!("{reason}."), true),
            };
            let busy = match (self.only_occupied(&pair), share) {
                (Some(busy), _) => busy,
                (None, 0) => 0,
                (None, ALL) => 1,
                (None, share) => match self.interrupted(pair.groups, share) {
                    Some(busy) => busy,
                    None => {
                        let text = events::is_divided(pair.production, pair.groups, share);
                        return self.give_up(&text, true);
                    }
                },
            };
            in_use.push(pair.groups[busy]);
            groups.push(pair.groups[busy].to_owned());
            weights.set(pair.production, pair.groups, if busy == 1 { ALL } else { 0 });
            self.route_all(&pair, busy, &mut weights);
        }
        let before = self.busy_deployment(&in_use).filter(|_| is_shifting);
        if before.is_some() {
            // What is free is the other one of each.
            for (group, balancer) in groups.iter_mut().zip(&balancers) {
                let free = pair(balancer).and_then(|pair| pair.groups.into_iter().find(|one| one != group));
                free.into_iter().for_each(|free| free.clone_into(group));
            }
        }
        let step = RolloutStep::Assign { deployment: self.target.id, groups, before };
        self.together(weights, AdvanceService { steps: vec![step], ..advance(self.service) });
        true
    }

    /// Which of two groups had everything before the last deployment, if that was interrupted when it had just this share.
    fn interrupted(&self, groups: [&str; 2], share: u32) -> Option<usize> {
        let last = self.service.records.deployments.iter().rev().nth(1)?;
        last.shift.before?;
        let (_, own) = self.revision(last.target)?.balancers().find(|(_, own)| groups.contains(own))?;
        let left = if own == groups[1] { last.shift.share } else { ALL - last.shift.share };
        (left == share).then(|| usize::from(own == groups[0]))
    }

    /// The deployment whose tasks are in these target groups, or any other with tasks: the one of which most are healthy.
    fn busy_deployment(&self, groups: &[&str]) -> Option<DeploymentId> {
        let has_tasks = |deployment: &&Deployment| {
            let mut tasks = self.view.tasks_of(&self.service.key);
            deployment.id != self.target.id
                && tasks.any(|task| task.deployment() == Some(deployment.id) && is_wanted(task))
        };
        let is_there = |deployment: &Deployment| {
            let revision = self.revision(deployment.id);
            revision.is_some_and(|one| one.balancers().any(|(_, group)| groups.contains(&group)))
        };
        // Of those that are alike, the newest, which comes first.
        let others = self.service.deployments.iter().rev().filter(has_tasks);
        let busiest = others.max_by_key(|other| (is_there(other), self.healthy(other).len()));
        busiest.map(|deployment| deployment.id)
    }

    /// The healthy tasks of another deployment.
    fn healthy(&self, deployment: &Deployment) -> Vec<TaskId> {
        let only = Some(deployment.id);
        let census = Census::take(self.view, self.service, deployment, self.now, self.policy, only);
        let healthy = census.present.iter().filter(|present| present.fitness == Fitness::Healthy);
        healthy.map(|present| present.task.id).collect()
    }

    /// Takes a deployment that moves traffic one step further. True when that is all there is to plan in this round.
    pub(super) fn plan_shift(
        &mut self,
        record: &ServiceDeployment,
        shifting: Shifting,
        counts: &Counts,
    ) -> bool {
        let stage = record.stage;
        let is_waiting = match stage {
            Stage::ReconcileService | Stage::PreScaleUp => {
                if let Some(is_moving) = self.clear(record) {
                    return is_moving;
                }
                false
            }
            Stage::ScaleUp => !self.is_up(counts),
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
        match self.pass(record, stage) {
            Gate::Open => self.leave(record, shifting, counts),
            Gate::Closed => false,
            Gate::Moves => true,
            Gate::Failed(reason) => self.give_up(&reason, true),
        }
    }

    /// Stops the tasks that are neither of the deployment that has the traffic nor of the one to reach, as far as those are not needed until the
    /// first is whole. Nothing once they are gone.
    fn clear(&mut self, record: &ServiceDeployment) -> Option<bool> {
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
        let left = self.service.deployments.iter().filter(|one| !staying.contains(&Some(one.id)));
        let mut needed: Vec<TaskId> = left.flat_map(|one| self.healthy(one)).collect();
        let is_late = record.shift.since.is_some_and(|since| self.now.since(since) >= PATIENCE);
        let desired = usize::try_from(self.service.desired_count).unwrap_or(usize::MAX);
        needed.truncate(if is_late { 0 } else { desired.saturating_sub(serving) });
        let wanted = others.iter().filter(|task| is_wanted(task) && !needed.contains(&task.id));
        let wanted: Vec<TaskId> = wanted.map(|task| task.id).collect();
        let reason = events::scaling_reason(self.target.id);
        push_stops(&mut self.plan, self.service, &wanted, &reason);
        self.plan.wake_at(self.now.plus(LOOK));
        Some(!wanted.is_empty())
    }

    /// Goes from one stage to the next, whose traffic moves with it.
    fn leave(&mut self, record: &ServiceDeployment, shifting: Shifting, counts: &Counts) -> bool {
        let since = record.shift.since.unwrap_or(record.created_at);
        let is_all = record.shift.share == ALL;
        let (next, pause) = match record.stage {
            Stage::ReconcileService | Stage::PreScaleUp => (Stage::ScaleUp, Duration::ZERO),
            Stage::ScaleUp => (Stage::PostScaleUp, Duration::ZERO),
            Stage::PostScaleUp => {
                let mut weights = Weights::new(self.view);
                self.divide(record.target, ALL, Traffic::Test, &mut weights);
                let steps = vec![RolloutStep::Enter(Stage::TestTrafficShift)];
                self.together(weights, AdvanceService { steps, ..advance(self.service) });
                return true;
            }
            Stage::TestTrafficShift => (Stage::PostTestTrafficShift, Duration::ZERO),
            Stage::PostTestTrafficShift => (Stage::PreProductionTrafficShift, Duration::ZERO),
            Stage::PreProductionTrafficShift if is_all => (Stage::ProductionTrafficShift, Duration::ZERO),
            Stage::PreProductionTrafficShift => return self.shift(record, shifting, counts),
            Stage::ProductionTrafficShift if is_all => (Stage::PostProductionTrafficShift, Duration::ZERO),
            Stage::ProductionTrafficShift => (Stage::PreProductionTrafficShift, shifting.steps.pause()),
            Stage::PostProductionTrafficShift => (Stage::BakeTime, Duration::ZERO),
            // Who replaces nobody has nothing to go back to.
            Stage::BakeTime if record.shift.before.is_none() => (Stage::CleanUp, Duration::ZERO),
            Stage::BakeTime | Stage::CleanUp => (Stage::CleanUp, shifting.bake),
        };
        if self.now.since(since) < pause {
            self.plan.wake_at(since.plus(pause));
            return false;
        }
        self.take(vec![RolloutStep::Enter(next)])
    }

    /// Moves production traffic one step, if all is as the last one left it.
    fn shift(&mut self, record: &ServiceDeployment, shifting: Shifting, counts: &Counts) -> bool {
        let found = self.pairs(record.target).into_iter().find_map(|(arn, groups)| {
            let share = weight::share(self.view, &arn, [&groups[0], &groups[1]]);
            (share != Ok(record.shift.share)).then_some((arn, share))
        });
        if let Some((rule, found)) = found {
            self.plan.wake_at(self.now.plus(LOOK));
            let text =
                events::weights_changed(self.service, self.target.id, &rule, record.shift.share, found);
            let is_new = events::is_new(self.service, self.target, self.now, &text);
            if is_new {
                let advance = AdvanceService { events: vec![text.into()], ..advance(self.service) };
                self.plan.commands.push(Command::AdvanceService(advance));
            }
            return is_new;
        }
        if !self.is_up(counts) {
            return false;
        }
        let share = shifting.steps.next(record.shift.share);
        let mut weights = Weights::new(self.view);
        self.divide(record.target, share, Traffic::Production, &mut weights);
        let steps = vec![RolloutStep::Shift(share), RolloutStep::Enter(Stage::ProductionTrafficShift)];
        self.together(weights, AdvanceService { steps, ..advance(self.service) });
        true
    }

    /// The production rules of a revision, each with the target group that it does not have, and the one that it has.
    fn pairs(&self, id: DeploymentId) -> Vec<(String, [String; 2])> {
        let Some(revision) = self.revision(id) else { return Vec::new() };
        let pairs = revision.balancers().filter_map(|(balancer, own)| {
            let pair = pair(balancer)?;
            let other = pair.groups.into_iter().find(|group| *group != own)?;
            Some((pair.production.to_owned(), [other.to_owned(), own.to_owned()]))
        });
        pairs.collect()
    }

    /// Has rules send this share to the target groups of a revision.
    fn divide(&self, id: DeploymentId, share: u32, of: Traffic, weights: &mut Weights<'_>) {
        let Some(revision) = self.revision(id) else { return };
        for (balancer, own) in revision.balancers() {
            let Some(pair) = pair(balancer) else { continue };
            // Groups stay in their order, so that nobody sees a change who looks at that.
            let of_second = |share| if pair.groups[1] == own { share } else { ALL - share };
            for (arn, found) in self.rules(&pair) {
                let is_test = pair.test.is_some_and(|test| weight::is_same_rule(self.view, test, &arn));
                // A rule that was pointed at the new revision by hand stays there.
                if is_test == matches!(of, Traffic::Test) && of_second(found) < share {
                    weights.set(&arn, pair.groups, of_second(share));
                }
            }
        }
    }

    /// All traffic back to the revision before, together with whatever else is said of that.
    pub(super) fn give_back(&mut self, to: DeploymentId, advance: AdvanceService) {
        let mut weights = Weights::new(self.view);
        let is_running = self.keeps_old() && self.before().is_some_and(|before| before.id == to);
        // The pairs are those of the new revision: the previous one may have had a single target group.
        let failed = self.revision(self.target.id).filter(|_| is_running);
        for (balancer, own) in failed.into_iter().flat_map(ServiceRevision::balancers) {
            let Some(pair) = pair(balancer) else { continue };
            self.route_all(&pair, usize::from(pair.groups[0] == own), &mut weights);
        }
        self.together(weights, advance);
    }

    /// Both in one entry of the log, or neither.
    pub(super) fn together(&mut self, weights: Weights<'_>, advance: AdvanceService) {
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
