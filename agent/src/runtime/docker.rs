//! The Docker runtime. This is the only module that uses bollard.
//!
//! Docker may be absent when the agent starts, and may stop or restart at any time. While it is down, every operation
//! returns [`Error::Unavailable`], and the caller retries.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use berth_process::clock::Clock;
use berth_proto::agent::v1::{ImageAvailability, RegistryCredentials};
use berth_types::core::mask::Mask;
use bollard::query_parameters::{
    KillContainerOptions, ListContainersOptions, RemoveContainerOptions, StopContainerOptions,
};
use bollard::{Docker as Client, models};
use futures::FutureExt as _;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::observer::Observer;
use super::progress::PullProgress;
use super::{
    Backlog, Container, ContainerSpec, Details, DiskUsage, Error, Event, Host, Image, ListedContainer,
    LogOptions, LogRecord, Runtime, Status, TaskLimits, Volume, label,
};
use crate::limits;
use crate::reserve::{Reservations, Reserve};

mod access;
mod cgroups;
mod container;
mod create;
mod defaults;
mod describe;
mod error;
mod events;
mod exec;
mod files;
mod health_check;
mod host;
mod image;
mod links;
mod logfile;
mod login;
mod logs;
mod network;
mod observed;
mod open_files;
mod options;
mod port_ranges;
mod pull_records;
mod registry;
mod secrets;
mod stall;
mod state;
mod stats;
mod strays;
mod sysctls;
mod version;
mod volume;

use cgroups::TaskCgroups;
use error::{is_status, to_runtime_error};
use open_files::OpenFiles;
use port_ranges::RangeAllocator;

/// The [`Runtime`] implementation for Docker.
pub struct Docker {
    endpoint: String,
    instance_id: String,
    clock: Clock,
    connection: version::Connection,
    /// The latest description of the host, without its disk.
    observed: Mutex<Option<Host>>,
    open_files: Arc<OpenFiles>,
    /// Whether to request disk limits for containers. Cleared once Docker turns out not to support them.
    can_limit_disk: AtomicBool,
    ranges: Arc<RangeAllocator>,
    cgroups: TaskCgroups,
    calls: stall::Calls,
    starts: strays::Starts,
    unreported: stats::Unreported,
    pulls: pull_records::PullRecords,
    /// When a health check last got a response to `docker info`.
    described_at: Mutex<Option<tokio::time::Instant>>,
    /// The configuration directory of the `docker` command.
    config: Option<PathBuf>,
    observer: OnceLock<Arc<dyn Observer>>,
}

// === impl Docker ===

impl Docker {
    /// Creates the runtime of one instance for Docker at an address such as `unix:///var/run/docker.sock`. It connects
    /// on first use.
    #[must_use]
    pub fn new(endpoint: impl Into<String>, instance_id: impl Into<String>, clock: Clock) -> Self {
        let instance_id = instance_id.into();
        Self {
            cgroups: TaskCgroups::new(&instance_id, None, None),
            open_files: Arc::new(OpenFiles::new(&instance_id)),
            endpoint: endpoint.into(),
            instance_id,
            clock,
            connection: version::Connection::default(),
            observed: Mutex::default(),
            ranges: Arc::default(),
            calls: stall::Calls::default(),
            starts: strays::Starts::default(),
            unreported: Mutex::default(),
            pulls: pull_records::PullRecords::default(),
            described_at: Mutex::default(),
            can_limit_disk: AtomicBool::new(true),
            config: login::default_config(),
            observer: OnceLock::new(),
        }
    }

    /// Sets the configuration directory of the `docker` command, which holds the host's registry credentials.
    #[must_use]
    pub fn with_config(mut self, config: Option<PathBuf>) -> Self {
        self.config = config.or(self.config);
        self
    }

    /// Sets the parent cgroup of Docker's containers, which is the daemon's `--cgroup-parent`, and the memory that
    /// all tasks together must leave to the host.
    #[must_use]
    pub fn with_cgroups(mut self, parent: Option<String>, reserve: Option<Reserve>) -> Self {
        self.cgroups = TaskCgroups::new(&self.instance_id, parent, reserve);
        self
    }

    async fn client(&self) -> Result<Client, Error> {
        self.connection.client(&self.endpoint).await
    }

    /// Records what `docker info` says now. A new version of Docker may offer a newer API.
    async fn observe(&self, about: &models::SystemInfo) -> Result<(), Error> {
        let version = about.server_version.clone().unwrap_or_default();
        let is_replaced = self.observed.lock().as_ref().is_some_and(|host| host.version != version);
        let client = if is_replaced {
            self.can_limit_disk.store(true, Relaxed);
            self.connection.negotiate(&self.endpoint).await?
        } else {
            self.client().await?
        };
        if host::has_containerd_images(about) && self.can_limit_disk.swap(false, Relaxed) {
            // With the containerd image store, Docker silently accepts a disk limit but does not enforce it.
            tracing::info!(
                "this engine uses the containerd image store, which does not support container disk limits"
            );
        }
        *self.observed.lock() = Some(host::from_info(about, client.client_version().minor_version));
        Ok(())
    }

    /// Returns whether Docker runs on this host.
    fn is_local(&self) -> bool {
        self.socket().is_some()
    }

    fn socket(&self) -> Option<&Path> {
        self.endpoint.strip_prefix("unix://").map(Path::new)
    }

    async fn client_with_timeout(&self, timeout: Duration) -> Result<Client, Error> {
        Ok(self.client().await?.with_timeout(timeout))
    }

    fn instance_filter(&self) -> HashMap<String, Vec<String>> {
        let own = format!("{}={}", label::CONTAINER_INSTANCE, self.instance_id);
        HashMap::from([("label".to_owned(), vec![own])])
    }

    async fn inspect_any(&self, id_or_name: &str) -> Result<Option<models::ContainerInspectResponse>, Error> {
        match self.client().await?.inspect_container(id_or_name, None).await {
            Ok(found) => Ok(Some(found)),
            Err(error) if is_status(&error, 404) => Ok(None),
            Err(error) => Err(to_runtime_error(error)),
        }
    }

    async fn is_paused(&self, runtime_id: &str) -> Result<bool, Error> {
        let state = self.inspect_any(runtime_id).await?.and_then(|found| found.state);
        Ok(state.and_then(|state| state.paused) == Some(true))
    }
}

#[async_trait]
impl Runtime for Docker {
    async fn probe(&self) -> Result<(), Error> {
        let options = ListContainersOptions { limit: Some(1), ..Default::default() };
        let client = self.client().await?;
        if let Err(error) = client.list_containers(Some(options)).await {
            // Docker may come back with another version or other settings.
            *self.described_at.lock() = None;
            return Err(to_runtime_error(error));
        }
        if self.described_at.lock().is_none_or(|at| at.elapsed() >= limits::RUNTIME_DESCRIBE_PERIOD) {
            let about = client.info().await.map_err(to_runtime_error)?;
            self.observe(&about).await?;
            *self.described_at.lock() = Some(tokio::time::Instant::now());
        }
        Ok(())
    }

    fn is_stalled(&self) -> bool {
        self.calls.is_stalled()
    }

    async fn host(&self) -> Result<Host, Error> {
        let client = self.client().await?;
        let about = client.info().await.map_err(to_runtime_error)?;
        self.observe(&about).await?;
        // After a reboot, existing containers may start before a new one is created.
        self.cgroups.ceiling(&client, self.socket()).await?;
        Ok(host::describe(&self.client().await?, &about, self.is_local()).await)
    }

    fn observed_host(&self) -> Option<Host> {
        self.observed.lock().clone()
    }

    async fn image(&self, reference: &str) -> Result<Option<Image>, Error> {
        self.await_whole_images().await?;
        let _call = self.calls.begin(Duration::ZERO);
        image::find(&self.client().await?, reference).await
    }

    async fn image_sizes(&self) -> Result<BTreeMap<String, u64>, Error> {
        image::sizes(&self.client().await?).await
    }

    async fn check_registry(
        &self,
        reference: &str,
        credentials: Option<&RegistryCredentials>,
    ) -> Result<ImageAvailability, Error> {
        self.check_with_login(reference, credentials).await
    }

    async fn check_login(
        &self,
        registry: &str,
        credentials: &RegistryCredentials,
    ) -> Result<ImageAvailability, Error> {
        registry::check_login(self.client().await?, registry, credentials).await
    }

    async fn pull(
        &self,
        reference: &str,
        credentials: Option<&RegistryCredentials>,
        progress: &PullProgress,
    ) -> Result<(), Error> {
        self.pull_with_login(reference, credentials, progress).await
    }

    async fn pull_as(
        &self,
        from: &str,
        credentials: &RegistryCredentials,
        name: &str,
        progress: &PullProgress,
    ) -> Result<(), Error> {
        let client = self.client_with_timeout(limits::PULL_TIMEOUT).await?;
        let pull = || image::pull_as(&client, from, credentials, name, progress).boxed();
        self.pull_durably(name, Some(from), progress, &pull).await
    }

    async fn tag(&self, image: &str, name: &str) -> Result<(), Error> {
        image::tag(&self.client().await?, image, name).await
    }

    async fn import(&self, reference: &str, archive: Vec<u8>, program: &str) -> Result<(), Error> {
        let client = self.client_with_timeout(limits::CREATE_TIMEOUT).await?;
        let import = || image::import(&client, reference, archive.clone(), program).boxed();
        self.pull_durably(reference, None, &PullProgress::default(), &import).await
    }

    async fn remove_image(&self, reference: &str) -> Result<bool, Error> {
        image::remove(&self.client().await?, reference).await
    }

    async fn create_volume(&self, volume: &Volume) -> Result<(), Error> {
        volume::create(&self.client().await?, volume).await
    }

    async fn has_volume(&self, name: &str) -> Result<bool, Error> {
        volume::exists(&self.client().await?, name).await
    }

    async fn writers(&self) -> Result<Vec<super::Writer>, Error> {
        volume::writers(&self.client().await?, &self.instance_id).await
    }

    async fn task_volumes(&self) -> Result<BTreeMap<String, String>, Error> {
        volume::of_tasks(&self.client().await?, self.instance_filter()).await
    }

    async fn remove_volume(&self, name: &str) -> Result<(), Error> {
        volume::remove(&self.client().await?, name).await
    }

    async fn create_task_cgroup(&self, task_id: &str, limits: TaskLimits) -> Result<Option<String>, Error> {
        self.cgroups.create(&self.client().await?, self.socket(), task_id, limits).await
    }

    async fn tasks_with_cgroups(&self) -> Vec<String> {
        match self.client().await {
            Ok(client) => self.cgroups.tasks(&client, self.socket()).await,
            Err(_) => Vec::new(),
        }
    }

    async fn remove_task_cgroup(&self, task_id: &str) -> Result<(), Error> {
        self.cgroups.remove(task_id).await.map_err(Error::Rejected)
    }

    async fn create(&self, container_spec: &ContainerSpec) -> Result<String, Error> {
        let _call = self.calls.begin(Duration::ZERO);
        let created = Box::pin(self.create_container(container_spec)).await;
        created.map_err(|error| secrets::masked(error, &secrets::of_spec(container_spec)))
    }

    async fn start(&self, runtime_id: &str) -> Result<(), Error> {
        let _call = self.calls.begin(Duration::ZERO);
        self.cgroups.forget_eviction(runtime_id);
        self.announce_start(runtime_id).await;
        let client = self.client_with_timeout(limits::START_TIMEOUT).await?;
        let start = self.starts.begin(runtime_id);
        let started = client.start_container(runtime_id, None).await.map(drop).map_err(to_runtime_error);
        drop(start);
        // Release the reservation of the host ports, because Docker has now tried to bind them.
        self.ranges.release(runtime_id);
        match started.inspect(|()| self.calls.note_start()) {
            Err(error) if !matches!(error, Error::Unavailable(_)) => {
                self.kill_strays(vec![runtime_id.to_owned()]).await;
                Err(secrets::masked(error, &self.secrets(runtime_id).await?))
            }
            other => other,
        }
    }

    async fn secrets(&self, runtime_id: &str) -> Result<Mask, Error> {
        let found = self.inspect_any(runtime_id).await?.unwrap_or_default();
        let read = tokio::task::spawn_blocking(move || secrets::of_container(found)).await;
        read.map_err(|error| Error::Unavailable(format!("read the container's secrets: {error}")))
    }

    async fn stop(&self, runtime_id: &str, timeout: Option<Duration>) -> Result<(), Error> {
        let _call = self.calls.begin(timeout.unwrap_or(limits::STOP_GRACE));
        let patience = timeout.unwrap_or(limits::STOP_GRACE).saturating_add(limits::STOP_GRACE);
        let client = self.client_with_timeout(patience).await?;
        let seconds = timeout.map(|timeout| i32::try_from(timeout.as_secs()).unwrap_or(i32::MAX));
        let options = StopContainerOptions { t: seconds, ..Default::default() };
        client.stop_container(runtime_id, Some(options)).await.map(drop).map_err(to_runtime_error)
    }

    async fn kill(&self, runtime_id: &str) -> Result<(), Error> {
        self.client()
            .await?
            .kill_container(runtime_id, None::<KillContainerOptions>)
            .await
            .map_err(to_runtime_error)
    }

    async fn pause(&self, runtime_id: &str) -> Result<(), Error> {
        match self.client().await?.pause_container(runtime_id).await {
            // A 409 means that the container is either already paused or not running.
            Err(error) if is_status(&error, 409) && self.is_paused(runtime_id).await? => Ok(()),
            paused => paused.map_err(to_runtime_error),
        }
    }

    async fn resume(&self, runtime_id: &str) -> Result<(), Error> {
        match self.client().await?.unpause_container(runtime_id).await {
            // If the container is not paused, Docker returns 500 in its older versions and 409 in its newer versions.
            Err(_) if !self.is_paused(runtime_id).await? => Ok(()),
            resumed => resumed.map_err(to_runtime_error),
        }
    }

    async fn remove(&self, runtime_id: &str) -> Result<(), Error> {
        // Also remove the container's anonymous volumes, which could not be identified afterwards.
        let options = RemoveContainerOptions { v: true, ..Default::default() };
        match self.client().await?.remove_container(runtime_id, Some(options)).await {
            Err(error) if !is_status(&error, 404) => Err(to_runtime_error(error)),
            _ => {
                self.cgroups.note_container(runtime_id, None);
                self.unreported.lock().remove(runtime_id);
                self.ranges.release(runtime_id);
                self.kill_strays(vec![runtime_id.to_owned()]).await;
                Ok(())
            }
        }
    }

    async fn inspect(&self, runtime_id: &str) -> Result<Option<Container>, Error> {
        let found = self.inspect_any(runtime_id).await?;
        self.cgroups.note_container(runtime_id, found.as_ref().map(Into::into));
        let found = found.map(state::container);
        let found = found.map(|found| Container { eviction: self.cgroups.eviction(runtime_id), ..found });
        Ok(found.filter(|found| found.labels.get(label::CONTAINER_INSTANCE) == Some(&self.instance_id)))
    }

    async fn reports_out_of_memory(&self, runtime_id: &str, exited_at_ms: i64) -> bool {
        self.cgroups.has_kernel_just_killed() || events::has_oom(self, runtime_id, exited_at_ms).await
    }

    async fn evict_leaks(&self, tasks: &dyn Reservations) {
        self.cgroups.evict_leaks(tasks).await;
    }

    fn system_memory_mib(&self) -> Option<u32> {
        self.cgroups.system_memory_mib()
    }

    async fn list(&self) -> Result<Vec<ListedContainer>, Error> {
        let options =
            ListContainersOptions { all: true, filters: Some(self.instance_filter()), ..Default::default() };
        let found = self.client().await?.list_containers(Some(options)).await.map_err(to_runtime_error)?;
        let listed: Vec<ListedContainer> = found.into_iter().filter_map(state::listed).collect();
        let created = listed.iter().filter(|it| it.status == Status::Created);
        let created: Vec<String> = created.map(|it| it.runtime_id.clone()).collect();
        self.kill_strays(created).await;
        Ok(listed)
    }

    fn events(&self) -> BoxStream<'static, Event> {
        let connect = Self::new(self.endpoint.clone(), self.instance_id.clone(), self.clock.clone());
        events::stream(Self { open_files: self.open_files.clone(), ..connect })
    }

    fn logs(&self, runtime_id: &str, options: LogOptions) -> BoxStream<'static, Result<LogRecord, Error>> {
        match self.connection.cached() {
            Some(client) => logs::stream(&client, runtime_id, &options),
            None => {
                Box::pin(futures::stream::iter([Err(Error::Unavailable("not connected yet".to_owned()))]))
            }
        }
    }

    fn follow_log(
        &self,
        runtime_id: &str,
        since_ns: Option<i64>,
        ended: CancellationToken,
        backlog: Backlog,
    ) -> BoxStream<'static, Result<LogRecord, Error>> {
        let docker = Self::new(self.endpoint.clone(), self.instance_id.clone(), self.clock.clone());
        let runtime_id = runtime_id.to_owned();
        let stream = async move {
            match docker.log_file(&runtime_id, since_ns.unwrap_or(i64::MIN), &ended, &backlog).await {
                Some(file) => logs::follow(file, ended),
                // The log files are on another host or not readable, so use Docker's API.
                None => {
                    backlog.set_probe(|| None);
                    docker.logs(&runtime_id, LogOptions { follow: true, tail: None, since_ns })
                }
            }
        };
        Box::pin(stream.flatten_stream())
    }

    async fn describe(&self, runtime_id: &str) -> Result<Option<Details>, Error> {
        Ok(self.inspect_any(runtime_id).await?.map(describe::details))
    }

    async fn stats(&self, runtime_id: &str) -> Result<Option<serde_json::Value>, Error> {
        self.container_stats(runtime_id).await
    }

    async fn writable_layer_bytes(&self, runtime_id: &str) -> Result<Option<u64>, Error> {
        describe::writable_layer_bytes(&self.client().await?, runtime_id).await
    }

    async fn disk_usage(&self) -> Option<DiskUsage> {
        // A remote Docker reports a data path that does not exist on this host.
        let client = if self.is_local() { self.client().await.ok()? } else { return None };
        host::disk_usage(&client).await
    }

    async fn data_directories(&self) -> Vec<PathBuf> {
        let client = if self.is_local() { self.client().await.ok() } else { None };
        let Some(client) = client else { return Vec::new() };
        client.info().await.map(|about| host::image_directories(&about)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
