//! What a deployment may use: which hosts, and how many tasks more or fewer than desired.

use berth_planners::Policy;
use berth_state::ecs::view::fargate;
use berth_state::ecs::view::fault::{can_host, uses_network};
use berth_state::ecs::view::fit::{Conditions, Images};
use berth_state::ecs::view::launch::{LaunchSettings, is_in_pool};
use berth_state::state::State;
use berth_types::core::id::InstanceId;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::room;
use berth_types::ecs::service::{Deployment, Service};

/// The numbers of tasks between which a service stays while its tasks are replaced.
#[derive(Clone, Copy, Default)]
pub(crate) struct Bounds {
    pub(crate) desired: u32,
    pub(crate) floor: u32,
    pub(crate) ceiling: u32,
    /// Whether a task must have exited before its replacement starts: it writes to a volume that it does not share, or has
    /// `atMostOne`.
    pub(crate) is_exclusive: bool,
}

pub(crate) fn bounds(view: &State, service: &Service, deployment: &Deployment) -> Bounds {
    let writes = view.task_definition(&deployment.task_definition).is_some_and(|definition| {
        berth_state::volume::view::claims(view, Some(service), &definition.facts)
            .iter()
            .any(|claim| claim.is_writable)
    });
    let is_exclusive = (writes && !service.settings.shares_volumes) || service.settings.at_most_one;
    // Auto scaling may have raised the desired count of an `atMostOne` service.
    let desired = service.desired_count.min(if service.settings.at_most_one { 1 } else { u32::MAX });
    let batch = service.settings.rolling_update.map(|pace| pace.parallelism).filter(|count| *count > 0);

    let mut floor = service.bounds.floor(desired);
    let mut ceiling = service.bounds.ceiling(desired);
    if is_exclusive {
        floor = floor.min(desired.saturating_sub(batch.unwrap_or(1)));
        ceiling = desired;
    }
    if let Some(batch) = batch {
        floor = floor.max(desired.saturating_sub(batch));
        ceiling = ceiling.min(desired.saturating_add(batch));
    }
    Bounds { desired, floor, ceiling, is_exclusive }
}

/// Returns the ACTIVE, connected hosts that the deployment's constraints and volumes allow, whatever their health.
pub(crate) fn suitable_hosts<'a>(
    view: &'a State,
    service: &'a Service,
    deployment: &Deployment,
) -> Vec<&'a ContainerInstance> {
    let Some(definition) = view.task_definition(&deployment.task_definition) else { return Vec::new() };
    let facts = &definition.facts;
    let cluster = &service.key.cluster;
    let launching = LaunchSettings::of(view, service, deployment.id);
    let pools = launching.pools();
    let rules = launching.rules(None);
    let conditions = Conditions::new(facts, &rules.constraints)
        .with_images(view, Images::of_deployment(view, service, deployment))
        .in_state(view, cluster, Some(service), facts);

    let mut suitable: Vec<&ContainerInstance> = Vec::new();
    for host in fargate::hosts(view, cluster, launching.is_fargate) {
        if host.status == InstanceStatus::Active
            && host.has_agent()
            && pools.iter().any(|pool| is_in_pool(host, *pool))
            && can_host(view, &conditions, host)
        {
            suitable.push(host);
        }
    }
    suitable
}

/// Returns the suitable hosts that the placer would use now. It takes one with a fault only if all have one.
pub(crate) fn usable_hosts<'a>(
    view: &'a State,
    service: &'a Service,
    deployment: &Deployment,
) -> Vec<&'a ContainerInstance> {
    let definition = view.task_definition(&deployment.task_definition);
    let uses_network = definition.is_some_and(|definition| uses_network(&definition.facts, Some(service)));
    let hosts = suitable_hosts(view, service, deployment).into_iter().filter(|host| host.takes_tasks());
    let (sound, faulty): (Vec<_>, Vec<_>) =
        hosts.partition(|host| host.health.deterrent(uses_network, Some(&service.key)).is_none());
    if sound.is_empty() { faulty } else { sound }
}

/// Returns whether a host can prepare a task. During an upgrade, the old task stops as soon as the new one has room.
pub(crate) fn can_prepare(view: &State, policy: &Policy, host: InstanceId) -> bool {
    policy.level >= room::LEVEL
        && view.instance(host).is_some_and(|instance| instance.attributes.has(room::STANDBY_CAPABILITY))
}

/// Returns whether a host can prepare a task for which it has no room yet. If not, tasks give way without that proof.
pub(crate) fn can_prepare_heir(view: &State, policy: &Policy, host: InstanceId) -> bool {
    policy.level >= room::HEIR_LEVEL && can_prepare(view, policy, host)
}

// === impl Bounds ===

impl Bounds {
    pub(crate) fn may_stop_first(self) -> bool {
        self.floor < self.desired
    }
}
