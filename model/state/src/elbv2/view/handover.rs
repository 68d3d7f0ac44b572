//! Keeps traffic flowing in the period after an older backup is restored (the *handover*).
//!
//! The backup lists tasks that have stopped since, and lacks the tasks that are serving now. Until a service has its
//! healthy tasks again, proxies keep their current targets, and tasks that are missing from the restored state keep
//! running. This applies only to services that may run two revisions at the same time.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::traffic::v1 as wire;
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::elbv2::{LoadBalancer, TaskTargetStatus};

use crate::elbv2::view::target::target_endpoints;
use crate::state::State;

/// The minimum time after a restore for which tasks that are missing from the backup keep serving. Until then, the task
/// statuses from the backup cannot be trusted: agents reconnect within 5 s or are declared lost after 10 s.
const MIN_DURATION: Duration = Duration::from_secs(15);
/// The maximum duration of the handover after a restore. When it ends, tasks that are missing from the restored state
/// are stopped, even if their replacements are not healthy.
const MAX_DURATION: Duration = Duration::from_secs(120);

/// Returns whether a backup was restored so recently that traffic may still be moving from the pre-restore tasks to
/// their replacements.
pub fn is_possible(view: &State, now: Timestamp) -> bool {
    view.restored_at.is_some_and(|at| now.since(at) < MAX_DURATION)
}

/// Returns whether a service's tasks that are missing from the restored state should keep serving.
pub fn is_in_progress(view: &State, service: &Service, now: Timestamp) -> bool {
    if !is_possible(view, now) || !may_overlap(view, service) {
        return false;
    }
    let healthy = view.tasks_of(&service.key).filter(|task| {
        task.is_running() && view.is_reachable(task) && task.standing == Some(TaskTargetStatus::Healthy)
    });
    view.restored_at.is_some_and(|at| now.since(at) < MIN_DURATION)
        || u32::try_from(healthy.count()).is_ok_and(|healthy| healthy < service.desired_count)
}

/// Returns the target groups in which proxies must keep their current targets after a restore, keyed by ARN.
pub fn target_groups(view: &State, now: Timestamp) -> BTreeMap<String, wire::Handover> {
    let mut groups: BTreeMap<String, wire::Handover> = BTreeMap::new();
    for service in view.services().filter(|service| is_in_progress(view, service, now)) {
        // Take the target groups from the service's configuration, because stopped tasks have no port bindings to
        // derive them from.
        let connected = crate::servicediscovery::view::connect::endpoints(view)
            .filter(|one| one.service.key == service.key);
        for endpoint in connected {
            groups.entry(endpoint.group()).or_default();
        }
        for task in view.tasks_of(&service.key) {
            for (given, arn) in service.balancers_of(task) {
                let classic = view.elb().classic(given.load_balancer_name());
                let of_classic = classic.into_iter().flat_map(LoadBalancer::groups);
                for arn in of_classic.chain([arn]).filter(|arn| !arn.is_empty()) {
                    groups.entry(arn.to_owned()).or_default();
                }
            }
            for (arn, address) in
                target_endpoints(view, service, task).into_iter().filter(|_| !task.is_stopped())
            {
                let group = groups.entry(arn).or_default();
                if task.stop.is_some() {
                    group.stopping.push(address.to_string());
                } else if Some(task.created_at) < view.restored_at {
                    group.restored.push(address.to_string());
                }
            }
        }
    }
    groups
}

fn may_overlap(view: &State, service: &Service) -> bool {
    let is_stateless =
        view.task_definition(&service.task_definition).is_some_and(|it| it.definition.volumes.is_empty());
    service.status == ServiceStatus::Active
        && (service.is_balanced() || service.has_connect_ports())
        && service.bounds.ceiling(service.desired_count) > service.desired_count
        && !service.is_daemon()
        && !service.settings.at_most_one
        && is_stateless
}
