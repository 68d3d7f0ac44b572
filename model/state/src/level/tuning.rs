//! Finds commands with the scaling, capacity and expiry settings that level 23 added. An older controller could not read them,
//! or would drop them from its state.

use berth_types::autoscaling::scaling;
use berth_types::{application_autoscaling, autoscaling, s3};

use crate::command::Command;

pub(super) const LEVEL: u32 = 23;

#[expect(clippy::wildcard_enum_match_arm, reason = "no other command has these settings")]
pub(super) fn is_in(command: &Command) -> bool {
    match command {
        Command::CreateService(service) => service.spec.monitoring.is_some(),
        Command::UpdateService(update) => update.spec.as_ref().is_some_and(|spec| spec.monitoring.is_some()),
        Command::PutCapacityProvider(provider) => {
            let managed = provider.spec.managed_instances_provider.as_ref();
            managed
                .and_then(|it| it.instance_launch_template.as_ref()?.storage_configuration.as_ref())
                .is_some_and(|it| {
                    it.volume_type.is_some() || it.iops.is_some() || it.throughput_mibps.is_some()
                })
        }
        Command::Autoscaling(command) => is_in_target(command),
        Command::Asg(command) => is_in_group(command),
        Command::S3(command) => is_in_bucket(&command.action),
        _ => false,
    }
}

fn is_in_bucket(action: &s3::Action) -> bool {
    let s3::Action::Configure(s3::Setting::Lifecycle(rules)) = action else { return false };
    rules.iter().any(|rule| {
        rule.filter.is_some()
            || rule.expiration_date.is_some()
            || rule.minimum_size_varies
            || !rule.transitions.is_empty()
            || !rule.noncurrent_transitions.is_empty()
    })
}

fn is_in_target(command: &application_autoscaling::Command) -> bool {
    let application_autoscaling::Command::PutTarget(target) = command else { return false };
    target.policies.values().any(|policy| policy.rule == application_autoscaling::Rule::Predictive)
}

fn is_in_group(command: &autoscaling::Command) -> bool {
    if let autoscaling::Command::Scaling(scaling::Command::SetPolicy { policy: Some(policy), .. }) = command {
        return policy.rule == scaling::Rule::Predictive;
    }
    let autoscaling::Command::PutGroup(group) = command else { return false };
    group.spec.warm_pool_configuration.is_some()
        || group.spec.capacity_reservation_specification.is_some()
        || !crate::autoscaling::view::launch::override_requirements(group).is_empty()
}

#[cfg(test)]
mod tests {
    use berth_proto::asg::v1 as pb;
    use berth_types::core::wire::Wire;

    use super::*;

    #[test]
    fn only_a_group_with_new_settings_needs_the_level() {
        for (warm_pool_configuration, level) in
            [(None, autoscaling::LEVEL), (Some(pb::WarmPoolConfiguration::default()), LEVEL)]
        {
            let spec = Wire::new(pb::AutoScalingGroup { warm_pool_configuration, ..Default::default() });
            let group = autoscaling::Group { spec, ..Default::default() };
            assert_eq!(Command::from(autoscaling::Command::PutGroup(Box::new(group))).level(), level);
        }
    }
}
