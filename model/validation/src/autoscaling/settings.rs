//! Validates the settings of a group other than its sizes, zones, launch template and tags.

use berth_proto::asg::v1 as pb;
use berth_types::autoscaling::Group;
use berth_types::autoscaling::group::TerminationPolicy;
use berth_types::core::error::ApiError;
use berth_types::core::wire::Wire;

use super::{number, one_of, seconds, unsupported};

/// The default cooldown of a group. Source: EC2 Auto Scaling API, `DefaultCooldown`.
pub(super) const DEFAULT_COOLDOWN_S: i32 = 300;

/// The allowed range of `MaxInstanceLifetime`: one day to one year. Source: EC2 Auto Scaling user guide, maximum
/// instance lifetime.
const LIFETIMES_S: std::ops::RangeInclusive<u32> = 86_400..=31_536_000;
/// The value that removes `DefaultInstanceWarmup` or an instance maintenance policy.
const CLEAR: i32 = -1;

const HEALTH_CHECKS: [&str; 4] = ["EC2", "EBS", "ELB", "VPC_LATTICE"];
const PROTECTIONS: [&str; 3] = ["none", "prevent-force-deletion", "prevent-all-deletion"];
const RESERVATIONS: [&str; 4] =
    ["default", "none", "capacity-reservations-first", "capacity-reservations-only"];
const TERMINATION_POLICIES: [(&str, Option<TerminationPolicy>); 7] = [
    ("Default", None),
    ("OldestInstance", Some(TerminationPolicy::Oldest)),
    ("NewestInstance", Some(TerminationPolicy::Newest)),
    ("OldestLaunchTemplate", Some(TerminationPolicy::OldestTemplate)),
    ("OldestLaunchConfiguration", None),
    ("AllocationStrategy", None),
    ("ClosestToNextInstanceHour", None),
];

/// Applies the settings that are present in the request to the group.
pub(super) fn change(group: &mut Group, request: &pb::UpdateAutoScalingGroupRequest) -> Result<(), ApiError> {
    let mut spec = group.spec.to_owned_message();
    if let Some(grace) = request.health_check_grace_period {
        group.grace_s = seconds("HealthCheckGracePeriod", grace)?;
    }
    if let Some(lifetime) = request.max_instance_lifetime {
        group.max_lifetime_s =
            if lifetime == 0 { 0 } else { number("MaxInstanceLifetime", lifetime, LIFETIMES_S)? };
    }
    if let Some(protects) = request.new_instances_protected_from_scale_in {
        group.protects_new_instances = protects;
    }
    if !request.termination_policies.is_empty() {
        group.termination = termination(&request.termination_policies)?;
        spec.termination_policies.clone_from(&request.termination_policies);
    }
    change_timing(&mut spec, request)?;
    change_choices(&mut spec, request)?;
    group.spec = Wire::new(spec);
    Ok(())
}

/// Validates the minimum and maximum healthy percentages of an instance refresh or a maintenance policy.
pub(super) fn healthy_range(min: i32, max: i32) -> Result<(u32, u32), ApiError> {
    let min = number("MinHealthyPercentage", min, 0..=100)?;
    Ok((min, number("MaxHealthyPercentage", max, 100..=min + 100)?))
}

/// Enforces `DeletionProtection`.
pub(super) fn check_deletable(group: &Group, is_forced: bool) -> Result<(), ApiError> {
    let protection = group.spec.deletion_protection();
    if protection == "prevent-all-deletion" || (is_forced && protection == "prevent-force-deletion") {
        let message = format!("AutoScalingGroup {} has the DeletionProtection {protection}.", group.name);
        return Err(ApiError::invalid(message));
    }
    Ok(())
}

fn termination(policies: &[String]) -> Result<Vec<TerminationPolicy>, ApiError> {
    let mut order = Vec::new();
    for (index, policy) in policies.iter().enumerate() {
        if policy.starts_with("arn:") {
            return Err(unsupported("A Lambda function as a termination policy"));
        }
        one_of("TerminationPolicies", policy, &TERMINATION_POLICIES.map(|(name, _)| name))?;
        if policies[..index].contains(policy) {
            return Err(ApiError::invalid(format!("TerminationPolicies has {policy} more than once.")));
        }
        order
            .extend(TERMINATION_POLICIES.iter().find(|(name, _)| name == policy).and_then(|(_, kind)| *kind));
    }
    Ok(order)
}

fn change_timing(
    spec: &mut pb::AutoScalingGroup,
    request: &pb::UpdateAutoScalingGroupRequest,
) -> Result<(), ApiError> {
    if let Some(cooldown) = request.default_cooldown {
        seconds("DefaultCooldown", cooldown)?;
    }
    spec.default_cooldown = request.default_cooldown.or(spec.default_cooldown).or(Some(DEFAULT_COOLDOWN_S));
    match request.default_instance_warmup {
        None => {}
        Some(CLEAR) => spec.default_instance_warmup = None,
        Some(warmup) => {
            seconds("DefaultInstanceWarmup", warmup)?;
            spec.default_instance_warmup = Some(warmup);
        }
    }
    if let Some(policy) = &request.instance_maintenance_policy {
        spec.instance_maintenance_policy =
            match (policy.min_healthy_percentage, policy.max_healthy_percentage) {
                (None, None) | (Some(CLEAR), Some(CLEAR)) => None,
                (Some(min), Some(max)) => {
                    healthy_range(min, max).map(|_| request.instance_maintenance_policy)?
                }
                (Some(_), None) | (None, Some(_)) => {
                    let message =
                        "InstanceMaintenancePolicy needs both MinHealthyPercentage and MaxHealthyPercentage.";
                    return Err(ApiError::invalid(message));
                }
            };
    }
    Ok(())
}

fn change_choices(
    spec: &mut pb::AutoScalingGroup,
    request: &pb::UpdateAutoScalingGroupRequest,
) -> Result<(), ApiError> {
    // Treat an empty string as unset, because that is how Terraform clears a field.
    let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    if let Some(types) = &request.health_check_type {
        let mut each = types.split_terminator(',');
        each.try_for_each(|kind| one_of("HealthCheckType", kind.trim(), &HEALTH_CHECKS))?;
        spec.health_check_type = given(types);
    }
    if let Some(kind) = &request.desired_capacity_type {
        if !matches!(kind.as_str(), "" | "units") {
            return Err(unsupported("A DesiredCapacityType other than units"));
        }
        spec.desired_capacity_type = given(kind);
    }
    if let Some(protection) = &request.deletion_protection {
        one_of("DeletionProtection", protection, &PROTECTIONS)?;
        spec.deletion_protection = given(protection);
    }
    let distribution = request.availability_zone_distribution.as_ref();
    if distribution
        .is_some_and(|it| !matches!(it.capacity_distribution_strategy(), "" | "balanced-best-effort"))
    {
        return Err(unsupported("A CapacityDistributionStrategy other than balanced-best-effort"));
    }
    if let Some(reservation) = &request.capacity_reservation_specification {
        let preference = reservation.capacity_reservation_preference.as_deref().unwrap_or("default");
        one_of("CapacityReservationPreference", preference, &RESERVATIONS)?;
        spec.capacity_reservation_specification = Some(reservation.clone());
    }
    if let Some(role) = &request.service_linked_role_arn {
        spec.service_linked_role_arn = given(role);
    }
    spec.capacity_rebalance = request.capacity_rebalance.or(spec.capacity_rebalance);
    Ok(())
}
