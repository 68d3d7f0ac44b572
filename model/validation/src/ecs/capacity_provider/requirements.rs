//! Selects the machine types (instance types) of a machine driver that meet the `instanceRequirements` of managed
//! instances.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as pb;
use berth_state::autoscaling::view;
use berth_state::state::State;
use berth_types::autoscaling::{Driver, Drivers, Group, Shape, driver};
use berth_types::core::error::ApiError;
use berth_types::core::pattern::matches_wildcard;

/// The maximum length of a list of instance types. Source: ECS API, `InstanceRequirementsRequest.allowedInstanceTypes`.
const TYPES: usize = 400;

/// Returns the instance types for the Auto Scaling group. Without requirements the list is empty, which allows every
/// machine type, including types added later.
pub(super) fn shapes(
    requirements: Option<&pb::InstanceRequirementsRequest>,
    group: &Group,
    view: &State,
    drivers: &Drivers,
) -> Result<Vec<String>, ApiError> {
    let driver = driver::select(drivers, Some(&group.driver)).map_err(ApiError::client)?;
    let zones = view::zone::machine_zones(group, view, drivers);
    let is_offered =
        |shape: &&Shape| shape.zones.is_empty() || shape.zones.iter().any(|it| zones.contains(it));
    let mut shapes: Vec<&Shape> = driver.shapes.iter().filter(is_offered).collect();
    if let Some(wanted) = requirements {
        let (allowed, excluded) = (&wanted.allowed_instance_types, &wanted.excluded_instance_types);
        if allowed.len().max(excluded.len()) > TYPES {
            return Err(ApiError::invalid(format!(
                "A list of instance types can have at most {TYPES} entries."
            )));
        }
        // Resolve each allowed EC2 instance type to the driver's machine type, in the same way as for a launch
        // template.
        let resolve = |name: &String| {
            let group = Group { instance_types: vec![name.clone()], ..group.clone() };
            let resolved = view::launch::resolve(&group, view, drivers).ok()?;
            resolved.offers.first().map(|offer| offer.shape.name.clone())
        };
        let resolved: BTreeSet<String> = allowed.iter().filter_map(resolve).collect();
        shapes.retain(|shape| {
            (allowed.is_empty() || resolved.contains(&shape.name) || is_named(shape, allowed, driver))
                && !is_named(shape, excluded, driver)
                && meets(shape, wanted)
        });
    }
    if shapes.is_empty() {
        let describe = |shape: &Shape| {
            format!(
                "{} ({} vCPU, {} MiB, {})",
                shape.name,
                vcpus(shape),
                shape.memory_mib,
                shape.architecture
            )
        };
        return Err(ApiError::invalid(format!(
            "No shape of the driver {} meets the instance requirements in the zones {}. Its shapes are: {}.",
            driver.name,
            group.zones.join(", "),
            driver.shapes.iter().map(describe).collect::<Vec<_>>().join(", ")
        )));
    }
    Ok(shapes.into_iter().filter(|_| requirements.is_some()).map(|shape| shape.name.clone()).collect())
}

/// Returns whether a pattern matches the machine type's name, or an EC2 instance type that the operator has mapped to
/// that machine type.
fn is_named(shape: &Shape, patterns: &[String], driver: &Driver) -> bool {
    let mapped = driver.instance_types.iter().filter(|(_, to)| **to == shape.name).map(|(name, _)| name);
    let mut names = mapped.chain([&shape.name]);
    names.any(|name| patterns.iter().any(|pattern| matches_wildcard(name, pattern)))
}

fn meets(shape: &Shape, wanted: &pb::InstanceRequirementsRequest) -> bool {
    let within = |value: f64, (min, max): (Option<f64>, Option<f64>)| {
        min.is_none_or(|min| value >= min) && max.is_none_or(|max| value <= max)
    };
    let whole = |min: Option<i32>, max: Option<i32>| (min.map(f64::from), max.map(f64::from));
    let (cpu, memory) = (wanted.vcpu_count.unwrap_or_default(), wanted.memory_mib.unwrap_or_default());
    let (ratio, gpus) =
        (wanted.memory_gib_per_vcpu.unwrap_or_default(), wanted.accelerator_count.unwrap_or_default());
    let is_arm = shape.architecture == "arm64";
    let makes_it = |maker| (maker == pb::CpuManufacturer::AmazonWebServices) == is_arm;
    let has_gpu = |kind| kind == pb::AcceleratorType::Gpu && shape.gpus > 0;
    let names_accelerator =
        !(wanted.accelerator_names.is_empty() && wanted.accelerator_manufacturers.is_empty());
    within(vcpus(shape), whole(cpu.min, cpu.max))
        && within(f64::from(shape.memory_mib), whole(memory.min, memory.max))
        && within(f64::from(shape.memory_mib) / 1024.0 / vcpus(shape), (ratio.min, ratio.max))
        && within(f64::from(shape.gpus), whole(gpus.min, gpus.max))
        && (wanted.cpu_manufacturers.is_empty() || wanted.cpu_manufacturers().any(makes_it))
        && (wanted.accelerator_types.is_empty() || wanted.accelerator_types().any(has_gpu))
        && (!names_accelerator || shape.gpus > 0)
}

fn vcpus(shape: &Shape) -> f64 {
    f64::from(shape.cpu_units) / 1024.0
}
