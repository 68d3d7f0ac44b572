//! Renders the instance types and images that the machine drivers offer as EC2 messages.

use std::collections::BTreeSet;

use berth_proto::ec2::v1 as pb;
use berth_state::autoscaling::view::launch::shape_of;
use berth_state::state::State;
use berth_types::autoscaling::Drivers;
use berth_types::core::error::{ApiError, Ec2Error, Exception};
use berth_types::ec2::{image, instance_type};

use super::select::{Filterable, Selection, select, text_of};

const ROOT_DEVICE: &str = "/dev/xvda";

/// Lists the machine types that the drivers offer, and the EC2 instance types that they map to those. Any other EC2
/// instance type can be requested by name, and is reported with its nominal size.
pub(super) fn instance_types(
    request: &pb::DescribeInstanceTypesRequest,
    drivers: &Drivers,
) -> Result<pb::DescribeInstanceTypesResponse, ApiError> {
    let shapes = drivers.values().flat_map(|driver| &driver.shapes).map(|shape| &shape.name);
    let mapped = drivers.values().flat_map(|driver| driver.instance_types.keys());
    let filtered = request.filters.iter().filter(|filter| filter.name() == "instance-type");
    let named = request.instance_types.iter().chain(filtered.flat_map(|filter| &filter.values));
    let names: BTreeSet<&String> = shapes.chain(mapped).chain(named).collect();
    let requested = Selection {
        ids: &request.instance_types,
        filters: &request.filters,
        max_results: request.max_results,
        next_token: request.next_token.as_deref(),
    };
    let all = names.into_iter().filter_map(|name| self::instance_type(name, drivers)).collect();
    let (instance_types, next_token) = select(all, &requested)?;
    Ok(pb::DescribeInstanceTypesResponse { instance_types, next_token })
}

/// Lists the machine drivers' images, which the account owns, and the placeholders for AWS's ECS-optimised images.
pub(super) fn images(
    request: &pb::DescribeImagesRequest,
    view: &State,
    drivers: &Drivers,
) -> Result<pb::DescribeImagesResponse, ApiError> {
    let account = view.scope().account.as_str();
    let own = drivers.values().flat_map(|driver| {
        let architecture = driver.shapes.first().map_or("x86_64", |shape| &shape.architecture);
        driver.images.iter().map(move |name| pb::Image {
            description: Some(format!("Image {name} of the machine driver {}", driver.name)),
            ..self::image(image::id(&driver.name, name), name, account, architecture)
        })
    });
    let optimized = image::optimized().map(|one| pb::Image {
        description: Some("Stands for the default image of a group's machine driver".to_owned()),
        image_owner_alias: Some("amazon".to_owned()),
        public: Some(true),
        ..self::image(one.id(), one.name, one.owner(), one.architecture())
    });
    // Existing Terraform configurations refer to AWS's AMIs by id and look them up, so return a placeholder image for
    // each such id.
    let is_copied = |id: &&String| {
        image::is_id(id) && !image::is_driver_image(id) && image::optimized().all(|one| one.id() != **id)
    };
    let copied = request.image_ids.iter().filter(is_copied).map(|id| pb::Image {
        description: Some("Stands for the default image of a group's machine driver".to_owned()),
        ..self::image(id.clone(), id, account, "x86_64")
    });
    let requested = Selection {
        ids: &request.image_ids,
        filters: &request.filters,
        max_results: request.max_results,
        next_token: request.next_token.as_deref(),
    };
    let (mut images, next_token) = select(own.chain(optimized).chain(copied).collect(), &requested)?;
    let (owners, users) = (&request.owners, &request.executable_users);
    images.retain(|image| {
        let is_owner = |owner: &String| {
            let owner = if owner == "self" { account } else { owner };
            image.owner_id() == owner || image.image_owner_alias.as_deref() == Some(owner)
        };
        let may_launch =
            |user: &String| user == "self" || user == account || (user == "all" && image.public());
        (owners.is_empty() || owners.iter().any(is_owner))
            && (users.is_empty() || users.iter().any(may_launch))
    });
    Ok(pb::DescribeImagesResponse { images, next_token })
}

/// Describes an instance type. Every nested structure is filled in, because Terraform reads them without checking for
/// presence.
fn instance_type(name: &str, drivers: &Drivers) -> Option<pb::InstanceTypeInfo> {
    let mut by_default = Vec::from_iter(drivers.values());
    by_default.sort_by_key(|driver| !driver.is_default);
    let offered = by_default.into_iter().find_map(|driver| {
        let shape = shape_of(name, driver).ok()?;
        (shape.name == name || driver.instance_types.contains_key(name)).then_some(shape)
    });
    let (vcpus, memory_mib, gpus, architecture) = match offered {
        Some(shape) => (shape.cpu_units.div_ceil(1_024), shape.memory_mib, shape.gpus, &*shape.architecture),
        None => instance_type::size(name)
            .map(|size| (size.vcpus, size.memory_mib, size.gpus, size.architecture))?,
    };
    let gpu = pb::GpuDeviceInfo { count: i32::try_from(gpus).ok(), memory_info: Some(Default::default()) };
    Some(pb::InstanceTypeInfo {
        instance_type: Some(name.to_owned()),
        current_generation: Some(true),
        free_tier_eligible: Some(false),
        supported_usage_classes: vec!["on-demand".to_owned()],
        supported_root_device_types: vec!["ebs".to_owned()],
        supported_virtualization_types: vec!["hvm".to_owned()],
        bare_metal: Some(false),
        processor_info: Some(pb::ProcessorInfo { supported_architectures: vec![architecture.to_owned()] }),
        vcpu_info: Some(pb::VCpuInfo { default_vcpus: i32::try_from(vcpus).ok() }),
        memory_info: Some(pb::MemoryInfo { size_in_mib: Some(memory_mib.into()) }),
        instance_storage_supported: Some(false),
        ebs_info: Some(pb::EbsInfo { ebs_optimized_support: Some("unsupported".to_owned()) }),
        network_info: Some(pb::NetworkInfo { maximum_network_interfaces: Some(1) }),
        gpu_info: (gpus > 0).then(|| pb::GpuInfo { gpus: vec![gpu] }),
        placement_group_info: Some(pb::PlacementGroupInfo {
            supported_strategies: vec!["spread".to_owned()],
        }),
        burstable_performance_supported: Some(instance_type::is_burstable(name)),
    })
}

fn image(id: String, name: &str, owner: &str, architecture: &str) -> pb::Image {
    let text = |text: &str| Some(text.to_owned());
    let ebs = pb::LaunchTemplateEbsBlockDevice {
        delete_on_termination: Some(true),
        volume_size: Some(30),
        volume_type: text("gp3"),
        ..Default::default()
    };
    let root = pb::LaunchTemplateBlockDeviceMapping {
        device_name: text(ROOT_DEVICE),
        ebs: Some(ebs),
        ..Default::default()
    };
    pb::Image {
        image_id: Some(id),
        name: text(name),
        image_location: Some(format!("{owner}/{name}")),
        owner_id: text(owner),
        architecture: text(architecture),
        creation_date: text(image::CREATED),
        state: text("available"),
        public: Some(false),
        image_type: text("machine"),
        platform_details: text("Linux/UNIX"),
        root_device_name: text(ROOT_DEVICE),
        root_device_type: text("ebs"),
        block_device_mappings: vec![root],
        virtualization_type: text("hvm"),
        hypervisor: text("xen"),
        ena_support: Some(true),
        description: None,
        image_owner_alias: None,
    }
}

impl Filterable for pb::InstanceTypeInfo {
    const MISSING: (Exception, &'static str) =
        (Exception::Ec2(Ec2Error::InstanceTypeNotFound), "instance type");

    fn id(&self) -> &str {
        self.instance_type()
    }

    fn values(&self, filter: &str) -> Option<Vec<&str>> {
        let list = match filter {
            "instance-type" => return Some(vec![self.instance_type()]),
            "current-generation" => return Some(vec![text_of(self.current_generation())]),
            "bare-metal" => return Some(vec![text_of(self.bare_metal())]),
            "free-tier-eligible" => return Some(vec![text_of(self.free_tier_eligible())]),
            "burstable-performance-supported" => {
                return Some(vec![text_of(self.burstable_performance_supported())]);
            }
            "supported-usage-class" => Some(&self.supported_usage_classes),
            "supported-virtualization-type" => Some(&self.supported_virtualization_types),
            "processor-info.supported-architecture" => {
                self.processor_info.as_ref().map(|info| &info.supported_architectures)
            }
            _ => return None,
        };
        Some(list.into_iter().flatten().map(String::as_str).collect())
    }

    fn number(&self, filter: &str) -> Option<i64> {
        match filter {
            "vcpu-info.default-vcpus" => Some(self.vcpu_info.unwrap_or_default().default_vcpus().into()),
            "memory-info.size-in-mib" => Some(self.memory_info.unwrap_or_default().size_in_mib()),
            _ => None,
        }
    }
}

impl Filterable for pb::Image {
    const MISSING: (Exception, &'static str) = (Exception::Ec2(Ec2Error::ImageNotFound), "image id");

    fn id(&self) -> &str {
        self.image_id()
    }

    fn values(&self, filter: &str) -> Option<Vec<&str>> {
        let volume = self.block_device_mappings.first().and_then(|mapping| mapping.ebs.as_ref());
        Some(vec![match filter {
            "image-id" => self.image_id(),
            "name" => self.name(),
            "description" => self.description(),
            "owner-id" => self.owner_id(),
            "owner-alias" => self.image_owner_alias(),
            "architecture" => self.architecture(),
            "creation-date" => self.creation_date(),
            "state" => self.state(),
            "is-public" => text_of(self.public()),
            "image-type" => self.image_type(),
            "platform-details" => self.platform_details(),
            "root-device-name" | "block-device-mapping.device-name" => self.root_device_name(),
            "root-device-type" => self.root_device_type(),
            "block-device-mapping.volume-type" => volume.map_or("", |volume| volume.volume_type()),
            "virtualization-type" => self.virtualization_type(),
            "hypervisor" => self.hypervisor(),
            "ena-support" => text_of(self.ena_support()),
            _ => return None,
        }])
    }
}
