//! The conditions of services and of tasks that wait.

use std::time::Duration;

use berth_planners::ecs::diagnosis;
use berth_state::ecs::view::room;
use berth_state::ecs::view::task_count::{self, TaskCounts};
use berth_state::state::State;
use berth_types::condition::{Kind, Resource, kind_of};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::diagnosis::{Cause, Diagnosis};
use berth_types::ecs::placement::rejection::PlacementFailure;
use berth_types::ecs::service::trial::Outcome;
use berth_types::ecs::service::{Rollout, Service, ServiceStatus};
use berth_types::ecs::task::DesiredStatus;

use super::{Judge, hosts, id};

/// The outage planner has already waited. This lets the services of one silent host share a message.
const OUTAGE_DELAY: Duration = Duration::from_secs(5);

/// Longer than the outage planner waits for a start, so that its better explanation comes first.
const START_DELAY: Duration = Duration::from_mins(20);

impl Judge<'_> {
    pub(super) fn services(&mut self) {
        let (mut all, mut complete) = (0, 0);
        for region in self.whole.every_region() {
            let staying = room::Staying::default();
            for service in region.services().filter(|it| it.status == ServiceStatus::Active) {
                if self.sees("services", region, &Resource::Service(service.key.clone())) {
                    (all, complete) =
                        (all + 1, complete + usize::from(self.service(region, service, &staying)));
                }
            }
            self.waiting_tasks(region);
        }
        self.summarize("services", &format!("{complete} of {all} have all their tasks"));
    }

    /// Returns whether the service has all its tasks.
    fn service(&mut self, region: &State, service: &Service, staying: &room::Staying) -> bool {
        let TaskCounts { mut running, pending, lost } =
            task_count::of_service(region, service).into_values().sum();
        if lost > 0 {
            // A lost task counts as running until it is replaced.
            let tasks = region.tasks_of(&service.key).filter(|task| task.desired == DesiredStatus::Running);
            running = tasks.filter(|task| task.is_running() && region.is_reachable(task)).count() as u32;
        }
        let (desired, availability, primary) =
            (service.desired_count, &service.availability, service.primary());
        let (is_down, unhealthy) = (availability.outage.is_some(), Kind::ServiceUnhealthy);
        let is_degraded = availability.is_degraded || (availability.abandoned.is_some() && desired > 0);
        let usual = if is_degraded { OUTAGE_DELAY } else { unhealthy.delay() };
        // The failure of a deployment sends a message of its own.
        let has_failed_rollout = primary.is_some_and(|it| it.rollout == Rollout::Failed);
        let of_deployment =
            if has_failed_rollout { Kind::DeploymentFailed } else { Kind::DeploymentStuck }.delay();
        let verdict = service.verdict();
        let stranded_on = withdrawn_host(region, service);
        let (kind, has_failed, delay, problem) = match running {
            1.. if is_down && availability.healthy_since.is_some() => {
                (unhealthy, true, OUTAGE_DELAY, "is recovering")
            }
            1.. if is_down && availability.unhealthy_since.is_none() && pending == 0 => {
                (unhealthy, true, OUTAGE_DELAY, "is unstable")
            }
            _ if is_down => (unhealthy, true, OUTAGE_DELAY, "is down"),
            0 if desired > 0 && service.spec.idle_seconds() > 0 && lost == 0 => {
                (unhealthy, false, START_DELAY, "is waking")
            }
            0 if desired > 0 => (unhealthy, true, START_DELAY, "is down"),
            _ if running.saturating_add(pending) < desired => (unhealthy, true, usual, "lacks tasks"),
            _ if stranded_on.is_some() => (unhealthy, true, usual, "runs only on an impaired host"),
            _ if is_degraded => (unhealthy, false, usual, "is degraded, because some tasks keep failing"),
            _ if running < desired => (unhealthy, false, START_DELAY, "is starting tasks"),
            _ if service.refused.is_some() && !service.steady => {
                (Kind::DeploymentStuck, false, of_deployment, "cannot place its new tasks")
            }
            _ if has_failed_rollout => {
                (Kind::DeploymentFailed, false, of_deployment, "has a failed deployment")
            }
            _ if verdict.is_some() => {
                (Kind::DeploymentFailed, false, Duration::ZERO, "has a failed deployment")
            }
            _ => return true,
        };
        let subject = format!("{}/{}", service.key.cluster, service.key.name);
        if kind == unhealthy {
            self.found.unknown.extend(
                [Kind::DeploymentFailed, Kind::DeploymentStuck].map(|kind| id(kind, region, &subject)),
            );
        }
        let name = self.qualified(region, &subject);
        let is_recovering = availability.healthy_since.is_some();
        // Once the service is back at its earlier version, the verdict does not explain a new problem.
        let verdict = verdict.filter(|verdict| {
            kind == Kind::DeploymentFailed || !matches!(verdict.outcome, Outcome::RolledBack(_))
        });
        let found = match verdict {
            Some(verdict) => Some((verdict.message(), Some(verdict.cure()))),
            None if is_recovering || lost > 0 => None,
            None => diagnosis::of_primary(region, service)
                .map(|found| (found.summary(), own_cure(&found, service))),
        };
        let reason = match &found {
            Some((message, _)) => format!(". Cause: {message}"),
            None => reason(service).map(|it| format!(". {it}")).unwrap_or_default(),
        };
        let lost = if lost > 0 { format!(", {lost} on lost hosts") } else { String::new() };
        let cause = format!("service {name} {problem}: {running} of {desired} running{lost}{reason}");
        let cover = self
            .absent_host_of(region, service)
            .or_else(|| stranded_on.map(|host| id(Kind::HostImpaired, region, &hosts::subject(host))));
        // The release's own message has the verdict.
        let release = service.records.trial.as_ref().and_then(|trial| trial.release.as_ref());
        let cover = cover.or_else(|| {
            let (project, _) = release.filter(|_| verdict.is_some() && kind == Kind::DeploymentFailed)?;
            Some(id(Kind::ReleaseFailed, region, &format!("{}/{project}", service.key.cluster)))
        });
        let condition = self.warn(kind, region, &subject, Resource::Service(service.key.clone()), &cause);
        condition
            .fails_if(has_failed)
            .worse_if(is_down)
            .after(delay)
            .covered_by(cover)
            .with("SERVICE", service.key.name.as_str());
        // The cure goes with the cause that is shown, and the failure of a task comes before a lack of room.
        let has_failed_task = matches!(found, Some((_, None)));
        if let Some(obstacle) = room::obstacle(region, service, staying).filter(|_| !has_failed_task) {
            condition.cured_by(&obstacle.cure);
        } else if let Some((_, Some(cure))) = found {
            condition.cured_by(&cure);
        } else if service.refused.is_some() && kind == unhealthy && !has_failed_task {
            let name = &service.key.name;
            condition.cured_by(&format!(
                "remove the obstacle that `berth service explain {name}` names, or add a host"
            ));
        }
        running >= desired && !is_down
    }

    /// Returns the id of the condition of a host whose absence explains the service's problem.
    fn absent_host_of(&self, region: &State, service: &Service) -> Option<String> {
        let claims = berth_state::volume::view::claims_of(region, service);
        let of_volumes =
            claims.iter().filter_map(|claim| region.volume(&service.key.cluster, &claim.name)?.host);
        // A service whose replacements fail elsewhere has a problem of its own.
        let failed_at = service.primary().and_then(|it| Some(it.trouble.last_failure.as_ref()?.at));
        let tasks =
            region.tasks_of(&service.key).filter(|task| !task.is_stopped() || service.refused.is_some());
        let of_tasks = tasks
            .filter_map(|task| region.instance(task.instance))
            .filter(|host| failed_at <= Some(host.connected_at));
        // The outage planner tolerates a reboot, so an outage on a host that is up is news.
        let is_news = |host, id: &str| {
            kind_of(id) == Kind::Reboot.name()
                && service.availability.outage.is_some()
                && region.instance(host).is_some_and(|it| it.has_agent())
        };
        of_volumes
            .chain(of_tasks.map(|host| host.id))
            .find_map(|host| self.absent.get(&host).filter(|id| !is_news(host, id)))
            .cloned()
    }

    /// Only the task that has waited longest is named, because a queue can be long.
    fn waiting_tasks(&mut self, region: &State) {
        for cluster in region.clusters() {
            let waiting: Vec<_> =
                region.queued_in(&cluster.name).filter(|task| task.service().is_none()).collect();
            let Some(first) = waiting.iter().min_by_key(|task| task.created_at) else { continue };
            let (name, count) = (self.qualified(region, cluster.name.as_str()), waiting.len());
            let cause =
                format!("task {} in cluster {name} is waiting for capacity, in a queue of {count}", first.id);
            self.warn(
                Kind::TaskWaiting,
                region,
                cluster.name.as_str(),
                Resource::Task(cluster.name.clone(), first.id),
                &cause,
            )
            .with("TASK", &first.id.to_string());
        }
    }
}

/// If all running tasks of a service are on withdrawn hosts, returns one of those.
fn withdrawn_host<'a>(region: &'a State, service: &Service) -> Option<&'a ContainerInstance> {
    let mut found = None;
    for task in region.tasks_of(&service.key).filter(|task| task.is_running() && region.is_reachable(task)) {
        found = Some(region.instance(task.instance).filter(|host| host.are_tasks_withdrawn())?.as_ref());
    }
    found
}

/// Returns the cure for a cause that has a setting to change. For other causes, the condition's own cure says where to look.
fn own_cure(found: &Diagnosis, service: &Service) -> Option<String> {
    let name = service.key.name.as_str();
    let is_general = matches!(found.cause, Cause::Exited { .. } | Cause::FailedToStart { .. });
    (!is_general).then(|| format!("{}, or run `berth service rollback {name}`", found.lasting_cure(name)))
}

fn reason(service: &Service) -> Option<String> {
    if service.availability.healthy_since.is_some() {
        return None;
    }
    if let Some(outage) = &service.availability.outage {
        // An outage keeps its first reason, which may no longer be what holds the service down.
        let failure = service.primary().and_then(|it| it.trouble.last_failure.as_ref());
        let later = failure
            .filter(|it| it.at >= outage.since && !outage.reason.contains(it.reason.trim_end_matches('.')));
        return Some(later.map_or_else(
            || outage.reason.clone(),
            |it| format!("{} Since then: {}", outage.reason, it.reason),
        ));
    }
    if let Some(refused) = service.refused.as_ref().filter(|it| !it.groups.is_empty()) {
        return Some(format!("No host can take a task ({})", PlacementFailure::text(&refused.groups)));
    }
    let primary = service.primary()?;
    let failure = primary.trouble.last_failure.as_ref().map(|it| format!("Last failure: {}", it.reason));
    failure.or_else(|| (primary.rollout == Rollout::Failed).then(|| primary.rollout_reason.clone()))
}
