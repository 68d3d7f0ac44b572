//! The conditions that warn of what the loss of one host would do.

use berth_state::ecs::view::fargate;
use berth_state::ecs::view::fault::can_host;
use berth_state::ecs::view::fit::Conditions;
use berth_state::state::{Installation, State};
use berth_types::condition::{Kind, Resource};
use berth_types::core::id::InstanceId;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::service::Service;

use super::{Judge, id};

/// Returns whether a host is on record as one that its cluster cannot do without.
pub fn is_reported(whole: &Installation, region: &State, host: InstanceId) -> bool {
    whole.conditions.records.get(&id(Kind::NoSpareRoom, region, &host.to_string())).is_some()
}

impl Judge<'_> {
    pub(super) fn resilience(&mut self, region: &State) {
        for (id, consequence) in &self.observed.indispensable {
            let Some(host) = region.instance(*id) else { continue };
            let cause = format!("without host {}, {consequence}", self.qualified(region, host.host_name()));
            self.warn(
                Kind::NoSpareRoom,
                region,
                &id.to_string(),
                Resource::Host(host.cluster.clone(), *id),
                &cause,
            )
            .with("HOST", &id.to_string());
        }
        for service in region.services().filter(|it| it.desired_count > 1 && it.steady && !it.is_daemon()) {
            let Some(host) = only_host(region, service) else { continue };
            let subject = format!("{}/{}", service.key.cluster, service.key.name);
            // The caller may have no access to the cluster that lends the host.
            let place = if host.cluster == service.key.cluster { host.host_name() } else { "one host" };
            let cause = format!("all tasks of service {} run on {place}", self.qualified(region, &subject));
            self.warn(
                Kind::ReplicasShareHost,
                region,
                &subject,
                Resource::Service(service.key.clone()),
                &cause,
            )
            .with("SERVICE", service.key.name.as_str());
        }
    }
}

/// Returns the host that has all replicas of a service, if another host would suit them too.
fn only_host<'a>(region: &'a State, service: &'a Service) -> Option<&'a ContainerInstance> {
    let mut hosts = region.tasks_of(&service.key).filter(|task| task.is_running()).map(|task| task.instance);
    let first = hosts.next()?;
    if hosts.next() != Some(first) || hosts.any(|host| host != first) {
        return None;
    }
    let facts = &region.task_definition(&service.task_definition)?.facts;
    let conditions = Conditions::new(facts, &service.placement.constraints).in_state(
        region,
        &service.key.cluster,
        Some(service),
        facts,
    );
    fargate::hosts_of(region, service)
        .find(|host| host.id != first && host.takes_tasks() && can_host(region, &conditions, host))?;
    region.instance(first).map(AsRef::as_ref)
}
