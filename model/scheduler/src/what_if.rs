//! Answers "what if?" with the planner that will decide when it happens, on a copy of the state
//! (docs/design/placement.md).
//!
//! A service counts as safe only if that planner's first pass finds room for it, so "does not survive" may be too careful.
//! Later passes are played through only to find the services that they would stop.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::scheduler::v1::{self as pb, ForecastAction as Action, ShortfallCause as Cause};
use berth_state::ecs::view::kept_room;
use berth_state::state::State;
use berth_types::core::id::{ClusterName, InstanceId, ServiceKey, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::placement::rejection::PlacementFailure;
use berth_types::ecs::resource::Shortage;
use berth_validation::placement::what_if::Question;

use crate::claims::Rank;
use crate::placement::{InstanceRejection, Reason, Rejections};
use crate::room::{Need, Step, Trial};

mod cure;
mod deployments;
mod later;
mod obstacles;
pub mod risk;
mod standstill;

use standstill::Standstill;

/// The memory that tasks use now, in MiB.
pub type Usage = BTreeMap<TaskId, u32>;

/// How many services or hosts a summary names.
const NAMED: usize = 3;

/// Says what would happen to the services of a cluster if hosts were lost or drained, or deployments were completed.
pub fn answer(
    view: &State,
    cluster: &ClusterName,
    asked: &Question,
    usage: &Usage,
    now: Timestamp,
) -> pb::WhatIfResponse {
    let with_silent = add_silent_hosts(view, asked);
    let question = with_silent.as_ref().unwrap_or(asked);
    let standstill = Standstill::of(view, question);
    let start = Trial::new(view, now, view.revision().into());
    let trial = match standstill {
        Some(standstill) => standstill.play(start, question),
        None => later::add_stops(run(start, cluster, question)),
    };

    let forecast = Forecast { view, cluster, trial: &trial, standstill };
    let mut shortfalls = forecast.shortfalls();
    let mut steps = Vec::from_iter(&trial.steps);
    // A new deployment has other images and secrets than those that were checked.
    if question.hosts().is_some() {
        forecast.add_obstacles(&mut shortfalls);
        steps.retain(|step| forecast.obstacle_of(step).is_none());
    }
    let overloads = forecast.overloads(usage);

    let mut without = Vec::from_iter(asked.hosts().into_iter().flatten().map(|id| forecast.host(*id)));
    without.sort_by(|left, right| left.host_name.cmp(&right.host_name));
    let subject = match without.as_slice() {
        [] => "With these deployments".to_owned(),
        [host] => format!("Without {}", host.host_name),
        hosts => format!("Without these {} hosts", hosts.len()),
    };
    // A deployment that gets no room leaves the old tasks running.
    let consequence = consequence(
        &shortfalls,
        &overloads,
        if without.is_empty() { "start no new task" } else { "stay down" },
    );
    let needs_machine = trial.steps.iter().any(|step| step.action == Action::NewMachine);
    let condition = if needs_machine { ", once a capacity provider has added machines" } else { "" };
    let survives = consequence.is_none();
    let summary = match (standstill, consequence) {
        (Some(standstill), consequence) => format!("{subject}, {}", standstill.summary(consequence)),
        (None, Some(consequence)) => format!("{subject}, {consequence}."),
        (None, None) => format!("{subject}, every service gets all its tasks{condition}."),
    };

    pb::WhatIfResponse {
        survives,
        summary,
        loses_quorum: standstill == Some(Standstill::NoQuorum),
        steps: steps.into_iter().map(|step| forecast.step(step)).collect(),
        cure: if standstill.is_some() { None } else { cure::smallest_host(view, cluster, question, &trial) },
        without,
        shortfalls,
        overloads,
    }
}

/// A host that is silent now, but has not been declared lost, would be missing too.
fn add_silent_hosts(view: &State, question: &Question) -> Option<Question> {
    let Question::Without(hosts) = question else { return None };
    let silent = view.instances().filter(|host| host.connected && host.health.is_silent);
    Some(Question::Without(silent.map(|host| host.id).chain(hosts.iter().copied()).collect()))
}

fn run(mut trial: Trial, cluster: &ClusterName, question: &Question) -> Trial {
    match question {
        Question::Without(hosts) | Question::WithoutQuorum(hosts) => trial.lose(hosts, usize::MAX),
        Question::Drain(hosts) => {
            trial.is_drain = true;
            trial.lose(hosts, usize::MAX)
        }
        Question::Deployments(services) => deployments::complete(trial, cluster, services),
    }
}

/// Says why a need is not met.
fn diagnose(trial: &Trial, need: &Need) -> (Cause, String) {
    if need.is_halted {
        return (Cause::Deployment, "its deployment has failed, and starts no tasks".to_owned());
    }
    let rejections = trial.rejections(need);
    if let Some(excess) = rejections.quota() {
        return (Cause::Quota, excess.detail());
    }

    let is_up = |rejection: &&InstanceRejection| {
        trial.state.instance(rejection.instance).is_some_and(|host| host.takes_tasks())
    };
    let rejections = Rejections::new(rejections.iter().filter(is_up).cloned().collect());
    // A fixed port allows one task on a host of any size, like a constraint.
    let is_room = |reason: &Reason| {
        matches!(reason, Reason::Full(_))
            || reason
                .shortage()
                .is_some_and(|shortage| !matches!(shortage, Shortage::TcpPort(_) | Shortage::UdpPort(_)))
    };
    let closest = rejections
        .iter()
        .filter(|rejection| rejection.reasons.iter().all(is_room))
        .min_by_key(|rejection| rejection.distance());
    let volume = rejections
        .iter()
        .flat_map(|rejection| &rejection.reasons)
        .find(|reason| matches!(reason, Reason::Volume(..)));
    let is_own_stop =
        |step: &&Step| step.action == Action::Stop && step.service.as_ref() == Some(&need.service.key);
    let heir = trial.steps.iter().find(is_own_stop).and_then(|step| step.needed_by.as_ref());

    match (heir, closest, volume) {
        (Some(heir), ..) => {
            (Cause::Priority, format!("it is stopped for {}, which has a higher priority", heir.name))
        }
        (_, Some(host), _) if need.rank == Rank::Tied => {
            (Cause::Volume, format!("the host of its volume has no room: {}", host.detail()))
        }
        (_, Some(host), _) => (Cause::Room, format!("no host has room; on the closest: {}", host.detail())),
        (.., Some(volume)) => (Cause::Volume, volume.detail()),
        _ if need.rank == Rank::Tied => (Cause::Volume, "the host of its volume is gone".to_owned()),
        _ if rejections.iter().next().is_none() => (Cause::Room, "no host is left".to_owned()),
        _ => (
            Cause::Constraint,
            format!("no host suits it ({})", PlacementFailure::text(&rejections.groups())),
        ),
    }
}

fn consequence(shortfalls: &[pb::Shortfall], overloads: &[pb::Overload], down: &str) -> Option<String> {
    let services = |is_down: bool| {
        let matching = shortfalls
            .iter()
            .filter(move |shortfall| (shortfall.missing_count >= shortfall.desired_count) == is_down);
        list(matching.map(|shortfall| shortfall.service.as_str()))
    };
    let hosts =
        list(overloads.iter().flat_map(|overload| &overload.host).map(|host| host.host_name.as_str()));

    let mut parts = Vec::new();
    for (names, verb) in
        [(services(true), down), (services(false), "lack tasks"), (hosts, "run out of memory")]
    {
        if !names.is_empty() {
            parts.push(format!("{names} would {verb}"));
        }
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

fn list<'a>(mut names: impl Iterator<Item = &'a str>) -> String {
    let mut named: Vec<String> = names.by_ref().take(NAMED).map(str::to_owned).collect();
    let rest = names.count();
    if rest > 0 {
        named.push(format!("{rest} more"));
    }
    match named.split_last() {
        Some((last, first)) if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        Some(_) | None => named.concat(),
    }
}

/// A finished trial, as a caller with access to one cluster may see it.
struct Forecast<'a> {
    view: &'a State,
    cluster: &'a ClusterName,
    trial: &'a Trial,
    standstill: Option<Standstill>,
}

// === impl Forecast ===

impl Forecast<'_> {
    fn shortfalls(&self) -> Vec<pb::Shortfall> {
        let mut unmet: Vec<_> = self.trial.unmet.iter().collect();
        unmet.sort_by_key(|need| (-need.priority(), &need.service.key));
        let shortfall = |needs: &[&Need]| {
            let service = &needs[0].service;
            let (cause, detail) = match self.standstill {
                Some(standstill) => standstill.diagnose(service),
                None => diagnose(self.trial, needs[0]),
            };
            pb::Shortfall {
                service: self.service(Some(&service.key)),
                priority: needs[0].priority(),
                desired_count: service.desired_count,
                missing_count: needs.iter().map(|need| need.count as u32).sum(),
                cause: cause.into(),
                detail: if service.key.cluster == *self.cluster { detail } else { String::new() },
            }
        };
        unmet.chunk_by(|need, next| need.service.key == next.service.key).map(shortfall).collect()
    }

    /// Expects each new task to use as much as the task that it replaces.
    fn overloads(&self, usage: &Usage) -> Vec<pb::Overload> {
        let used = |id: Option<TaskId>, reserved: u32| {
            u64::from(*id.and_then(|id| usage.get(&id)).unwrap_or(&reserved))
        };
        let mut gone: BTreeSet<_> = self.trial.steps.iter().filter_map(|step| step.old).collect();
        gone.extend(kept_room::promised(&self.trial.state).flat_map(|(_, entry)| kept_room::leaving(entry)));
        let mut arriving: BTreeMap<InstanceId, u64> = BTreeMap::new();
        for step in &self.trial.steps {
            if let Some(host) = step.to {
                *arriving.entry(host).or_default() += used(step.old, step.needs.memory_mib);
            }
        }

        let overload = |(id, arriving)| {
            let before = self.view.tasks_on(id).filter_map(|task| self.trial.state.task(task.id));
            let staying = before.filter(|task| !task.is_stopped() && !gone.contains(&task.id));
            let total: u64 =
                staying.map(|task| used(Some(task.id), task.held.memory_mib)).chain([arriving]).sum();
            let used_mib = total.try_into().unwrap_or(u32::MAX);
            let memory_mib = self.view.instance(id)?.capacity.memory_mib;
            (used_mib > memory_mib).then(|| pb::Overload { host: Some(self.host(id)), used_mib, memory_mib })
        };
        arriving.into_iter().filter_map(overload).collect()
    }

    fn step(&self, step: &Step) -> pb::ForecastStep {
        let old = step.old.and_then(|id| self.view.task(id));
        let visible = old.filter(|task| task.cluster == *self.cluster);
        pb::ForecastStep {
            action: step.action.into(),
            service: self.service(step.service.as_ref()),
            task_arn: visible.map(|task| self.view.scope().task(&task.cluster, task.id)).unwrap_or_default(),
            from: old.map(|task| self.host(task.instance)),
            to: step.to.map(|id| self.host(id)),
            cpu_units: step.needs.cpu_units,
            memory_mib: step.needs.memory_mib,
            needed_by: self.service(step.needed_by.as_ref()),
        }
    }

    fn service(&self, key: Option<&ServiceKey>) -> String {
        match key {
            Some(key) if key.cluster == *self.cluster => key.name.as_str().to_owned(),
            Some(_) => "(another cluster)".to_owned(),
            None => String::new(),
        }
    }

    fn host(&self, id: InstanceId) -> pb::ForecastHost {
        let own = self
            .view
            .instance(id)
            .filter(|host| host.cluster == *self.cluster && !host.host_name().is_empty());
        pb::ForecastHost {
            container_instance_arn: self.view.instance_arn(id, self.cluster),
            host_name: own.map_or_else(|| id.to_string(), |host| host.host_name().to_owned()),
        }
    }
}
