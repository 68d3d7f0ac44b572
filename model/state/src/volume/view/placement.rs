//! The placement constraints of tasks with persistent volumes, and the reasons why other instances are ruled out.

use berth_types::core::id::{ClusterName, InstanceId};
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::{DesiredStatus, Task};
use berth_types::volume::obstacle::Obstacle;
use berth_types::volume::{Claim, Phase, Volume};

use crate::state::State;
use crate::volume::view;
use crate::volume::view::writers;

/// The placement constraints that a task's volumes impose. Computed once and checked against many instances.
#[derive(Debug, Default)]
pub struct Pins(Vec<Pin>);

#[derive(Debug)]
struct Pin {
    name: String,
    cluster: ClusterName,
    host: Option<InstanceId>,
    obstacle: Option<Obstacle>,
}

// === impl Pins ===

impl Pins {
    /// Computes the placement constraints of a task that uses the persistent volumes in `claims`. `service` is `None`
    /// for a standalone task.
    pub fn new(view: &State, cluster: &ClusterName, service: Option<&Service>, claims: &[Claim]) -> Self {
        let pin = |claim: &Claim| {
            let name = claim.name.clone();
            match view.volume(cluster, &name) {
                Some(volume) => Pin {
                    name,
                    cluster: cluster.clone(),
                    host: volume.host,
                    obstacle: obstacle(view, volume, service, claim),
                },
                None => {
                    let of_cluster =
                        || view::earlier_host(view, view.tasks_in(cluster).map(AsRef::as_ref), claim);
                    let host = service.and_then(|service| own_copy(view, service, claim)).or_else(of_cluster);
                    // Do not pin the task to a deregistered host. The task would be stuck: the volume is not in the
                    // state yet, so a user could not release it from that host.
                    let is_registered = |id: &InstanceId| {
                        view.instance(*id).is_some_and(|it| it.status != InstanceStatus::Inactive)
                    };
                    Pin { name, cluster: cluster.clone(), host: host.filter(is_registered), obstacle: None }
                }
            }
        };
        let mut pins = Self(claims.iter().map(pin).collect());
        if pins.is_unbound() {
            let names =
                view::colocated(view, cluster, claims.iter().map(|claim| claim.name.clone()).collect());
            let mut hosts = names.iter().filter_map(|name| view.instance(view.volume(cluster, name)?.host?));
            if let Some(host) = hosts.find(|host| host.takes_tasks()) {
                pins.bind(host.id);
            }
        }
        pins
    }

    /// If none of the volumes has a host yet, pins them to `host`, which also pins all further tasks that use them.
    /// Returns whether the volumes were pinned.
    pub fn bind(&mut self, host: InstanceId) -> bool {
        let is_unbound = self.is_unbound();
        if is_unbound {
            self.0.iter_mut().for_each(|pin| pin.host = Some(host));
        }
        is_unbound
    }

    /// Returns the volumes that prevent placing the task on `instance`, each with the reason.
    pub fn obstacles<'a>(
        &'a self,
        instance: &'a ContainerInstance,
    ) -> impl Iterator<Item = (&'a str, Obstacle)> {
        self.0.iter().filter_map(|pin| {
            let obstacle = match pin.host {
                Some(host) if host != instance.id => Obstacle::Elsewhere(host),
                None if instance.cluster != pin.cluster => Obstacle::OtherCluster,
                Some(_) if !instance.has_agent() => Obstacle::HostLost,
                Some(_) if pin.obstacle.is_none() && instance.status == InstanceStatus::Draining => {
                    Obstacle::HostDraining
                }
                Some(_) | None => pin.obstacle.clone()?,
            };
            Some((pin.name.as_str(), obstacle))
        })
    }

    fn is_unbound(&self) -> bool {
        !self.0.is_empty() && self.0.iter().all(|pin| pin.host.is_none())
    }
}

fn obstacle(view: &State, volume: &Volume, service: Option<&Service>, claim: &Claim) -> Option<Obstacle> {
    if let Some(operation) = volume.active_operation().filter(|it| it.phase > Phase::Preparing) {
        return Some(Obstacle::Busy(operation.kind));
    }
    if volume.source != claim.source && volume.has_data {
        return Some(Obstacle::OtherSource(volume.source.as_str().to_owned()));
    }
    let service = service.filter(|_| claim.is_writable)?;
    if !volume.is_host_chosen
        && !volume.services.contains(&service.key.name)
        && let Some(other) = own_copy(view, service, claim).filter(|host| Some(*host) != volume.host)
    {
        return Some(Obstacle::OtherCopy(other));
    }
    let writing = view::users(view, volume).filter(|(_, claim)| claim.is_writable);
    let stopping = writing.map(|(task, _)| task).find(|task| must_exit_first(view, task));
    stopping.or_else(|| writers::rival(view, volume, service)).map(|task| Obstacle::Writer(task.id))
}

/// Returns whether a writer is stopping and does not share its volumes, or is about to stop because its service was deleted.
fn must_exit_first(view: &State, task: &Task) -> bool {
    let service = task.service().and_then(|key| view.service(&key));
    let is_deleted = service.is_some_and(|service| service.status != ServiceStatus::Active);
    is_deleted || (task.desired == DesiredStatus::Stopped && !task.scheduling.shares_volumes)
}

fn own_copy(view: &State, service: &Service, claim: &Claim) -> Option<InstanceId> {
    view::earlier_host(view, view.tasks_of(&service.key).map(AsRef::as_ref), claim)
}
