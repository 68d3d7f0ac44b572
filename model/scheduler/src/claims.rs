//! The one ordered list of claims on free room, which every placement respects (docs/design/placement.md).
//!
//! Claims are granted in the order of [`Rank`], each from what the earlier ones leave. Among waiting services, priority
//! comes before rank. A claim may wait for jobs to end, but never for another service's tasks. A claim that could not be
//! met even without the jobs holds nothing.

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

    // A service may use the room of its own claims, except that of a task which is being prepared.
    let is_own = |other: &Service| service.is_some_and(|own| own.key == other.key);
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

    /// Returns whether this is the claim of a service in `cluster`.
    pub(crate) fn belongs_to(&self, cluster: &ClusterName) -> bool {
        self.service.is_some_and(|service| service.key.cluster == *cluster)
    }
}

/// The claims that have been granted so far, in order.
struct List<'a, 'b> {
    view: &'a State,
    clusters: &'b [&'a ClusterName],
    claims: Vec<Claim<'a>>,
    granted: BTreeMap<InstanceId, Granted>,
    /// What jobs hold on each host. Computed only when room is short.
    jobs: OnceCell<BTreeMap<InstanceId, Requirements>>,
}

/// The sums of [`Claim::room`] and of [`Claim::firm`] on one host.
#[derive(Default)]
struct Granted {
    room: Requirements,
    firm: Requirements,
}

// === impl List ===

impl<'a> List<'a, '_> {
    fn push(&mut self, claim: Claim<'a>) {
        let granted = self.granted.entry(claim.host).or_default();
        granted.room.add(&claim.room);
        granted.firm.add(&claim.firm);
        self.claims.push(claim);
    }

    /// Returns the part of a host that a further service cannot use now.
    fn taken(&self, host: &ContainerInstance) -> Requirements {
        let mut taken = host.held.clone();
        if let Some(granted) = self.granted.get(&host.id) {
            taken.add(&granted.firm);
        }
        taken
    }

    /// Returns the part of a host that is taken once its jobs have ended and its claims are met.
    fn taken_without_jobs(&self, host: &ContainerInstance) -> Requirements {
        let jobs = self.jobs.get_or_init(|| {
            let mut held: BTreeMap<InstanceId, Requirements> = BTreeMap::new();
            let jobs = self.clusters.iter().flat_map(|cluster| self.view.standalone_tasks(cluster));
            for job in jobs.filter(|job| !job.held.is_empty()) {
                held.entry(job.instance).or_default().add(&job.held);
            }
            held
        });

        let mut taken = host.held.clone();
        if let Some(held) = jobs.get(&host.id) {
            taken.subtract(held);
        }
        if let Some(granted) = self.granted.get(&host.id) {
            taken.add(&granted.room);
        }
        taken
    }

    /// Returns a cluster's quota and usage once its jobs have ended and its claims are met.
    fn budget_without_jobs(&self, cluster: &ClusterName) -> Budget {
        let mut budget = self.view.budget(cluster);
        if budget.quota.is_unlimited() {
            return budget;
        }

        for job in self.view.standalone_tasks(cluster).filter(|job| self.view.is_counted(job)) {
            budget.used.remove_task(&job.needs);
        }
        for claim in self.claims.iter().filter(|claim| claim.belongs_to(cluster)) {
            if let Some(needs) = &claim.quota {
                budget.used.add_task(needs);
            }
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
            let freed_by_jobs = now.minus(&later);
            room.minus(&freed_by_jobs)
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
        let last_good =
            if primary.rollout == Rollout::Completed { None } else { daemon.records.last_good(primary.id) };
        let previous = last_good.and_then(|good| view.task_definition(&good.task_definition));

        // A host is covered by a task that stays. Any other task holds room for its successor, and may still be serving.
        let mut covered = BTreeSet::new();
        let mut serving = BTreeSet::new();
        let mut held: BTreeMap<InstanceId, Requirements> = BTreeMap::new();
        for task in view.tasks_of(&daemon.key).filter(|task| !task.is_stopped()) {
            let stays = task.deployment() == Some(primary.id) || primary.trouble.halted;
            if stays && task.shown_desired() == DesiredStatus::Running {
                covered.insert(task.instance);
            } else {
                if task.is_running() {
                    serving.insert(task.instance);
                }
                held.entry(task.instance).or_default().add(&task.held);
            }
        }

        for host in view.instances_in(&daemon.key.cluster) {
            let lacks_daemon =
                !covered.contains(&host.id) && host.takes_tasks() && conditions.match_instance(view, host);
            if !lacks_daemon {
                continue;
            }

            let room = needs.minus(&held.remove(&host.id).unwrap_or_default());
            if !serving.contains(&host.id) {
                if self.grant(Rank::Tied, daemon, host, room).is_none()
                    && let Some(previous) = previous
                {
                    // The new version is too large for this host, which must still have room after a rollback.
                    self.grant(Rank::Tied, daemon, host, previous.facts.requirements());
                }
            } else if !room.is_empty() && fits(&room, &host.capacity, &self.taken_without_jobs(host)).is_ok()
            {
                // The deployment of a larger version may never reach this host, so no service waits for it.
                let claim = Claim::against_jobs(host.id, room);
                self.claims.push(Claim { rank: Rank::Extra, service: Some(daemon), ..claim });
            }
        }
    }

    /// Claims what the last good revision needs beyond a smaller one that is not running yet. A volume ties the service to
    /// its host, so a rollback could go nowhere else.
    fn add_rollbacks(&mut self, cluster: &'a ClusterName) {
        let view = self.view;
        let needs = |key| view.task_definition(key).map(|definition| definition.facts.requirements());
        for service in view.services_in(cluster).filter(|service| !service.steady && !service.is_daemon()) {
            let Some(primary) = service.primary() else { continue };
            if primary.rollout == Rollout::Completed || service.desired_count == 0 {
                continue;
            }
            let Some(last_good) = service.records.last_good(primary.id) else { continue };
            let Some(good_needs) = needs(&last_good.task_definition) else { continue };
            let Some(new_needs) = needs(&primary.task_definition) else { continue };

            let with_volumes =
                || view.tasks_of(&service.key).filter(|task| !task.scheduling.volumes.is_empty());
            let Some(newest) = with_volumes().max_by_key(|task| task.created_at) else { continue };
            let Some(host) = view.instance(newest.instance) else { continue };

            let room = good_needs.minus(&new_needs);
            if !room.is_empty() && !with_volumes().any(|task| task.is_running()) {
                self.grant(Rank::Tied, service, host, room);
            }
        }
    }

    /// Claims room on the hosts to which volumes are being moved or restored.
    fn add_moves(&mut self, cluster: &'a ClusterName) {
        let view = self.view;
        let mut seen = BTreeSet::new();
        for volume in view.volumes_in(cluster) {
            let Some(operation) = volume.active_operation() else { continue };
            if operation.from == Some(operation.to) {
                continue;
            }
            let Some(host) = view.instance(operation.to) else { continue };

            for (service, _) in berth_state::volume::view::mounting_services(view, volume) {
                // A service with several volumes claims its room only once.
                if !seen.insert(&service.key) {
                    continue;
                }
                let Some(definition) = view.task_definition(&service.task_definition) else { continue };
                for _ in 0..service.desired_count {
                    self.grant(Rank::Tied, service, host, definition.facts.requirements());
                }
            }
        }
    }
}
