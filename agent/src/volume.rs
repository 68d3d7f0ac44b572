//! Persistent volumes on this host: which copies it has, and the tools that copy them.

use berth_proto::agent::v1::PersistentVolume;

use crate::runtime::{Error, ListedContainer, Runtime, Status, label};

pub mod registry;
pub(crate) mod seed;
pub mod tool;
pub(crate) mod toolbox;
mod tree;
pub(crate) mod unpack;
pub(crate) mod writers;

/// The attribute that ECS requires for `configuredAtLaunch` volumes.
pub const LAUNCH_CAPABILITY: &str = "ecs.capability.storage.ebs-task-volume-attach";

/// Returns the containers of the tasks that use one of these volumes, with their current status.
///
/// Docker's list can show a container as running after its exit event, so running containers are inspected.
pub(crate) async fn containers(
    runtime: &dyn Runtime,
    volumes: &[PersistentVolume],
) -> Result<Vec<ListedContainer>, Error> {
    let mut containers = runtime.list().await?;
    containers.retain(|container| volumes.iter().any(|volume| is_used_by(volume, container)));
    for container in containers.iter_mut().filter(|container| container.status == Status::Running) {
        let current = runtime.inspect(&container.runtime_id).await?;
        container.status = current.map_or(Status::Exited, |current| current.status);
    }
    Ok(containers)
}

fn is_used_by(volume: &PersistentVolume, container: &ListedContainer) -> bool {
    container.labels.get(label::VOLUMES).is_some_and(|names| names.split(',').any(|name| name == volume.name))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use berth_process::clock::Clock;
    use berth_process::entropy::Entropy;

    use super::*;
    use crate::runtime::ContainerSpec;
    use crate::runtime::sim::{Options, Sim};

    #[tokio::test(start_paused = true)]
    async fn containers_in_a_stale_list_are_inspected_for_their_status() {
        let options = Options { list_latency: Duration::from_secs(2), ..Options::default() };
        let sim = Sim::new(options, Clock::simulated(1_000), Entropy::seeded(1));
        let labels = [(label::VOLUMES.to_owned(), "rows".to_owned())].into();
        let id = sim.create(&ContainerSpec { labels, ..ContainerSpec::default() }).await.unwrap();
        sim.start(&id).await.unwrap();
        let volumes = [PersistentVolume { name: "rows".to_owned(), ..PersistentVolume::default() }];
        assert_eq!(containers(&sim, &volumes).await.unwrap()[0].status, Status::Running);

        let (found, ()) = tokio::join!(biased; containers(&sim, &volumes), async { sim.exit(&id, 0) });
        assert_eq!(found.unwrap()[0].status, Status::Exited);
    }
}
