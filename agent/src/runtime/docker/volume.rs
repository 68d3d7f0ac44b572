//! Creates, lists and removes Docker volumes.

use std::collections::{BTreeMap, HashMap};

use bollard::Docker as Client;
use bollard::models::{ContainerSummary, ContainerSummaryStateEnum, VolumeCreateRequest};
use bollard::query_parameters::{ListContainersOptions, ListVolumesOptions, RemoveVolumeOptions};

use super::error::{is_status, to_runtime_error};
use crate::runtime::{Error, Volume, Writer, label};

/// Docker's default volume driver.
const DRIVER: &str = "local";

/// Creates a volume, which is idempotent in Docker. With `must_exist`, only checks that the volume exists and has the
/// right driver.
pub(super) async fn create(client: &Client, volume: &Volume) -> Result<(), Error> {
    let driver = if volume.driver.is_empty() { DRIVER } else { &volume.driver };
    if volume.must_exist {
        let found = client.inspect_volume(&volume.name).await.map_err(to_runtime_error);
        return match found {
            Ok(found) if found.driver == driver => Ok(()),
            Ok(found) => {
                let (name, theirs) = (&volume.name, &found.driver);
                Err(Error::Rejected(format!(
                    "the volume {name} on this host has driver {theirs}, not {driver}"
                )))
            }
            Err(Error::NotFound(_)) => {
                let name = &volume.name;
                let way_out = "create it with docker volume create, or set autoprovision in its definition";
                Err(Error::NotFound(format!("there is no volume {name} on this host: {way_out}")))
            }
            Err(error) => Err(error),
        };
    }
    let request = VolumeCreateRequest {
        name: Some(volume.name.clone()),
        driver: Some(driver.to_owned()),
        driver_opts: Some(volume.options.clone().into_iter().collect()),
        labels: Some(volume.labels.clone().into_iter().collect()),
        ..Default::default()
    };
    client.create_volume(request).await.map(drop).map_err(to_runtime_error)
}

pub(super) async fn exists(client: &Client, name: &str) -> Result<bool, Error> {
    match client.inspect_volume(name).await {
        Err(error) if is_status(&error, 404) => Ok(false),
        found => found.map(|_| true).map_err(to_runtime_error),
    }
}

/// Returns the task id of each task-scoped volume that matches the filters, by volume name.
pub(super) async fn of_tasks(
    client: &Client,
    filters: HashMap<String, Vec<String>>,
) -> Result<BTreeMap<String, String>, Error> {
    let options = ListVolumesOptions { filters: Some(filters) };
    let found = client.list_volumes(Some(options)).await.map_err(to_runtime_error)?;
    let of_task = |volume: bollard::models::Volume| {
        let task = volume.labels.get(label::TASK)?.clone();
        Some((volume.name, task))
    };
    Ok(found.volumes.unwrap_or_default().into_iter().filter_map(of_task).collect())
}

pub(super) async fn writers(client: &Client, instance_id: &str) -> Result<Vec<Writer>, Error> {
    let running = client.list_containers(None::<ListContainersOptions>).await.map_err(to_runtime_error)?;
    let writer = |found: ContainerSummary| {
        let labels: BTreeMap<_, _> = found.labels.unwrap_or_default().into_iter().collect();
        let writable = found.mounts?.into_iter().filter(|mount| mount.rw == Some(true));
        Some(Writer {
            runtime_id: found.id?,
            name: found
                .names
                .unwrap_or_default()
                .pop()
                .unwrap_or_default()
                .trim_start_matches('/')
                .to_owned(),
            is_own: labels.get(label::CONTAINER_INSTANCE).is_some_and(|id| id == instance_id),
            is_paused: found.state == Some(ContainerSummaryStateEnum::PAUSED),
            sources: writable
                .filter_map(|it| it.name.filter(|name| !name.is_empty()).or(it.source))
                .collect(),
            labels,
        })
    };
    Ok(running.into_iter().filter_map(writer).collect())
}

/// Removes a volume unless a container uses it.
pub(super) async fn remove(client: &Client, name: &str) -> Result<(), Error> {
    match client.remove_volume(name, None::<RemoveVolumeOptions>).await {
        Err(error) if is_status(&error, 404) || is_status(&error, 409) => Ok(()),
        removed => removed.map_err(to_runtime_error),
    }
}
