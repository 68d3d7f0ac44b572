//! Measures what uses the host's disks for `berth disk`, and frees on request what the cleanup would free later.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_process::footprint::{Footprint, Survey};
use berth_proto::agent::v1::{DiskItem, DiskReport, PersistentVolume};
use berth_types::volume::Source;
use tokio::time::timeout;

use super::{Cleanup, Options, Parts};
use crate::runtime::{Error, Status, label};
use crate::volume::registry::Registry;

/// How long Docker may take to name the sizes of stopped containers and unused images.
const SIZES_TIMEOUT: Duration = Duration::from_secs(15);

/// The number of volumes that a report lists. The smaller ones are added up.
const VOLUMES_LISTED: usize = 1_000;

#[derive(Clone)]
pub struct Disks {
    pub parts: Parts,
    pub volumes: Registry,
    pub data_dir: Option<PathBuf>,
}

impl Disks {
    pub(crate) async fn report(&self) -> DiskReport {
        let (runtime, data_dir) = (&self.parts.runtime, self.data_dir.clone());
        let (roots, copies) =
            (runtime.data_directories().await, self.volumes.stored().await.unwrap_or_default());
        let (stopped, mut unused) = (self.stopped().await.unwrap_or_default(), 0);
        let ids = stopped.clone();
        let measured =
            tokio::task::spawn_blocking(move || measure(&roots, data_dir.as_deref(), &copies, &ids));
        let sized = timeout(SIZES_TIMEOUT, self.add_unused_bytes(&stopped, &mut unused)).await;
        let mut report = measured.await.unwrap_or_default();
        report
            .items
            .last_mut()
            .into_iter()
            .for_each(|images| images.reclaimable_bytes = unused.min(images.bytes));
        if sized != Ok(Ok(())) {
            report.error = "Docker did not name all sizes".to_owned();
        }
        if let Some(disk) = runtime.disk_usage().await {
            (report.total_bytes, report.available_bytes) = (disk.total_bytes, disk.available_bytes);
        }
        report
    }

    pub(crate) async fn prune(&self) -> Result<(), Error> {
        let options = Options {
            container_wait: Duration::ZERO,
            image_interval: Duration::ZERO,
            image_minimum_age: Duration::ZERO,
            images_per_cycle: usize::MAX,
            disk_pressure_percent: u64::MAX,
        };
        Cleanup::new(options, self.parts.clone()).run_once().await
    }

    /// Returns the runtime ids of the containers whose tasks have ended.
    async fn stopped(&self) -> Option<Vec<String>> {
        let (listed, active) = (self.parts.runtime.list().await.ok()?, self.parts.engine.active().await?);
        let has_ended = |task: &String| !active.tasks.contains(task) && !active.quarantined.contains(task);
        let stopped = listed
            .into_iter()
            .filter(|it| it.status != Status::Running && it.labels.get(label::TASK).is_some_and(has_ended));
        Some(stopped.map(|it| it.runtime_id).collect())
    }

    async fn add_unused_bytes(&self, stopped: &[String], bytes: &mut u64) -> Result<(), Error> {
        let Some(active) = self.parts.engine.active().await else { return Ok(()) };
        let mut sizes = self.parts.runtime.image_sizes().await?;
        for image in
            self.parts.images.pulled().into_iter().filter(|it| !active.images.contains(&it.reference))
        {
            let found = self.parts.runtime.image(&image.reference).await?;
            // An image with several names counts once.
            *bytes += found.and_then(|it| sizes.remove(&it.id)).unwrap_or(0);
        }
        for id in stopped {
            *bytes += self.parts.runtime.writable_layer_bytes(id).await?.unwrap_or(0);
        }
        Ok(())
    }
}

/// Images come last, because they have the most files. The first of `roots` is Docker's own directory. Blocks.
fn measure(
    roots: &[PathBuf],
    data_dir: Option<&Path>,
    copies: &[PersistentVolume],
    stopped: &[String],
) -> DiskReport {
    let Some(root) = roots.first() else { return DiskReport::default() };
    let (mut survey, containers, volumes) = (Survey::start(), root.join("containers"), root.join("volumes"));
    let item = |name: &str, bytes| DiskItem { name: name.to_owned(), bytes, ..DiskItem::default() };
    let reclaimable_bytes = stopped.iter().map(|id| survey.measure(&containers.join(id)).bytes).sum();
    let mut items =
        vec![DiskItem { reclaimable_bytes, ..item("container logs", survey.measure(&containers).bytes) }];
    items.extend(data_dir.map(|dir| item("agent", survey.measure(dir).bytes)));

    let of_docker = entries(&volumes).filter(|path| path.is_dir());
    let of_docker =
        of_docker.filter_map(|path| Some((Source::Docker(path.file_name()?.to_str()?.to_owned()), path)));
    let paths =
        copies.iter().filter_map(Source::from_message).filter(|source| matches!(source, Source::Path(_)));
    let paths = paths
        .map(|source| (source.clone(), PathBuf::from(source.as_str())))
        .filter(|(_, path)| path.exists());
    let mut found = Vec::from_iter(
        of_docker.chain(paths).map(|(source, path)| volume(&source, survey.measure(&path), copies)),
    );
    found.sort_by_key(|it| std::cmp::Reverse(it.bytes));
    let small = found.split_off(found.len().min(VOLUMES_LISTED));
    items.extend(
        found
            .into_iter()
            .chain(small.first().map(|_| item("other volumes", small.iter().map(|it| it.bytes).sum()))),
    );

    let rest =
        roots.iter().flat_map(|root| entries(root)).filter(|path| *path != containers && *path != volumes);
    items.push(item("images and container files", rest.map(|path| survey.measure(&path).bytes).sum()));
    DiskReport { items, error: survey.finish(), ..DiskReport::default() }
}

fn volume(source: &Source, found: Footprint, copies: &[PersistentVolume]) -> DiskItem {
    let copy = copies
        .iter()
        .find(|it| Source::from_message(it).is_some_and(|it| it.as_str() == source.as_str()))
        .cloned();
    DiskItem {
        name: format!("Docker volume {}", source.as_str()),
        bytes: found.bytes,
        kept_since: Some(crate::task::timestamp(found.modified_s.saturating_mul(1_000))),
        volume: copy.or_else(|| {
            Some(PersistentVolume { source: Some(source.to_message()), ..PersistentVolume::default() })
        }),
        ..DiskItem::default()
    }
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}
