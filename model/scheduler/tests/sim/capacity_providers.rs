//! Capacity providers in the simulation. In some runs the hosts belong to two providers, and services have capacity
//! provider strategies.
//!
//! Both providers have managed scaling, so tasks wait for capacity. Only one has an Auto Scaling group, whose hosts
//! arrive when the faults end.

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_types::autoscaling::{self, Group};
use berth_types::core::wire::Wire;
use berth_types::ecs::capacity_provider::CapacityProvider;

use crate::world::World;

pub(crate) const PROVIDERS: [&str; 2] = ["even", "odd"];

impl World {
    pub(crate) fn create_providers(&mut self) {
        let group = Group { name: PROVIDERS[0].to_owned(), max: 100, ..Group::default() };
        self.must_apply(autoscaling::Command::PutGroup(Box::new(group)).into());
        for name in PROVIDERS {
            let status = Some(pb::ManagedScalingStatus::Enabled.into());
            let group = pb::AutoScalingGroupProvider {
                auto_scaling_group_arn: Some(name.to_owned()),
                managed_scaling: Some(pb::ManagedScaling { status, ..Default::default() }),
                ..Default::default()
            };
            let spec = Wire::new(pb::CapacityProvider {
                auto_scaling_group_provider: Some(group),
                ..Default::default()
            });
            let provider =
                CapacityProvider { name: name.to_owned(), cluster: None, created_at: self.now, spec };
            self.must_apply(Command::PutCapacityProvider(Box::new(provider)));
        }
    }

    /// Returns a random capacity provider strategy that names none, one or both of the simulation's two providers.
    pub(crate) fn any_strategy(&mut self) -> Vec<pb::CapacityProviderStrategyItem> {
        if !self.has_providers {
            return Vec::new();
        }
        let rows: [&[(usize, i32, i32)]; 5] =
            [&[], &[(0, 0, 1)], &[(1, 0, 1)], &[(0, 0, 1), (1, 0, 1)], &[(0, 0, 3), (1, 2, 0)]];
        let item = |(at, base, weight): &(usize, i32, i32)| pb::CapacityProviderStrategyItem {
            capacity_provider: Some(PROVIDERS[*at].to_owned()),
            base: Some(*base),
            weight: Some(*weight),
        };
        self.rng.pick(&rows).iter().map(item).collect()
    }
}
