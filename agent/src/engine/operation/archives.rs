//! Gives a task's volumes the content of their archives, before a container is created.

use std::io::{self, BufReader, Seek as _};
use std::path::PathBuf;

use berth_proto::ecs::v1::DockerArchive;
use berth_types::archive::named_by;
use berth_types::volume::{Source, task_volume_name};
use tokio::io::AsyncWriteExt as _;
use tokio_util::io::StreamReader;

use super::Operator;
use crate::manifest::DesiredTask;
use crate::runtime::access::Archive;
use crate::runtime::{ContainerSpec, Mount};
use crate::task::hooks::volumes::host_path;
use crate::volume::{seed, unpack};

// === impl Operator ===

impl Operator {
    /// Seeds the task's new host paths, and points the container's other mounts of archives at the task's own copies.
    pub(super) async fn unpack_archives(
        &self,
        task: &DesiredTask,
        container: &mut ContainerSpec,
    ) -> Result<(), String> {
        if self.runtime.is_simulated() {
            return Ok(());
        }
        for (path, number, archive) in in_order(task) {
            let unpacked = match path {
                Some(path) => Box::pin(self.seed(task, archive, path)).await,
                None => Box::pin(self.mount_copy(&task.id, archive, number, container)).await,
            };
            unpacked.map_err(|error| {
                format!(
                    "ResourceInitializationError: cannot provide the files of {}: {error}",
                    archive.secret_id()
                )
            })?;
        }
        Ok(())
    }

    async fn seed(&self, task: &DesiredTask, archive: &DockerArchive, path: &str) -> io::Result<()> {
        let source = Some(Source::Path(path.to_owned()));
        // A seed must not hide that the data of a used volume is gone.
        if task.volumes.iter().any(|volume| volume.must_exist && Source::from_message(volume) == source) {
            return Ok(());
        }
        seed::run(&*self.runtime, &self.pauses, path, self.download(&task.id, archive)?).await
    }

    async fn mount_copy(
        &self,
        task_id: &str,
        archive: &DockerArchive,
        number: usize,
        container: &mut ContainerSpec,
    ) -> io::Result<()> {
        let name = task_volume_name(task_id, archive.volume());
        let mounts: Vec<Mount> = container.mounts.extract_if(.., |mount| mount.source == name).collect();
        if mounts.is_empty() {
            return Ok(());
        }

        let files = self.files.as_ref().ok_or_else(|| io::Error::other("this host cannot mount files"))?;
        let target = files.on_disk(task_id)?.join(number.to_string());
        if !target.try_exists()? {
            let spool = target.with_extension(format!("{:x}.tar", self.entropy.u64()));
            unpack_through(spool, self.download(task_id, archive)?, target.clone()).await?;
        }

        container
            .files
            .extend(mounts.into_iter().map(|mount| Mount { source: target.display().to_string(), ..mount }));
        Ok(())
    }

    fn download(&self, task_id: &str, archive: &DockerArchive) -> io::Result<Archive> {
        Ok(self.images.registry().map_err(io::Error::other)?.archive(task_id, archive))
    }
}

/// Returns the task's archives, each with its host path and its position. A folder comes before the paths in it, which
/// would make it look occupied.
fn in_order(task: &DesiredTask) -> Vec<(Option<&str>, usize, &DockerArchive)> {
    let definition = &task.definition.message;
    let mut all = Vec::new();
    for (number, archive) in named_by(definition).enumerate() {
        let volume = definition.volumes.iter().find(|volume| volume.name == archive.volume);
        all.push((volume.and_then(host_path), number, archive));
    }
    all.sort_by_key(|(path, ..)| *path);
    all
}

/// Downloads into a file first, so that no thread waits for the network.
async fn unpack_through(spool: PathBuf, archive: Archive, target: PathBuf) -> io::Result<()> {
    let mut file = tokio::fs::File::create_new(&spool).await?;
    tokio::fs::remove_file(&spool).await?;
    tokio::io::copy_buf(&mut StreamReader::new(archive), &mut file).await?;
    file.flush().await?;

    let mut file = file.into_std().await;
    file.rewind()?;
    tokio::task::spawn_blocking(move || unpack::if_vacant(BufReader::new(file), &target)).await?
}
