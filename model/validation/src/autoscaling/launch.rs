//! Validates a group's launch settings: its launch template, its mixed instances policy and its zones.

use std::collections::BTreeSet;

use berth_proto::asg::v1 as pb;
use berth_state::autoscaling::view::launch::ResolvedTemplate;
use berth_state::autoscaling::view::zone::{self, ZONES};
use berth_state::ec2::view::zone::Zones;
use berth_state::state::State;
use berth_types::autoscaling::group::TemplateRef;
use berth_types::autoscaling::limits::GROUP_SIZE;
use berth_types::autoscaling::{Drivers, Group};
use berth_types::core::error::ApiError;
use berth_types::core::wire::Wire;
use berth_types::ec2::launch_template::{DEFAULT, LaunchTemplate};

use super::{configuration, number, one_of, required};
use crate::ec2::vpc::usage;

/// The maximum number of overrides in a mixed instances policy. Source: EC2 Auto Scaling API,
/// `LaunchTemplateOverrides`.
const MAX_OVERRIDES: usize = 40;
/// The maximum length of a zone name, which must fit in an attribute value. Source: ECS API, `Attribute`.
const ZONE_LENGTH: usize = 128;

const ON_DEMAND_STRATEGIES: [&str; 2] = ["prioritized", "lowest-price"];
const SPOT_STRATEGIES: [&str; 4] =
    ["lowest-price", "capacity-optimized", "capacity-optimized-prioritized", "price-capacity-optimized"];

/// Returns the launch template that `reference` identifies by id, by name or by both.
pub fn referenced_template<'a>(
    reference: &pb::LaunchTemplateSpecification,
    view: &'a State,
) -> Option<&'a LaunchTemplate> {
    let (id, name) = (reference.launch_template_id(), reference.launch_template_name());
    let found =
        if id.is_empty() { view.launch_templates().by_name(name) } else { view.launch_templates().by_id(id) };
    found.map(AsRef::as_ref).filter(|template: &&LaunchTemplate| name.is_empty() || template.name == name)
}

/// Replaces the group's launch template or mixed instances policy. Parts that a new policy omits are left unchanged.
pub(super) fn set_template(
    group: &mut Group,
    template: Option<&pb::LaunchTemplateSpecification>,
    policy: Option<&pb::MixedInstancesPolicy>,
    view: &State,
) -> Result<(), ApiError> {
    let mut spec = group.spec.to_owned_message();
    (spec.launch_template, spec.mixed_instances_policy) = match (template, policy) {
        (None, None) => return Ok(()),
        (Some(_), Some(_)) => {
            return Err(ApiError::invalid(
                "Specify either LaunchTemplate or MixedInstancesPolicy, not both.",
            ));
        }
        _ if group.generation > 0 && group.template.is_none() => {
            return Err(ApiError::invalid(format!(
                "AutoScalingGroup {} belongs to a managed instances capacity provider. Use UpdateCapacityProvider.",
                group.name
            )));
        }
        (Some(template), None) => (Some(resolve_reference(template, view)?), None),
        (None, Some(policy)) => (None, Some(merged(policy, spec.mixed_instances_policy.take(), view)?)),
    };
    spec.launch_configuration_name = None;
    let mixed = spec.mixed_instances_policy.as_ref().and_then(|policy| policy.launch_template.as_ref());
    let template = mixed.map_or(&spec.launch_template, |mixed| &mixed.launch_template_specification);
    group.template = template.as_ref().map(|template| TemplateRef {
        id: template.launch_template_id().to_owned(),
        version: template.version().to_owned(),
    });
    let overrides = mixed.into_iter().flat_map(|mixed| &mixed.overrides);
    group.instance_types = overrides.filter_map(|item| item.instance_type.clone()).collect();
    group.spec = Wire::new(spec);
    Ok(())
}

/// Replaces the group's launch template or mixed instances policy with a launch configuration.
pub(super) fn set_configuration(
    group: &mut Group,
    request: &pb::UpdateAutoScalingGroupRequest,
    view: &State,
) -> Result<(), ApiError> {
    let name = request.launch_configuration_name();
    if name.is_empty() {
        return Ok(());
    }
    if request.launch_template.is_some() || request.mixed_instances_policy.is_some() {
        return Err(ApiError::invalid(
            "Specify only one of LaunchConfigurationName, LaunchTemplate and MixedInstancesPolicy.",
        ));
    }
    set_template(group, Some(&configuration::reference(name, view)?), None, view)?;
    let launch_configuration_name = Some(name.to_owned());
    group.spec = Wire::new(pb::AutoScalingGroup {
        launch_configuration_name,
        launch_template: None,
        ..group.spec.to_owned_message()
    });
    Ok(())
}

/// Sets the group's zones from `AvailabilityZones` or from its subnets. Subnets created outside Berth have no known
/// zone.
pub(super) fn set_zones(
    group: &mut Group,
    request: &pb::UpdateAutoScalingGroupRequest,
    view: &State,
    drivers: &Drivers,
) -> Result<(), ApiError> {
    let subnets = request.vpc_zone_identifier().split(',').map(str::trim).filter(|id| !id.is_empty());
    let of_subnets: BTreeSet<String> = usage::zones(&Vec::from_iter(subnets), view)?.unwrap_or_default();
    let named: BTreeSet<String> = request.availability_zones.iter().cloned().collect();
    let all = Zones::new(view, drivers);
    let spelled = |zones: &BTreeSet<String>| BTreeSet::from_iter(zones.iter().map(|zone| all.name_of(zone)));
    if !named.is_empty() && !of_subnets.is_empty() && spelled(&named) != spelled(&of_subnets) {
        let message =
            "The availability zones of the specified subnets and the Auto Scaling group do not match.";
        return Err(ApiError::invalid(message));
    }
    if request.vpc_zone_identifier.is_some() || !named.is_empty() {
        let vpc_zone_identifier = request.vpc_zone_identifier.clone();
        group.spec = Wire::new(pb::AutoScalingGroup { vpc_zone_identifier, ..group.spec.to_owned_message() });
    }
    let zones = if named.is_empty() { of_subnets } else { named };
    if zones.len() > ZONES {
        return Err(ApiError::invalid(format!("A group can have at most {ZONES} availability zones.")));
    }
    zones.iter().try_for_each(|zone| check_zone(zone))?;
    if !zones.is_empty() {
        group.zones = zones.into_iter().collect();
    } else if group.zones.is_empty() {
        group.zones = zone::defaults(group, view, drivers);
    }
    Ok(())
}

/// Rejects a group if its driver offers none of its instance types in any of its zones.
pub(super) fn check_offered(
    group: &Group,
    resolved_template: &ResolvedTemplate<'_>,
    view: &State,
    drivers: &Drivers,
) -> Result<(), ApiError> {
    let zones = zone::machine_zones(group, view, drivers);
    let places = || resolved_template.offers.iter().map(|offer| &offer.shape.zones);
    if places().any(|offered| offered.is_empty() || offered.iter().any(|zone| zones.contains(zone))) {
        return Ok(());
    }
    let offered: BTreeSet<&str> = places().flatten().map(String::as_str).collect();
    Err(ApiError::invalid(format!(
        "The driver offers the group's instance types in {}, and not in {}.",
        Vec::from_iter(offered).join(", "),
        zones.join(", ")
    )))
}

fn check_zone(zone: &str) -> Result<(), ApiError> {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || "-_.@/: ".contains(char);
    if zone.is_empty() || zone.len() > ZONE_LENGTH || zone.trim() != zone || !zone.chars().all(is_allowed) {
        return Err(ApiError::invalid(format!("The availability zone '{zone:.128}' is not valid.")));
    }
    Ok(())
}

/// Resolves a launch template reference, and fills in the template's id, name and version.
fn resolve_reference(
    reference: &pb::LaunchTemplateSpecification,
    view: &State,
) -> Result<pb::LaunchTemplateSpecification, ApiError> {
    let (id, name) = (reference.launch_template_id(), reference.launch_template_name());
    if id.is_empty() && name.is_empty() {
        return Err(ApiError::invalid("Specify LaunchTemplateId or LaunchTemplateName."));
    }
    let Some(template) = referenced_template(reference, view) else {
        let named = [id, name].join(" ");
        return Err(ApiError::invalid(format!(
            "The specified launch template {} does not exist.",
            named.trim()
        )));
    };
    let version = if reference.version().is_empty() { DEFAULT } else { reference.version() };
    if template.version_number(version).is_none() {
        return Err(ApiError::invalid(format!(
            "Launch template {} has no version {version}. Use a version number, $Latest or $Default.",
            template.name
        )));
    }
    Ok(pb::LaunchTemplateSpecification {
        launch_template_id: Some(template.id.clone()),
        launch_template_name: Some(template.name.clone()),
        version: Some(version.to_owned()),
    })
}

fn merged(
    policy: &pb::MixedInstancesPolicy,
    current: Option<pb::MixedInstancesPolicy>,
    view: &State,
) -> Result<pb::MixedInstancesPolicy, ApiError> {
    let current = current.unwrap_or_default();
    let mut template = current.launch_template.unwrap_or_default();
    if let Some(given) = &policy.launch_template {
        if let Some(reference) = &given.launch_template_specification {
            template.launch_template_specification = Some(resolve_reference(reference, view)?);
        }
        check_overrides(&given.overrides)?;
        template.overrides.clone_from(&given.overrides);
    }
    required("LaunchTemplateSpecification", template.launch_template_specification.as_ref())?;
    let given = policy.instances_distribution.clone().unwrap_or_default();
    let distribution = distribution(given, current.instances_distribution.unwrap_or_default())?;
    Ok(pb::MixedInstancesPolicy {
        launch_template: Some(template),
        instances_distribution: Some(distribution),
    })
}

fn check_overrides(overrides: &[pb::LaunchTemplateOverrides]) -> Result<(), ApiError> {
    if overrides.len() > MAX_OVERRIDES {
        return Err(ApiError::invalid(format!(
            "A mixed instances policy can have at most {MAX_OVERRIDES} overrides."
        )));
    }
    if overrides.iter().any(|item| item.instance_requirements.is_some()) {
        return overrides.iter().try_for_each(check_requirements);
    }
    let mut seen = BTreeSet::new();
    for item in overrides {
        let kind = required("The InstanceType of an override", item.instance_type.as_deref())?;
        if !seen.insert(kind) {
            return Err(ApiError::invalid(format!(
                "The overrides have the instance type {kind} more than once."
            )));
        }
        if item
            .weighted_capacity
            .as_ref()
            .is_some_and(|weight| !weight.is_empty() && !matches!(weight.parse::<u16>(), Ok(1..=999)))
        {
            return Err(ApiError::invalid("A WeightedCapacity must be from 1 to 999."));
        }
    }
    Ok(())
}

/// Source: EC2 Auto Scaling API, `LaunchTemplateOverrides` and `InstanceRequirements`.
fn check_requirements(item: &pb::LaunchTemplateOverrides) -> Result<(), ApiError> {
    let Some(wanted) = item.instance_requirements.as_ref().filter(|_| item.instance_type.is_none()) else {
        return Err(ApiError::invalid("The overrides cannot mix InstanceType and InstanceRequirements."));
    };
    required("VCpuCount", wanted.vcpu_count)?;
    required("MemoryMiB", wanted.memory_mib).map(drop)
}

/// Validates an `InstancesDistribution` and fills in AWS's defaults. The distribution has no effect in Berth, but
/// Terraform reads it back.
fn distribution(
    given: pb::InstancesDistribution,
    current: pb::InstancesDistribution,
) -> Result<pb::InstancesDistribution, ApiError> {
    let on_demand = given.on_demand_allocation_strategy.or(current.on_demand_allocation_strategy);
    let on_demand = on_demand.unwrap_or_else(|| ON_DEMAND_STRATEGIES[0].to_owned());
    one_of("OnDemandAllocationStrategy", &on_demand, &ON_DEMAND_STRATEGIES)?;
    let spot = given.spot_allocation_strategy.or(current.spot_allocation_strategy);
    let spot = spot.unwrap_or_else(|| SPOT_STRATEGIES[0].to_owned());
    one_of("SpotAllocationStrategy", &spot, &SPOT_STRATEGIES)?;
    let base = given.on_demand_base_capacity.or(current.on_demand_base_capacity).unwrap_or(0);
    number("OnDemandBaseCapacity", base, 0..=GROUP_SIZE)?;
    let percent = given.on_demand_percentage_above_base_capacity;
    let percent = percent.or(current.on_demand_percentage_above_base_capacity).unwrap_or(100);
    number("OnDemandPercentageAboveBaseCapacity", percent, 0..=100)?;
    let pools = given.spot_instance_pools.or(current.spot_instance_pools).unwrap_or(2);
    number("SpotInstancePools", pools, 0..=20)?;
    Ok(pb::InstancesDistribution {
        on_demand_allocation_strategy: Some(on_demand),
        on_demand_base_capacity: Some(base),
        on_demand_percentage_above_base_capacity: Some(percent),
        spot_instance_pools: (spot == SPOT_STRATEGIES[0]).then_some(pools),
        spot_allocation_strategy: Some(spot),
        spot_max_price: given.spot_max_price.or(current.spot_max_price).filter(|price| !price.is_empty()),
    })
}
