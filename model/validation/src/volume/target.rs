//! Chooses the container instance to which volumes move. The instance must be able to run all services that use the
//! volumes.

use std::collections::{BTreeMap, BTreeSet};

use berth_state::ecs::view::fit::{Conditions, Images, InstanceLoad};
use berth_state::ecs::view::kept_room;
use berth_state::ecs::view::service_group;
use berth_state::state::State;
use berth_state::volume::view;
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, InstanceId, ServiceKey, ServiceName};
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::placement::rejection::Reason;
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::service::Service;
use berth_types::ecs::task_definition::Facts;
use berth_types::volume::CAPABILITY;

/// Chooses target instances for a series of volume moves. Each choice accounts for the resources that earlier choices
/// reserved.
pub(crate) struct Targets<'a> {
    view: &'a State,
    /// The instances that the volumes are leaving, which cannot be chosen as destinations.
    excluded: &'a [InstanceId],
    reserved: BTreeMap<InstanceId, Requirements>,
    /// The services that earlier choices have given each instance.
    arrivals: BTreeSet<(InstanceId, ServiceKey)>,
}

// === impl Targets ===

impl<'a> Targets<'a> {
    pub(crate) fn new(view: &'a State, excluded: &'a [InstanceId]) -> Self {
        Self { view, excluded, reserved: BTreeMap::new(), arrivals: BTreeSet::new() }
    }

    /// Returns the requested instance if the services fit on it. If none is requested, returns the instance with the
    /// most free memory on which they fit.
    pub(crate) fn choose(
        &mut self,
        cluster: &ClusterName,
        names: &[String],
        wanted: Option<InstanceId>,
    ) -> Result<InstanceId, ApiError> {
        let services = view::services(self.view, cluster);
        let services = services.filter(|(_, claims)| claims.iter().any(|claim| names.contains(&claim.name)));
        let services: Vec<&Service> = services.map(|(service, _)| service).collect();
        let mut why = "the cluster has no other instance".to_owned();
        let (mut fitting, taken) = (Vec::new(), self.group_hosts(&services));
        for instance in self.view.instances_in(cluster) {
            if self.excluded.contains(&instance.id) || wanted.is_some_and(|id| id != instance.id) {
                continue;
            }
            let member = taken.get(&instance.id).map(|name| Err(Reason::GroupMember(name.clone())));
            match member.unwrap_or_else(|| self.reserved_with(instance, &services)) {
                Ok(held) => fitting.push((
                    instance.capacity.memory_mib.saturating_sub(held.memory_mib),
                    instance.id,
                    held,
                )),
                // After a rebuild all former hosts are inactive, and would hide why the new ones do not fit.
                Err(_) if instance.status == InstanceStatus::Inactive && wanted.is_none() => {}
                Err(reason) => why = format!("on {}, {}", instance.id, reason.detail()),
            }
        }
        let best = fitting.into_iter().max_by_key(|(free_mib, id, _)| (*free_mib, *id));
        let (_, id, held) = best.ok_or_else(|| {
            ApiError::client(format!("No container instance can take volume {}: {why}.", names.join(", ")))
        })?;
        self.reserved.insert(id, held);
        self.arrivals.extend(services.iter().map(|service| (id, service.key.clone())));
        Ok(id)
    }

    /// Returns the hosts that `services` must leave to the other members of their groups.
    fn group_hosts(&self, services: &[&Service]) -> BTreeMap<InstanceId, ServiceName> {
        let mut taken = BTreeMap::new();
        for service in services {
            let others = service_group::others(self.view, service);
            let arriving =
                self.arrivals.iter().filter(|(_, key)| others.iter().any(|other| other.key == *key));
            taken.extend(arriving.map(|(host, key)| (*host, key.name.clone())));
            taken.extend(service_group::taken_hosts(self.view, service));
        }
        taken
    }

    /// Returns the resources that would be reserved on `instance` after adding the tasks of `services`.
    fn reserved_with(
        &self,
        instance: &ContainerInstance,
        services: &[&Service],
    ) -> Result<Requirements, Reason> {
        let mut held = self.reserved.get(&instance.id).cloned().unwrap_or_else(|| {
            let mut held = instance.held.clone();
            let kept = kept_room::on(self.view, Some(instance.id)).into_iter();
            kept.filter(|kept| services.iter().all(|it| it.key != kept.service.key))
                .for_each(|it| held.add(&it.room));
            held
        });
        let mut add = |facts: &Facts, constraints, images: Images<'_>| {
            let needs = facts.requirements();
            let situation = InstanceLoad { reserved: &held, ..InstanceLoad::of(self.view, instance) };
            let reason = Conditions::new(facts, constraints)
                .with_images(self.view, images)
                .first_reason(&situation, &needs);
            held.add(&needs);
            reason.map_or(Ok(()), Err)
        };
        add(
            &Facts { required_attributes: vec![CAPABILITY.to_owned()], ..Facts::default() },
            &[][..],
            Images::default(),
        )?;
        for service in services {
            let Some(definition) = self.view.task_definition(&service.task_definition) else { continue };
            for _ in 0..service.desired_count {
                add(
                    &definition.facts,
                    &service.placement.constraints[..],
                    Images::of_service(self.view, service),
                )?;
            }
        }
        Ok(held)
    }
}
