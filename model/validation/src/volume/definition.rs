//! The labels by which a task definition makes its volumes persistent.

use berth_proto::ecs::v1 as pb;
use berth_types::core::error::ApiError;
use berth_types::volume::{Claim, Source, label};

/// The `dockerVolumeConfiguration` label that makes a volume persistent. Its value is the name of the persistent
/// volume.
pub(crate) const VOLUME_LABEL: &str = "berth.volume";
/// The prefix of a container label that makes a volume persistent. The prefix is followed by the volume's name in the
/// task definition. A container label is needed because host path volumes cannot have labels.
const CONTAINER_LABEL: &str = "berth.volume.";
const NAME_LENGTH: usize = 255;

/// Returns whether a label key is about persistent volumes or their backups. All other keys that begin with `berth.` are
/// reserved for agents.
pub(crate) fn is_label(key: &str) -> bool {
    [VOLUME_LABEL, super::replacement::LABEL, berth_state::volume::view::writers::LABEL].contains(&key)
        || key.starts_with(CONTAINER_LABEL)
        || key.starts_with(label::PREFIX)
}

pub(crate) fn is_volume_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    (1..=NAME_LENGTH).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Returns the persistent volumes that a task definition mounts.
pub(crate) fn claims(definition: &pb::TaskDefinition) -> Result<Vec<Claim>, ApiError> {
    let of_volumes = definition.volumes.iter().filter_map(|volume| {
        Some((volume.name(), volume.docker_volume_configuration.as_ref()?.labels.get(VOLUME_LABEL)?))
    });
    let labels = definition.container_definitions.iter().flat_map(|container| &container.docker_labels);
    let of_containers = labels.filter_map(|(key, name)| Some((key.strip_prefix(CONTAINER_LABEL)?, name)));
    let mut claims: Vec<Claim> = Vec::new();
    for (volume, name) in of_volumes.chain(of_containers) {
        let invalid =
            |why: &str| ApiError::client(format!("The volume '{volume}' cannot be persistent: {why}."));
        if !is_volume_name(name) {
            return Err(invalid(
                "the label's value must have 1 to 255 letters, numbers, hyphens, underscores and periods",
            ));
        }
        let found = definition.volumes.iter().find(|one| one.name() == volume);
        let source = Source::of(found.ok_or_else(|| invalid("the task definition has no such volume"))?);
        let source = source.ok_or_else(|| invalid("it needs the scope shared or a host sourcePath"))?;
        let Some(claim) = Claim::of(definition, name, &source) else { continue };
        match claims.iter().find(|other| other.name == claim.name || other.source == claim.source) {
            None => claims.push(claim),
            Some(other) if *other == claim => {}
            Some(_) => return Err(invalid("each persistent volume needs exactly one name and one source")),
        }
    }
    Ok(claims)
}
