//! Validates the volume settings that a service or a task is launched with.
//!
//! A `configuredAtLaunch` volume is a local Docker volume. EBS's performance settings have no effect on it.

use berth_proto::ecs::v1 as pb;
use berth_types::core::error::ApiError;
use berth_types::ecs::service::settings::DeploymentSettings;
use berth_types::ecs::task_definition::TaskDefinition;

use crate::{Admission, unsupported};

/// Checks the `volumeConfigurations` of a request for a service.
pub(crate) fn check_configurations(
    volumes: &[pb::ServiceVolumeConfiguration],
    admission: &Admission,
) -> Result<(), ApiError> {
    let mut all = volumes.iter().filter_map(|volume| volume.managed_ebs_volume.as_ref());
    all.try_for_each(|ebs| {
        check_ebs(ebs.encrypted() || !ebs.kms_key_id().is_empty(), ebs.snapshot_id(), admission)
    })
}

/// Checks the volumes and the `atMostOne` option of a service.
pub(crate) fn check_service(
    spec: &pb::Service,
    settings: &DeploymentSettings,
    desired_count: u32,
    definition: Option<&TaskDefinition>,
) -> Result<(), ApiError> {
    check_names(spec.volume_configurations.iter().map(|volume| volume.name()).collect(), definition)?;
    let claims = definition.map_or(&[][..], |definition| &definition.facts.volumes);
    if spec.scheduling_strategy() == pb::SchedulingStrategy::Daemon
        && (settings.at_most_one || !claims.is_empty())
    {
        return Err(ApiError::invalid("A DAEMON service cannot use persistent volumes or atMostOne."));
    }
    if settings.at_most_one && desired_count > 1 {
        return Err(ApiError::invalid("desiredCount must be 0 or 1 for a service with atMostOne."));
    }
    if settings.at_most_one && settings.shares_volumes {
        return Err(ApiError::invalid(
            "A service with atMostOne cannot set sharesVolumes: it never runs two tasks.",
        ));
    }
    if settings.shifting.is_some() && (settings.at_most_one || claims.iter().any(|claim| claim.is_writable)) {
        return Err(ApiError::invalid(
            "A service that writes to a persistent volume or sets atMostOne supports only the ROLLING strategy: the other \
             strategies run two revisions at once.",
        ));
    }
    Ok(())
}

/// Checks the `volumeConfigurations` of a task. Returns the volume that outlives the task, if there is one.
pub(crate) fn check_task(
    volumes: &[pb::TaskVolumeConfiguration],
    definition: &TaskDefinition,
    admission: &Admission,
) -> Result<Option<String>, ApiError> {
    let mut retained = None;
    for volume in volumes {
        let Some(ebs) = &volume.managed_ebs_volume else { continue };
        check_ebs(ebs.encrypted() || !ebs.kms_key_id().is_empty(), ebs.snapshot_id(), admission)?;
        if ebs.termination_policy.is_some_and(|policy| policy.delete_on_termination == Some(false)) {
            retained = Some(volume.name().to_owned());
        }
    }
    check_names(volumes.iter().map(|volume| volume.name()).collect(), Some(definition))?;
    Ok(retained)
}

fn check_ebs(is_encrypted: bool, snapshot_id: &str, admission: &Admission) -> Result<(), ApiError> {
    if is_encrypted {
        admission
            .installation
            .allow_hardening(unsupported("A managedEBSVolume with encrypted or kmsKeyId"))?;
    }
    if !snapshot_id.is_empty() {
        return Err(unsupported("A managedEBSVolume with a snapshotId"));
    }
    Ok(())
}

fn check_names(given: Vec<&str>, definition: Option<&TaskDefinition>) -> Result<(), ApiError> {
    let volumes = definition.into_iter().flat_map(|definition| &definition.definition.volumes);
    let needed: Vec<&str> =
        volumes.filter(|volume| volume.configured_at_launch()).map(pb::Volume::name).collect();
    if given == needed {
        return Ok(());
    }
    Err(ApiError::invalid(format!(
        "volumeConfigurations names [{}], but the volumes with configuredAtLaunch in the task definition are [{}].",
        given.join(", "),
        needed.join(", ")
    )))
}
