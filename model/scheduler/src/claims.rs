//! The one ordered list of claims on free room, which every placement respects (ADR 97).
//!
//! Claims are granted in the order of [`Rank`], each from what the earlier ones leave. Among waiting services, priority
//! comes before rank. A claim may wait for jobs to end,
//! but never for another service's tasks. A claim that could not be met even without the jobs holds nothing.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use berth_state::ecs::view::fit::{Conditions, Images};
use berth_state::ecs::view::kept_room;
use berth_state::state::State;
use berth_types::core::id::{ClusterName, InstanceId};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::quota::Budget;
use berth_types::ecs::resource::{Requirements, Shortage, fits};
use berth_types::ecs::service::{Rollout, Service};
use berth_types::ecs::task::DesiredStatus;

mod waiting;

/// The kinds of claim, strongest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// The room of a task that is being prepared. Not even the service's other tasks may use it.
    Standby,
    /// The room that a service's task has left, or that is promised to one.
    Kept,
    /// A daemon, or a missing task that a volume ties to its host.
    Tied,
    /// Any other missing task of a service.
    Missing,
    /// A task that replaces one that still runs.
    Extra,
    /// A queued job that others have overtaken for too long. The queue adds these claims as it reaches their jobs.
    Queued,
}

/// Room on one host, for one task.
#[derive(Clone)]
pub(crate) struct Claim<'a> {
    pub(crate) rank: Rank,
    /// `None` for a queued job.
    pub(crate) service: Option<&'a Service>,
    pub(crate) host: InstanceId,
    /// What jobs must leave free.
    pub(crate) room: Requirements,
    /// What other services must leave free: the part of `room` that will not come from jobs that end.
    pub(crate) firm: Requirements,
    /// What the task will add to its cluster's usage.
    pub(crate) quota: Option<Requirements>,
}

/// Returns the claims in `clusters` that come before the next task of `service`, or before a job.
pub(crate) fn before<'a>(
    view: &'a State,
    clusters: &[&'a ClusterName],
    service: Option<&'a Service>,
) -> Vec<Claim<'a>> {
    let mut list =
        List { view, clusters, claims: Vec::new(), granted: BTreeMap::new(), jobs: OnceCell::new() };
    let is_own = |other: &Service| service.is_some_and(|own| own.key == other.key);
    for kept in kept_room::on(view, None) {
        list.push(Claim {
            rank: if kept.standby.is_some() { Rank::Standby } else { Rank::Kept },
            service: Some(kept.service),
            host: kept.host,
            firm: kept.room.clone(),
            room: kept.room,
            quota: kept.quota.cloned(),
        });
    }
    for daemon in clusters.iter().flat_map(|cluster| view.daemons_in(cluster)) {
        list.add_daemon(daemon);
    }
    for cluster in clusters {
        list.add_moves(cluster);
        list.add_rollbacks(cluster);
    }
    if !service.is_some_and(Service::is_daemon) {
        list.add_waiting_before(service);
    }
    list.claims.retain(|claim| claim.rank == Rank::Standby || !claim.service.is_some_and(is_own));
    list.claims
}

/// Returns whether kept room is enough for a further task of its service.
pub(crate) fn serves(kept: &kept_room::Kept<'_>, needs: &Requirements) -> bool {
    kept.standby.is_none() && (kept.entry.promise.is_some() || needs.minus(&kept.entry.room).is_empty())
}

/// Returns how much of the resource that is short the room has.
pub(crate) fn amount(shortage: Shortage, room: &Requirements) -> u32 {
    match shortage {
        Shortage::Cpu { .. } => room.cpu_units,
        Shortage::Memory { .. } => room.memory_mib,
        Shortage::Gpu { .. } => room.gpus,
        Shortage::Disk { .. } => room.disk_mib,
        Shortage::TcpPort(port) => room.tcp_ports.contains(port).into(),
        Shortage::UdpPort(port) => room.udp_ports.contains(port).into(),
    }
}

// === impl Claim ===

impl Claim<'_> {
    /// Returns a claim that holds back jobs, but no service.
    pub(crate) fn against_jobs(host: InstanceId, room: Requirements) -> Self {
        Self { rank: Rank::Queued, service: None, host, room, firm: Requirements::default(), quota: None }
    }
}

struct List<'a, 'b> {
    view: &'a State,
    clusters: &'b [&'a ClusterName],
    claims: Vec<Claim<'a>>,
    /// The sums of `room` and of `firm` on each host.
    granted: BTreeMap<InstanceId, (Requirements, Requirements)>,
    /// What jobs hold on each host. Computed only when room is short.
    jobs: OnceCell<BTreeMap<InstanceId, Requirements>>,
}

// === impl List ===

impl<'a> List<'a, '_> {
    fn push(&mut self, claim: Claim<'a>) {
        let (room, firm) = self.granted.entry(claim.host).or_default();
        room.add(&claim.room);
        firm.add(&claim.firm);
        self.claims.push(claim);
    }

    /// Returns the part of a host that a further service cannot use now.
    fn taken(&self, host: &ContainerInstance) -> Requirements {
        let mut taken = host.held.clone();
        self.granted.get(&host.id).inspect(|(_, firm)| taken.add(firm));
        taken
    }

    /// Returns the part of a host that is taken once its jobs have ended and its claims are met.
    fn taken_without_jobs(&self, host: &ContainerInstance) -> Requirements {
        let jobs = self.jobs.get_or_init(|| {
            let mut held: BTreeMap<InstanceId, Requirements> = BTreeMap::new();
            let jobs = self.clusters.iter().flat_map(|cluster| self.view.standalone_tasks(cluster));
            jobs.filter(|job| !job.held.is_empty())
                .for_each(|job| held.entry(job.instance).or_default().add(&job.held));
            held
        });
        let mut taken = host.held.clone();
        jobs.get(&host.id).inspect(|held| taken.subtract(held));
        self.granted.get(&host.id).inspect(|(room, _)| taken.add(room));
        taken
    }

    /// Returns a cluster's quota and usage once its jobs have ended and its claims are met.
    fn budget_without_jobs(&self, cluster: &ClusterName) -> Budget {
        let mut budget = self.view.budget(cluster);
        if !budget.quota.is_unlimited() {
            let jobs = self.view.standalone_tasks(cluster).filter(|job| self.view.is_counted(job));
            jobs.for_each(|job| budget.used.remove_task(&job.needs));
            let claims =
                self.claims.iter().filter(|it| it.service.is_some_and(|it| it.key.cluster == *cluster));
            claims.filter_map(|claim| claim.quota.as_ref()).for_each(|needs| budget.used.add_task(needs));
        }
        budget
    }

    /// Adds a claim, unless it can never be met.
    fn grant(
        &mut self,
        rank: Rank,
        service: &'a Service,
        host: &ContainerInstance,
        room: Requirements,
    ) -> Option<&mut Claim<'a>> {
        let now = self.taken(host);
        let firm = if fits(&room, &host.capacity, &now).is_ok() {
            room.clone()
        } else {
            let later = self.taken_without_jobs(host);
            fits(&room, &host.capacity, &later).ok()?;
            room.minus(&now.minus(&later))
        };
        self.push(Claim { rank, service: Some(service), host: host.id, room, firm, quota: None });
        self.claims.last_mut()
    }

    /// Claims room on each matching host that lacks the daemon's current version.
    fn add_daemon(&mut self, daemon: &'a Service) {
        let view = self.view;
        let Some(primary) = daemon.primary() else { return };
        let Some(definition) = view.task_definition(&primary.task_definition) else { return };
        let needs = definition.facts.requirements();
        let conditions = Conditions::new(&definition.facts, &daemon.placement.constraints)
            .with_images(view, Images::of_service(view, daemon));
        let (mut covered, mut held) = (BTreeSet::new(), BTreeMap::<InstanceId, Requirements>::new());
        let previous = daemon.records.last_good(primary.id).filter(|_| primary.rollout != Rollout::Completed);
        let previous = previous.and_then(|revision| view.task_definition(&revision.task_definition));
        let mut serving = BTreeSet::new();
        for task in view.tasks_of(&daemon.key).filter(|task| !task.is_stopped()) {
            let stays = task.deployment() == Some(primary.id) || primary.trouble.halted;
            if stays && task.shown_desired() == DesiredStatus::Running {
                covered.insert(task.instance);
            } else {
                serving.extend(task.is_running().then_some(task.instance));
                held.entry(task.instance).or_default().add(&task.held);
            }
        }
        for host in view.instances_in(&daemon.key.cluster) {
            if !covered.contains(&host.id) && host.takes_tasks() && conditions.match_instance(view, host) {
                let room = needs.minus(&held.remove(&host.id).unwrap_or_default());
                if !serving.contains(&host.id) {
                    if self.grant(Rank::Tied, daemon, host, room).is_none()
                        && let Some(previous) = previous
                    {
                        // The new version is too large for this host, which must still have room after a rollback.
                        self.grant(Rank::Tied, daemon, host, previous.facts.requirements());
                    }
                } else if !room.is_empty()
                    && fits(&room, &host.capacity, &self.taken_without_jobs(host)).is_ok()
                {
                    // The deployment of a larger version may never reach this host, so no service waits for it.
                    let claim = Claim::against_jobs(host.id, room);
                    self.claims.push(Claim { rank: Rank::Extra, service: Some(daemon), ..claim });
                }
            }
        }
    }

    /// Claims what the last good revision needs beyond a smaller one that is not running yet. A volume ties the service to
    /// its host, so a rollback could go nowhere else.
    fn add_rollbacks(&mut self, cluster: &'a ClusterName) {
        let view = self.view;
        let needs = |key| view.task_definition(key).map(|definition| definition.facts.requirements());
        for service in view.services_in(cluster).filter(|service| !service.steady && !service.is_daemon()) {
            let primary = service.primary().filter(|primary| primary.rollout != Rollout::Completed);
            let Some((new, good)) =
                primary.and_then(|primary| Some((primary, service.records.last_good(primary.id)?)))
            else {
                continue;
            };
            let tasks = || view.tasks_of(&service.key).filter(|task| !task.scheduling.volumes.is_empty());
            let home =
                tasks().max_by_key(|task| task.created_at).and_then(|task| view.instance(task.instance));
            if let Some((host, (good, new))) =
                home.zip(needs(&good.task_definition).zip(needs(&new.task_definition)))
                && service.desired_count > 0
                && !good.minus(&new).is_empty()
                && !tasks().any(|task| task.is_running())
            {
                self.grant(Rank::Tied, service, host, good.minus(&new));
            }
        }
    }

    /// Claims room on the hosts to which volumes are being moved or restored.
    fn add_moves(&mut self, cluster: &'a ClusterName) {
        let (view, mut seen) = (self.view, BTreeSet::new());
        for volume in view.volumes_in(cluster) {
            let operation = volume.active_operation().filter(|it| it.from != Some(it.to));
            let Some(host) = operation.and_then(|it| view.instance(it.to)) else { continue };
            for (service, _) in berth_state::volume::view::mounting_services(view, volume)
                .filter(|(it, _)| seen.insert(&it.key))
            {
                let Some(definition) = view.task_definition(&service.task_definition) else { continue };
                for _ in 0..service.desired_count {
                    self.grant(Rank::Tied, service, host, definition.facts.requirements());
                }
            }
        }
    }
}
