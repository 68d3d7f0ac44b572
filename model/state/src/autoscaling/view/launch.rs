//! Resolves a group's launch template to its driver's machine types and images, for launching new machines.

use std::collections::BTreeMap;

use berth_proto::asg::v1 as asg;
use berth_proto::ec2::v1 as pb;
use berth_types::autoscaling::driver::select;
use berth_types::autoscaling::{Driver, Drivers, Group, Shape};
use berth_types::core::id::ClusterName;
use berth_types::ec2::launch_template::Version;
use berth_types::ec2::{image, instance_type};
use berth_types::ecs::attribute::Attributes;

use crate::state::State;

pub use berth_types::ec2::image::id as image_id;

/// A group's launch template, resolved to the machine types and image of its driver.
#[derive(Clone, Debug, PartialEq)]
pub struct ResolvedTemplate<'a> {
    /// The launch template's id and version number.
    pub template: Option<(String, u32)>,
    /// The cluster named by `ECS_CLUSTER` in the user data.
    pub cluster: Option<ClusterName>,
    /// The machine types that the group may launch. Never empty, and no type occurs twice.
    pub offers: Vec<Offer<'a>>,
    /// The AMI id.
    pub image_id: String,
    /// The name of the driver's image for `image_id`. Empty if the driver has no images.
    pub image: String,
    /// The attributes from `ECS_INSTANCE_ATTRIBUTES` in the user data.
    pub attributes: Attributes,
    /// The template's instance tags.
    pub tags: BTreeMap<String, String>,
}

/// A machine type that a group may launch.
#[derive(Clone, Debug, PartialEq)]
pub struct Offer<'a> {
    /// The instance type, as named in the launch template or the group.
    pub instance_type: String,
    /// The driver's machine type for `instance_type`.
    pub shape: &'a Shape,
}

/// Resolves a group's current launch settings against its driver. The error is a user-facing message.
///
/// A driver may stop offering a machine type. So an instance type without a matching machine type is skipped, as long
/// as another instance type has a match.
pub fn resolve<'a>(
    group: &Group,
    view: &State,
    drivers: &'a Drivers,
) -> Result<ResolvedTemplate<'a>, String> {
    let driver = select(drivers, Some(&group.driver))?;
    if driver.shapes.is_empty() {
        let problem = driver.problem.as_ref().map(|problem| format!(": {}", problem.trim_end_matches('.')));
        let problem = problem.unwrap_or_default();
        return Err(format!("The machine driver {} has not reported any shapes{problem}.", driver.name));
    }
    let version = version(group, view)?;
    let (image_id, image) = image(version.and_then(|version| version.image_id.as_deref()), driver)?;
    let settings = version.map(|version| &version.settings);
    let attributes = settings.into_iter().flat_map(|settings| &settings.attributes);
    Ok(ResolvedTemplate {
        template: group
            .template
            .as_ref()
            .zip(version)
            .map(|(used, version)| (used.id.clone(), version.number)),
        cluster: settings.and_then(|settings| settings.cluster.as_deref()).map(ClusterName::new),
        offers: offers(group, version.map(|version| &*version.data), driver)?,
        image_id,
        image,
        attributes: attributes.map(|(name, value)| (name.as_str(), Some(value.as_str()))).collect(),
        tags: version.map(Version::instance_tags).unwrap_or_default(),
    })
}

/// Rejects a newly added instance type that is unknown to both EC2 and the driver. Such a type is probably misspelled,
/// and [`resolve`] would silently skip it.
pub fn check_new_types(group: &Group, view: &State, drivers: &Drivers) -> Result<(), String> {
    let driver = select(drivers, Some(&group.driver))?;
    let stored = view.asg().group(&group.name).map(|stored| &*stored.instance_types).unwrap_or_default();
    let added = group.instance_types.iter().filter(|name| !stored.contains(name));
    added
        .filter(|name| instance_type::size(name).is_none())
        .try_for_each(|name| shape_of(name, driver).map(drop))
}

/// Returns the decoded user data of a launch template version: `None` if the version was deleted, and empty if it has
/// no user data.
pub fn user_data(view: &State, (id, number): &(String, u32)) -> Option<Vec<u8>> {
    let version = view.launch_templates().by_id(id)?.versions.get(number)?;
    berth_types::ec2::user_data::decode(version.data.user_data())
}

/// Returns the driver's machine type for an EC2 instance type. Tries the driver's explicit mapping first, then a
/// machine type of the same name, then the smallest machine type that is at least as large as the EC2 type. The error
/// is a user-facing message.
pub fn shape_of<'a>(name: &str, driver: &'a Driver) -> Result<&'a Shape, String> {
    let mapped = driver.instance_types.get(name).map(String::as_str);
    let named = driver.shapes.iter().find(|shape| shape.name == mapped.unwrap_or(name));
    let size = instance_type::size(name).filter(|_| mapped.is_none());
    let smallest = || {
        let size = size?;
        let fitting = driver.shapes.iter().filter(|shape| {
            shape.cpu_units >= size.vcpus * 1_024
                && shape.memory_mib >= size.memory_mib
                && shape.gpus >= size.gpus
        });
        fitting.min_by_key(|shape| {
            (shape.architecture != size.architecture, shape.gpus, shape.cpu_units, shape.memory_mib)
        })
    };
    named.or_else(smallest).ok_or_else(|| {
        let needs = size.map(|size| format!(" ({})", describe(size.vcpus * 1_024, size.memory_mib, size.gpus)));
        format!(
            "The machine driver {} has no shape for the instance type {name:.128}{}. Use one of its shapes, or map the \
             type in its instance_types. Its shapes are: {}.",
            driver.name,
            needs.unwrap_or_default(),
            list(driver)
        )
    })
}

/// Returns the requirements in a group's overrides, which replace the launch template's choice of instance types.
pub fn override_requirements(group: &Group) -> Vec<pb::InstanceRequirements> {
    let mixed = group.spec.mixed_instances_policy.as_ref().and_then(|policy| policy.launch_template.as_ref());
    let overrides = mixed.into_iter().flat_map(|mixed| &mixed.overrides);
    let range = |given: asg::IntegerRange| pb::IntegerRange { min: given.min, max: given.max };
    let convert = |given: &asg::InstanceRequirements| pb::InstanceRequirements {
        vcpu_count: given.vcpu_count.map(range),
        memory_mib: given.memory_mib.map(range),
        accelerator_count: given.accelerator_count.map(range),
        ..Default::default()
    };
    overrides.filter_map(|item| item.instance_requirements.as_ref()).map(convert).collect()
}

fn version<'a>(group: &Group, view: &'a State) -> Result<Option<&'a Version>, String> {
    let Some(used) = &group.template else { return Ok(None) };
    let template = view.launch_templates().by_id(&used.id);
    let template = template.ok_or_else(|| format!("The launch template {} does not exist.", used.id))?;
    let missing = || format!("The launch template {} has no version {:.128}.", template.name, used.version);
    Ok(Some(template.version(&used.version).ok_or_else(missing)?))
}

fn offers<'a>(
    group: &Group,
    data: Option<&pb::LaunchTemplateData>,
    driver: &'a Driver,
) -> Result<Vec<Offer<'a>>, String> {
    let mut names: Vec<&str> = group.instance_types.iter().map(String::as_str).collect();
    let mut requirements = override_requirements(group);
    if names.is_empty() && requirements.is_empty() {
        requirements.extend(data.and_then(|data| data.instance_requirements.clone()));
        names.extend(data.map(pb::LaunchTemplateData::instance_type).filter(|name| !name.is_empty()));
    }
    let (mut offers, mut problem) = (Vec::<Offer<'a>>::new(), None);
    for name in &names {
        match shape_of(name, driver) {
            Ok(shape) if offers.iter().any(|offer| offer.shape.name == shape.name) => {}
            Ok(shape) => offers.push(Offer { instance_type: (*name).to_owned(), shape }),
            Err(reason) => problem = problem.or(Some(reason)),
        }
    }
    if names.is_empty() {
        let shapes = driver.shapes.iter().filter(|shape| {
            requirements.is_empty() || requirements.iter().any(|wanted| meets(shape, wanted))
        });
        offers.extend(shapes.map(|shape| Offer { instance_type: shape.name.clone(), shape }));
    }
    if offers.is_empty() {
        let (name, shapes) = (&driver.name, list(driver));
        return Err(problem.unwrap_or_else(|| {
            format!("No shape of the machine driver {name} meets the InstanceRequirements. Its shapes are: {shapes}.")
        }));
    }
    Ok(offers)
}

fn meets(shape: &Shape, requirements: &pb::InstanceRequirements) -> bool {
    let is_within = |range: &Option<pb::IntegerRange>, value: u32, unit: i64| {
        let (value, range) = (i64::from(value), range.unwrap_or_default());
        value >= i64::from(range.min()) * unit && range.max.is_none_or(|max| value <= i64::from(max) * unit)
    };
    is_within(&requirements.vcpu_count, shape.cpu_units, 1_024)
        && is_within(&requirements.memory_mib, shape.memory_mib, 1)
        && is_within(&requirements.accelerator_count, shape.gpus, 1)
}

/// Resolves an `ImageId`, which may also be an image name, to an AMI id and the name of the driver's image.
fn image(given: Option<&str>, driver: &Driver) -> Result<(String, String), String> {
    let default = driver.images.first().cloned().unwrap_or_default();
    let Some(given) = given else { return Ok((image_id(&driver.name, &default), default)) };
    match driver.images.iter().find(|name| *name == given || image_id(&driver.name, name) == given) {
        Some(name) => Ok((image_id(&driver.name, name), name.clone())),
        None if given == image_id(&driver.name, "")
            || (image::is_id(given) && !image::is_driver_image(given)) =>
        {
            Ok((given.to_owned(), default))
        }
        None => Err(format!(
            "The machine driver {} has no image {given:.128}. Its images are: {}.",
            driver.name,
            if default.is_empty() { "none".to_owned() } else { driver.images.join(", ") }
        )),
    }
}

fn list(driver: &Driver) -> String {
    let one = |shape: &Shape| {
        format!("{} ({})", shape.name, describe(shape.cpu_units, shape.memory_mib, shape.gpus))
    };
    driver.shapes.iter().map(one).collect::<Vec<_>>().join(", ")
}

fn describe(cpu_units: u32, memory_mib: u32, gpus: u32) -> String {
    let gpus = if gpus == 0 { String::new() } else { format!(", {gpus} GPU") };
    format!("{} vCPU, {memory_mib} MiB{gpus}", f64::from(cpu_units) / 1_024.0)
}
