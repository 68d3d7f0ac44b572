//! Turns the proxies' health reports into verdicts on targets, and those verdicts into the load balancer status of
//! tasks.
//!
//! A new task counts as healthy once the proxies that check it find it healthy. A task that is due to stop is released
//! (cleared to stop) when two conditions hold. Every live proxy must have removed the task and have no requests in
//! flight to it, and the task's DNS records must have expired. Until then, its agent is not told to stop it.
//!
//! A planner run inspects only the target groups and services that have changed. The planner's own state is only a
//! cache: a new planner makes the same decisions.

use core::net::SocketAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_proto::convention::unexpected_status;
use berth_proto::traffic::v1 as wire;
use berth_state::command::Command;
use berth_state::ecs::view::{heir, readiness};
use berth_state::elbv2::view::members::Members;
use berth_state::elbv2::view::target::{TargetEndpoint, target_endpoints};
use berth_state::servicediscovery::view::dns::MAX_TTL;
use berth_state::state::State;
use berth_types::core::id::{Revision, ServiceKey, TaskId};
use berth_types::core::limits::TASKS_PER_COMMAND;
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::Task;
use berth_types::elbv2::attribute::DEREGISTRATION_DELAY;
use berth_types::elbv2::health::{self, HealthUpdate, Verdict};
use berth_types::elbv2::{self, TargetGroup, TaskTargetStatus, TaskTargetStatusUpdate};
use wire::TargetHealth;

use super::checkers::Rings;
use super::responses::Responses;
use super::votes::{Votes, majority};
use crate::Plan;

/// How long clients may still connect to a task after it was removed from DNS: the longest TTL, plus one second for the
/// change to reach all agents.
pub const DNS_EXPIRY: Duration = MAX_TTL.saturating_add(Duration::from_secs(1));

/// How long the task of a single writer may finish its HTTP requests before it is told to stop. New requests wait meanwhile.
pub const BRIEF_DRAIN: Duration = Duration::from_secs(2);
/// The same for its TCP connections. The proxy cannot see requests in those, and a client may keep an idle one for ever.
pub const BRIEF_CONNECTION_DRAIN: Duration = Duration::from_millis(500);
/// The interval at which such a drain is checked.
const BRIEF_DRAIN_POLL: Duration = Duration::from_millis(25);

/// The maximum number of target health results in one `HealthUpdate`. Together with `UPDATES_PER_COMMAND`, it limits a
/// command to about 1 MiB, even with the longest failure reasons.
pub const VERDICTS_PER_UPDATE: usize = 200;
pub const UPDATES_PER_COMMAND: usize = 16;

/// The target health planner of one region.
#[derive(Debug, Default)]
pub struct Planner {
    /// The proxies' health reports, which are the planner's only input besides the replicated state.
    pub votes: Votes,
    responses: Responses,
    members: Members,
    rings: Rings,
    has_verdicts: bool,
    /// The target groups to inspect again, because the previous planner run issued a command for them or found a
    /// draining task. `services` holds the services to inspect again for the same reasons.
    groups: BTreeSet<String>,
    services: BTreeSet<ServiceKey>,
    /// For each draining task, a state revision at which the task had already left the routing table.
    draining: BTreeMap<TaskId, Revision>,
}

/// The context of one planner run, including how up to date the proxies' routing tables are.
pub struct Round<'a> {
    planner: &'a Planner,
    view: &'a State,
    /// The lowest routing table revision among the live proxies that acknowledge updates.
    acknowledged: Revision,
    /// The ids of the older proxies that receive whole routing tables instead of incremental updates.
    full_table_proxies: Vec<&'a str>,
}

// === impl Planner ===

impl Planner {
    /// Plans the target health changes for the region of `view`. `level` is the installation's feature level.
    pub fn plan(&mut self, view: &State, level: u32, now: Timestamp) -> Plan {
        let (groups, mut services) = self.due(view, level);
        let mut plan = Plan::default();
        let mut notes = Vec::new();
        for arn in groups {
            services.extend(self.members.services(&arn).cloned());
            let group = view.elb().group(&arn, view.scope()).filter(|_| self.has_verdicts);
            if let Some(changes) = group.and_then(|group| self.health_changes(view, group, &arn)) {
                notes.extend(changes);
                self.groups.insert(arn);
            }
        }
        if !notes.is_empty() {
            plan.notes.push(format!("checkers or verdicts changed for {} target groups", self.groups.len()));
        }
        let command = |notes: &[HealthUpdate]| Command::Elb(elbv2::Command::NoteHealth(notes.to_vec()));
        plan.commands.extend(notes.chunks(UPDATES_PER_COMMAND).map(command));
        let notes = self.target_status_updates(view, &services, now);
        if !notes.is_empty() {
            plan.notes.push(format!("target health changed for {} tasks", notes.len()));
        }
        let command = |notes: &[TaskTargetStatusUpdate]| Command::NoteStandings(notes.to_vec());
        plan.commands.extend(notes.chunks(TASKS_PER_COMMAND).map(command));
        plan.commands.extend(self.responses.plan(view, now));
        if self.draining.keys().any(|id| view.task(*id).is_some_and(|task| task.is_draining_briefly())) {
            plan.wake_at(now.plus(BRIEF_DRAIN_POLL));
        }
        plan
    }

    /// Counts the responses of a group's targets for the versions that those run.
    pub fn count_responses(&mut self, group: &wire::TargetGroupReport) {
        self.responses.add(&self.members, group);
    }

    /// Forgets the responses of deleted services.
    pub fn sweep(&mut self) {
        self.responses.sweep(&self.members.view);
    }

    /// Returns one report for each target that a proxy checks or drains, sorted by target group ARN. An empty `arn`
    /// selects all groups.
    pub fn summary(&self, arn: &str) -> Vec<wire::TargetReport> {
        let (view, mut all) = (&self.members.view, Vec::new());
        let groups = self.votes.groups.range(arn.to_owned()..);
        for (arn, targets) in groups.take_while(|(of, _)| arn.is_empty() || *of == arn) {
            let stored = view.elb().group(arn, view.scope()).and_then(|group| view.elb().health(&group.name));
            for (address, ballot) in targets {
                let results = ballot.values().filter(|(health, _)| *health != TargetHealth::Draining);
                let verdict = stored.and_then(|stored| stored.at(*address));
                let count = results.clone().count();
                let decision = verdict.map(|verdict| verdict.failure.as_deref().map_or(Ok(()), Err));
                let (health, detail) = match decision.or_else(|| majority(count, results)) {
                    _ if count == 0 => (TargetHealth::Draining, ""),
                    Some(Ok(())) => (TargetHealth::Healthy, ""),
                    Some(Err(detail)) => (TargetHealth::Unhealthy, detail),
                    None => (TargetHealth::Initial, ""),
                };
                all.push(wire::TargetReport {
                    target_group: arn.clone(),
                    address: address.to_string(),
                    health: health.into(),
                    detail: detail.to_owned(),
                });
            }
        }
        all
    }

    /// Returns whether a target group had a listener or running tasks in the previous planner run.
    pub fn is_served(&self, group: &str) -> bool {
        self.members.is_used(group) || self.members.services(group).next().is_some()
    }

    /// Returns the target groups and services that this planner run must inspect.
    pub fn due(&mut self, view: &State, level: u32) -> (BTreeSet<String>, BTreeSet<ServiceKey>) {
        let mut touched = self.members.update(view);
        touched.groups.append(&mut self.groups);
        touched.groups.append(&mut self.votes.changed);
        touched.services.append(&mut self.services);
        let mut has_all = std::mem::take(&mut self.votes.has_proxy_changes);
        if has_all || touched.has_instances {
            let proxies = self.votes.proxies.iter().filter_map(|(id, proxy)| Some((id, proxy.as_ref()?)));
            // The failed checks of a withdrawn host say nothing about the targets.
            let is_withdrawn = |host: &str| {
                self.members.hosts.named(view, host).is_some_and(|host| host.health.verdict.avoids_any())
            };
            let rings =
                Rings::new(proxies.filter(|(_, proxy)| !proxy.has_error && !is_withdrawn(&proxy.host)).map(
                    |(id, proxy)| (&**id, proxy.host.as_str(), self.members.hosts.zone(view, &proxy.host)),
                ));
            has_all |= rings != self.rings;
            self.rings = rings;
        }
        let has_verdicts = level >= health::LEVEL;
        if has_all || has_verdicts != self.has_verdicts {
            touched.groups.extend(view.elb().groups().map(|group| group.arn(view.scope())));
        }
        self.has_verdicts = has_verdicts;
        (touched.groups, touched.services)
    }

    /// Returns the changes to a target group's stored checkers and verdicts, or `None` if they are up to date.
    fn health_changes(&self, view: &State, group: &TargetGroup, arn: &str) -> Option<Vec<HealthUpdate>> {
        let stored = view.elb().health(&group.name);
        let mut checkers = self.rings.checkers(arn);
        if checkers.is_empty() {
            checkers.clone_from(&stored?.checkers);
        }
        let targets =
            if self.members.is_used(arn) { self.members.targets(group, arn) } else { BTreeMap::new() };
        let mut verdicts = Vec::new();
        for (address, task) in &targets {
            let known = stored.and_then(|stored| stored.verdict(*address, *task));
            let decided = self.decide(&checkers, arn, *address);
            let is_news = |decided: &Result<(), &str>| known.is_none_or(|known| is_news(known, *decided));
            match decided.filter(is_news) {
                Some(decided) => {
                    let failure =
                        decided.err().map(|detail| detail[..detail.floor_char_boundary(200)].to_owned());
                    verdicts.push((*address, Some(Verdict { task: *task, failure })));
                }
                None if known.is_none() && stored.is_some_and(|it| it.at(*address).is_some()) => {
                    verdicts.push((*address, None));
                }
                None => {}
            }
        }
        let gone = stored.iter().flat_map(|it| it.addresses()).filter(|at| !targets.contains_key(at));
        verdicts.extend(gone.map(|address| (address, None)));
        if verdicts.is_empty() {
            let is_new = stored.is_none_or(|stored| stored.checkers != checkers);
            return is_new.then(|| vec![HealthUpdate::new(group, &checkers, &[])]);
        }
        Some(
            verdicts
                .chunks(VERDICTS_PER_UPDATE)
                .map(|some| HealthUpdate::new(group, &checkers, some))
                .collect(),
        )
    }

    fn decide(&self, checkers: &[String], arn: &str, address: SocketAddr) -> Option<Result<(), &str>> {
        let ballot = self.votes.ballot(arn, address)?;
        let results: Vec<_> = checkers.iter().filter_map(|id| ballot.get(id.as_str())).collect();
        majority(checkers.len(), results.into_iter())
    }

    fn target_status_updates(
        &mut self,
        view: &State,
        keys: &BTreeSet<ServiceKey>,
        now: Timestamp,
    ) -> Vec<TaskTargetStatusUpdate> {
        let (mut notes, mut again, mut draining) = (Vec::new(), BTreeSet::new(), BTreeMap::new());
        let round = Round::new(self, view);
        let services = keys.iter().filter_map(|key| view.service(key)).filter(|service| {
            service.is_balanced()
                || service.is_registered()
                || service.has_connect_ports()
                || service.has_aliases()
        });
        for service in services {
            for task in view.tasks_of(&service.key) {
                let standing = if task.is_draining_traffic() {
                    let since = self.draining.get(&task.id).copied().unwrap_or_else(|| view.revision());
                    draining.insert(task.id, since);
                    round.is_drained(service, task, since, now).then_some(TaskTargetStatus::Released)
                } else {
                    round.health(service, task).filter(|standing| task.standing != Some(*standing))
                };
                if standing.is_some() || task.is_draining_traffic() {
                    again.insert(service.key.clone());
                }
                notes.extend(standing.map(|standing| TaskTargetStatusUpdate { task: task.id, standing }));
            }
        }
        (self.services, self.draining) = (again, draining);
        notes
    }
}

// === impl Round ===

impl<'a> Round<'a> {
    fn new(planner: &'a Planner, view: &'a State) -> Self {
        let mut round = Self { planner, view, acknowledged: Revision::MAX, full_table_proxies: Vec::new() };
        for (id, proxy) in &planner.votes.proxies {
            match proxy {
                Some(proxy) if proxy.has_full_tables => round.full_table_proxies.push(id),
                _ => round.acknowledged = round.acknowledged.min(proxy.as_ref().map_or(0, |it| it.revision)),
            }
        }
        round
    }

    /// Returns whether a draining task may now be stopped. `since` is a state revision at which the task had already
    /// left the proxies' routing table.
    fn is_drained(&self, service: &Service, task: &Task, since: Revision, now: Timestamp) -> bool {
        let mut places = target_endpoints(self.view, service, task);
        let waited = now.since(task.stop.as_ref().map_or(now, |stop| stop.at));
        let mut delay = heir::longest_drain(self.view, task, deregistration_delay(self.view, &places));
        let mut is_remembered = is_discoverable(service, task) && waited < DNS_EXPIRY;
        if task.is_draining_briefly() {
            // No other task could answer the clients that remember this one's address.
            is_remembered = false;
            delay = delay.min(BRIEF_DRAIN);
            places.retain(|(arn, _)| waited < BRIEF_CONNECTION_DRAIN || self.is_http(arn));
        }

        let is_reported =
            places.iter().any(|(arn, address)| self.planner.votes.ballot(arn, *address).is_some());
        let is_drained = self.acknowledged >= since && !is_reported;
        !is_remembered && (is_drained || waited >= delay)
    }

    fn is_http(&self, arn: &str) -> bool {
        self.view
            .elb()
            .group(arn, self.view.scope())
            .is_some_and(|group| elbv2::is_http(group.spec.protocol()))
    }

    /// Returns the load balancer health of a running task, or `None` while it is undecided.
    fn health(&self, service: &Service, task: &Task) -> Option<TaskTargetStatus> {
        if !task.is_running() {
            return None;
        }
        let mut places = target_endpoints(self.view, service, task);
        if places.is_empty() {
            return is_discoverable(service, task).then_some(TaskTargetStatus::Healthy);
        }
        // With no live proxies, the task receives no requests that could fail, so it counts as healthy.
        if self.planner.votes.is_empty() {
            return Some(TaskTargetStatus::Healthy);
        }
        if service.has_aliases() {
            self.keep_decisive(&mut places, service, task);
        }
        // Leave out the target groups of Service Connect and of deleted load balancers, because no proxy health-checks
        // them.
        places.retain(|(arn, _)| self.planner.members.is_used(arn));
        let results: Vec<Option<bool>> = places.iter().map(|place| self.is_healthy(place, task)).collect();
        if results.contains(&Some(false)) {
            return Some(TaskTargetStatus::Unhealthy);
        }
        (!results.contains(&None)).then_some(TaskTargetStatus::Healthy)
    }

    /// Returns whether one target of a task is healthy, or `None` while that is undecided. If the installation stores
    /// health check results in the replicated state, only a stored result counts. This ensures that every routing table
    /// has the result before the task that this one replaces is removed.
    fn is_healthy(&self, (arn, address): &TargetEndpoint, task: &Task) -> Option<bool> {
        let (planner, view) = (self.planner, self.view);
        let is_healthy = if planner.has_verdicts {
            let stored = view.elb().health(&view.elb().group(arn, view.scope())?.name)?;
            stored.verdict(*address, Some(task.id))?.is_healthy()
        } else {
            planner.decide(&planner.rings.checkers(arn), arn, *address)?.is_ok()
        };
        // Older proxies ignore the target health that the controllers store, and use a target only after their own
        // health check. So wait for that check too.
        let has_checked = |id: &&str| {
            let result = planner.votes.ballot(arn, *address).and_then(|ballot| ballot.get(*id));
            result.is_some_and(|(health, _)| *health != TargetHealth::Initial)
        };
        (!is_healthy || self.full_table_proxies.iter().all(has_checked)).then_some(is_healthy)
    }

    /// Filters `places`, the targets of a Compose task, down to those that determine the task's health. UDP targets are
    /// removed, because they have no health check. Once any target is healthy, only the required ones remain.
    fn keep_decisive(&self, places: &mut Vec<TargetEndpoint>, service: &Service, task: &Task) {
        let group = |arn: &str| self.view.elb().group(arn, self.view.scope());
        places.retain(|(arn, _)| group(arn).is_none_or(|group| group.spec.protocol() != "UDP"));
        if places.iter().any(|place| self.is_healthy(place, task) == Some(true)) {
            places.retain(|(arn, address)| {
                group(arn).is_none_or(|group| readiness::requires_port(service, task, group, address.port()))
            });
        }
    }
}

/// Returns whether a result differs from the stored one. A server that has begun to answer with a wrong status has another
/// problem than one that refused connections, but other changes of the error are not worth a log entry.
fn is_news(known: &Verdict, decided: Result<(), &str>) -> bool {
    match (&known.failure, decided) {
        (Some(before), Err(error)) => {
            unexpected_status::parse(before).is_none() && unexpected_status::parse(error).is_some()
        }
        (before, decided) => before.is_none() != decided.is_ok(),
    }
}

pub fn is_discoverable(service: &Service, task: &Task) -> bool {
    !service.registries_of(task).is_empty()
        || !service.connect_ports_of(task).is_empty()
        || service.has_aliases()
}

/// Returns how long a stopping task has to finish its requests: the longest deregistration delay among its target
/// groups.
pub fn deregistration_delay(view: &State, places: &[TargetEndpoint]) -> Duration {
    let groups = places.iter().filter_map(|(arn, _)| view.elb().group(arn, view.scope()));
    let delays = groups.map(|group| group.attributes().number(DEREGISTRATION_DELAY));
    Duration::from_secs(delays.max().unwrap_or(0).into())
}
