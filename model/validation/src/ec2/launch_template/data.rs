//! Checks `LaunchTemplateData`. Errors never quote user data.

use std::collections::BTreeMap;

use berth_proto::ec2::v1 as pb;
use berth_proto::rpc::Portable as _;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Ec2Error, Exception};
use berth_types::core::tag::TAGS_PER_RESOURCE;
use berth_types::ec2::limits::{TEMPLATE_DATA_BYTES, USER_DATA_BYTES};
use berth_types::ec2::user_data::{self, Settings};
use berth_types::ecs::attribute;
use berth_types::ecs::limits::ATTRIBUTES_PER_INSTANCE;

/// The maximum lengths of a tag's key and value. Source: EC2 user guide, "Tag restrictions".
const KEY_LENGTH: usize = 128;
const VALUE_LENGTH: usize = 256;
/// The length limit for container instance attributes. Source: ECS API, `Attribute`.
const ATTRIBUTE_LENGTH: usize = 128;
/// Prefixes of the attributes that only the agent and the machine's Auto Scaling group may set.
const RESERVED: [&str; 4] = ["ecs.", "com.amazonaws.", "berth.isolation.", "berth.capacity-provider"];

/// Checks the contents of a launch template version, and returns the ECS settings in its user data.
pub(super) fn check(data: &pb::LaunchTemplateData, view: &State) -> Result<Settings, ApiError> {
    let malformed = |text: String| ApiError::new(Ec2Error::UserDataMalformed.into(), text);
    let bytes = user_data::decode(data.user_data());
    let bytes = bytes.ok_or_else(|| malformed("Invalid BASE64 encoding of user data.".to_owned()))?;
    if bytes.len() > USER_DATA_BYTES {
        return Err(malformed(format!("User data is limited to {USER_DATA_BYTES} bytes.")));
    }
    if size(data) > TEMPLATE_DATA_BYTES {
        return Err(ApiError::invalid(format!(
            "LaunchTemplateData is limited to {TEMPLATE_DATA_BYTES} bytes."
        )));
    }
    if !data.instance_type().is_empty() && data.instance_requirements.is_some() {
        let text = "InstanceType and InstanceRequirements cannot be specified together.";
        return Err(ApiError::new(Exception::InvalidParameterCombination, text));
    }
    let of_instances = data.tag_specifications.iter().filter(|one| one.resource_type() == "instance");
    let of_instances = tags(of_instances.flat_map(|one| &one.tags).map(|tag| (tag.key(), tag.value())))?;
    if let Some(key) = of_instances.keys().find(|key| key.starts_with("berth:")) {
        return Err(ApiError::invalid(format!("Instance tags that begin with berth: are reserved: {key}.")));
    }
    let mut settings = user_data::settings(&bytes).map_err(|error| malformed(error.to_string()))?;
    if let Some(cluster) = &mut settings.cluster {
        let text = "ECS_CLUSTER in the user data must be a cluster's name, or its ARN in this region.";
        *cluster = name::cluster(Some(cluster), view).map_err(|_| malformed(text.to_owned()))?.to_string();
    }
    check_attributes(&settings.attributes).map_err(malformed)?;
    Ok(settings)
}

/// Returns the size in bytes of the launch template data, as encoded in the replicated state.
pub(super) fn size(data: &pb::LaunchTemplateData) -> usize {
    data.written().len()
}

/// Fills each top-level field that the request omits with the value from the source version.
pub(super) fn inherit(
    given: pb::LaunchTemplateData,
    mut source: pb::LaunchTemplateData,
) -> pb::LaunchTemplateData {
    // `InstanceType` and `InstanceRequirements` are alternatives, so giving one drops both from the source version.
    if given.instance_type.is_some() || given.instance_requirements.is_some() {
        (source.instance_type, source.instance_requirements) = (None, None);
    }
    macro_rules! merged {
        ($($one:ident)*; $($list:ident)*) => {
            pb::LaunchTemplateData {
                $($one: given.$one.or(source.$one),)*
                $($list: if given.$list.is_empty() { source.$list } else { given.$list },)*
            }
        };
    }
    merged!(
        kernel_id ebs_optimized iam_instance_profile image_id instance_type key_name monitoring placement ram_disk_id
        disable_api_termination instance_initiated_shutdown_behavior user_data instance_market_options
        credit_specification cpu_options capacity_reservation_specification hibernation_options metadata_options
        enclave_options instance_requirements private_dns_name_options maintenance_options disable_api_stop
        network_performance_options;
        block_device_mappings network_interfaces tag_specifications security_group_ids security_groups
        license_specifications
    )
}

/// Validates and collects tags. Unlike ECS, EC2 allows any printable character in them.
pub(super) fn tags<'a>(
    pairs: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<BTreeMap<String, String>, ApiError> {
    let mut tags = BTreeMap::new();
    for (key, value) in pairs {
        if key.is_empty() || !is_text(key, KEY_LENGTH) || !is_text(value, VALUE_LENGTH) {
            return Err(ApiError::invalid(format!(
                "A tag's key must have 1 to {KEY_LENGTH} printable characters, and its value at most {VALUE_LENGTH}."
            )));
        }
        if key.to_ascii_lowercase().starts_with("aws:") {
            return Err(ApiError::invalid(format!("Tag keys that begin with aws: are reserved: {key}.")));
        }
        if tags.insert(key.to_owned(), value.to_owned()).is_some() {
            return Err(ApiError::invalid(format!("The tag {key} is specified more than once.")));
        }
    }
    if tags.len() > TAGS_PER_RESOURCE { Err(too_many_tags()) } else { Ok(tags) }
}

pub(super) fn too_many_tags() -> ApiError {
    ApiError::new(Exception::LimitExceeded, format!("A resource can have at most {TAGS_PER_RESOURCE} tags."))
}

pub(super) fn is_text(text: &str, length: usize) -> bool {
    text.chars().count() <= length && !text.chars().any(char::is_control)
}

fn check_attributes(attributes: &BTreeMap<String, String>) -> Result<(), String> {
    let wrong = |problem: String| Err(format!("ECS_INSTANCE_ATTRIBUTES in the user data {problem}."));
    if attributes.len() > ATTRIBUTES_PER_INSTANCE {
        return wrong(format!("can have at most {ATTRIBUTES_PER_INSTANCE} attributes"));
    }
    for (name, value) in attributes {
        if !attribute::is_name(name) || !is_text(value, ATTRIBUTE_LENGTH) {
            return wrong(format!(
                "must have names of letters, numbers and - _ / . and printable values, each of at most \
                 {ATTRIBUTE_LENGTH} characters"
            ));
        }
        if let Some(prefix) = RESERVED.iter().find(|prefix| name.starts_with(**prefix)) {
            return wrong(format!("cannot have a name that begins with {prefix}"));
        }
    }
    Ok(())
}
