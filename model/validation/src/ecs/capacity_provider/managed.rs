//! Capacity providers for managed instances. Each provider owns an Auto Scaling group without a launch template, whose
//! instance types are derived from the provider's instance requirements.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as pb;
use berth_state::autoscaling::view;
use berth_state::command::Command;
use berth_state::ecs::view::capacity_provider::{group_name, group_of};
use berth_state::state::State;
use berth_types::autoscaling::group::GroupTag;
use berth_types::autoscaling::limits::{GROUP_SIZE, GROUPS};
use berth_types::autoscaling::tuning::{DRIVER_TAG, Tuning};
use berth_types::autoscaling::{self, Drivers, Group, driver};
use berth_types::core::arn::uuid;
use berth_types::core::enums::member;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::time::Timestamp;
use berth_types::ecs::capacity_provider::CapacityProvider;

use super::requirements;
use crate::ec2::vpc::usage;
use crate::{Admission, required_text, unsupported};

/// The allowed range of `scaleInAfter`, in seconds. Source: ECS API, `InfrastructureOptimization`.
const SCALE_IN_AFTER_S: std::ops::RangeInclusive<i32> = -1..=3600;
/// The maximum number of subnets. Source: ECS API, `ManagedInstancesNetworkConfiguration`.
const SUBNETS: usize = 16;

/// Validates and returns the settings of a new managed instances provider.
pub(super) fn created(
    request: &pb::CreateManagedInstancesProviderConfiguration,
) -> Result<pb::ManagedInstancesProvider, ApiError> {
    let request = request.clone();
    checked(pb::ManagedInstancesProvider {
        infrastructure_role_arn: request.infrastructure_role_arn,
        instance_launch_template: request.instance_launch_template,
        propagate_tags: request.propagate_tags,
        infrastructure_optimization: request.infrastructure_optimization,
        auto_repair_configuration: request.auto_repair_configuration,
    })
}

/// Validates and returns a managed instances provider's settings after an update. Omitted fields keep their values.
pub(super) fn updated(
    old: pb::ManagedInstancesProvider,
    request: &pb::UpdateManagedInstancesProviderConfiguration,
) -> Result<pb::ManagedInstancesProvider, ApiError> {
    let request = request.clone();
    let (new, then) = (request.instance_launch_template.unwrap_or_default(), old.instance_launch_template);
    let then = then.unwrap_or_default();
    let template = pb::InstanceLaunchTemplate {
        ec2_instance_profile_arn: new.ec2_instance_profile_arn.or(then.ec2_instance_profile_arn),
        network_configuration: new.network_configuration.or(then.network_configuration),
        storage_configuration: new.storage_configuration.or(then.storage_configuration),
        local_storage_configuration: new.local_storage_configuration.or(then.local_storage_configuration),
        monitoring: new.monitoring.or(then.monitoring),
        instance_metadata_tags_propagation: new
            .instance_metadata_tags_propagation
            .or(then.instance_metadata_tags_propagation),
        instance_requirements: new.instance_requirements.or(then.instance_requirements),
        capacity_reservations: new.capacity_reservations.or(then.capacity_reservations),
        ..then
    };
    checked(pb::ManagedInstancesProvider {
        infrastructure_role_arn: request.infrastructure_role_arn.or(old.infrastructure_role_arn),
        instance_launch_template: Some(template),
        propagate_tags: request.propagate_tags.or(old.propagate_tags),
        infrastructure_optimization: request.infrastructure_optimization.or(old.infrastructure_optimization),
        auto_repair_configuration: request.auto_repair_configuration.or(old.auto_repair_configuration),
    })
}

/// Returns the command that creates or updates a capacity provider's Auto Scaling group.
pub(super) fn put_group(
    provider: &CapacityProvider,
    view: &State,
    drivers: &Drivers,
    admission: &mut Admission,
) -> Result<Command, ApiError> {
    let settings = provider.spec.managed_instances_provider.clone().unwrap_or_default();
    let propagates = settings.propagate_tags() == pb::PropagateMiTags::CapacityProvider;
    let tags = || provider.spec.tags.iter().map(|tag| (tag.key(), tag.value()));
    let mut group = match group_name(provider).and_then(|name| view.asg().group(&name)) {
        Some(group) => Group::clone(group),
        None => {
            let named = tags().find(|(key, _)| *key == DRIVER_TAG).map(|(_, name)| name);
            new_group(provider, driver::select(drivers, named).map_err(ApiError::client)?, view, admission)?
        }
    };
    group.tuning = Tuning::of(tags()).map_err(ApiError::invalid)?;
    let tag = |(key, value): (&str, &str)| (key.to_owned(), GroupTag { value: value.to_owned(), propagates });
    group.tags = tags().map(tag).collect();
    let repair = settings.auto_repair_configuration.unwrap_or_default().actions_status();
    group.suspended.remove("ReplaceUnhealthy");
    group
        .suspended
        .extend((repair == pb::AutoRepairActionsStatus::Disabled).then(|| "ReplaceUnhealthy".to_owned()));
    let template = settings.instance_launch_template.unwrap_or_default();
    let subnets = template.network_configuration.unwrap_or_default().subnets;
    // A subnet that Berth did not create has no known availability zone, so the default zones apply, as they do for
    // tasks.
    match usage::zones(&Vec::from_iter(subnets.iter().map(String::as_str)), view)? {
        Some(zones) => group.zones = zones.into_iter().collect(),
        None => group.zones = view::zone::defaults(&group, view, drivers),
    }
    group.instance_types =
        requirements::shapes(template.instance_requirements.as_ref(), &group, view, drivers)?;
    Ok(autoscaling::Command::PutGroup(Box::new(group)).into())
}

/// Returns the command that deletes a managed instances provider's Auto Scaling group and its machines, or `None` if
/// there is no such group.
pub(super) fn delete_group(
    provider: &CapacityProvider,
    view: &State,
    now: Timestamp,
) -> Result<Option<Command>, ApiError> {
    let Some(group) = group_of(view, provider).filter(|_| provider.is_managed_instances()) else {
        return Ok(None);
    };
    if let Some(reason) = view.asg().machines_of(&group.name).find_map(|it| view::pinned_by(view, it, now)) {
        return Err(ApiError::invalid(format!("The capacity provider cannot be deleted. {reason}")));
    }
    let group =
        Group { min: 0, max: 0, desired: 0, is_deleting: true, suspended: BTreeSet::new(), ..group.clone() };
    Ok(Some(autoscaling::Command::PutGroup(Box::new(group)).into()))
}

fn new_group(
    provider: &CapacityProvider,
    driver: &autoscaling::Driver,
    view: &State,
    admission: &mut Admission,
) -> Result<Group, ApiError> {
    if view.asg().groups().count() >= GROUPS {
        let message =
            format!("Managed instances need an Auto Scaling group, and a region can have at most {GROUPS}.");
        return Err(ApiError::new(Exception::LimitExceeded, message));
    }
    Ok(Group {
        name: group_name(provider).unwrap_or_default(),
        id: uuid(admission.ids.number()),
        created_at: admission.now,
        driver: driver.name.clone(),
        max: GROUP_SIZE,
        ..Group::default()
    })
}

fn checked(mut settings: pb::ManagedInstancesProvider) -> Result<pb::ManagedInstancesProvider, ApiError> {
    required_text("infrastructureRoleArn", settings.infrastructure_role_arn.as_deref())?;
    member::<pb::PropagateMiTags>("propagateTags", settings.propagate_tags)?;
    let repair = settings.auto_repair_configuration.and_then(|repair| repair.actions_status);
    member::<pb::AutoRepairActionsStatus>("autoRepairConfiguration.actionsStatus", repair)?;
    let after = settings.infrastructure_optimization.and_then(|it| it.scale_in_after);
    if let Some(after) = after.filter(|after| !SCALE_IN_AFTER_S.contains(after)) {
        return Err(ApiError::invalid(format!("scaleInAfter must be between -1 and 3600, is {after}.")));
    }
    let template = settings.instance_launch_template.as_mut();
    let template = template.ok_or_else(|| ApiError::invalid("instanceLaunchTemplate can not be blank."))?;
    required_text("ec2InstanceProfileArn", template.ec2_instance_profile_arn.as_deref())?;
    let subnets = template.network_configuration.as_ref().map_or(0, |network| network.subnets.len());
    if !(1..=SUBNETS).contains(&subnets) {
        return Err(ApiError::invalid(format!("networkConfiguration must have 1 to {SUBNETS} subnets.")));
    }
    member::<pb::ManagedInstancesMonitoringOptions>("monitoring", template.monitoring)?;
    member::<pb::CapacityOptionType>("capacityOptionType", template.capacity_option_type)?;
    template.capacity_option_type.get_or_insert(pb::CapacityOptionType::OnDemand as i32);
    if let Some(storage) = &template.storage_configuration {
        if [storage.iops, storage.throughput_mibps].into_iter().flatten().any(|value| value < 1) {
            return Err(ApiError::invalid("iops and throughputMiBps must be at least 1."));
        }
        if !matches!(storage.volume_type(), "" | "gp2" | "gp3" | "io1" | "io2" | "sc1" | "st1" | "standard") {
            return Err(ApiError::invalid("volumeType must be an EBS volume type, such as gp3."));
        }
    }
    if template.fips_enabled() {
        return Err(unsupported("fipsEnabled"));
    }
    if template.nitro_enclaves_enabled() {
        return Err(unsupported("nitroEnclavesEnabled"));
    }
    Ok(settings)
}
