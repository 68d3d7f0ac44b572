//! A simulated container runtime that is scripted, cheap and deterministic.
//!
//! It is used by unit tests and by processes that run thousands of agents. A container's image name describes its
//! behaviour ([`script`]). Nothing is spawned: future events wait in one list and are delivered by [`events`].
//!
//! [`events`]: Runtime::events

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_proto::agent::v1::image_availability::Verdict;
use berth_proto::agent::v1::{ImageAvailability, RegistryCredentials};
use berth_types::ec2::network::{TASK_ENI, VPC_CAPABILITY};
use berth_types::ecs::isolation::SHARED;
use berth_types::ecs::task_definition::SECRET_FILES;
use futures::stream::BoxStream;

use super::progress::PullProgress;
use super::{
    Container, ContainerSpec, Details, DiskUsage, Error, Event, Host, Image, ListedContainer, LogOptions,
    LogRecord, Runtime, Volume, label,
};

mod access;
pub mod script;
mod world;

use script::Script;
use world::{State, World};

/// The exit code of a process killed by SIGKILL.
const KILLED: i32 = 137;

/// The settings of a simulated host.
#[derive(Clone, Debug)]
pub struct Options {
    /// How long a container takes to start.
    pub start_latency: Duration,
    /// How long it takes to list the containers.
    pub list_latency: Duration,
    /// Whether the container list shows every container as running, as Docker does for a container that exited while
    /// the disk was full.
    pub has_stale_list: bool,
    /// The host's resources and capabilities.
    pub host: Host,
    /// The host's disk usage, if known.
    pub disk: Option<DiskUsage>,
}

/// A simulated runtime. Clones share their state, so containers outlive the agent that created them.
#[derive(Clone)]
pub struct Sim {
    options: Arc<Options>,
    clock: Clock,
    entropy: Entropy,
    world: Arc<World>,
}

// === impl Options ===

impl Default for Options {
    fn default() -> Self {
        // Offer all capabilities of a Docker host, so that any task that fits on a real host can be placed here.
        let of_api =
            (17..=32).map(|minor| format!("com.amazonaws.ecs.capability.docker-remote-api.1.{minor}"));
        let capabilities = [
            "com.amazonaws.ecs.capability.privileged-container",
            "ecs.capability.container-ordering",
            "ecs.capability.container-health-check",
            "ecs.capability.container-restart-policy",
            "ecs.capability.task-cpu-mem-limit",
            "ecs.capability.increased-task-cpu-limit",
            "ecs.capability.network.container-port-range",
            "ecs.capability.pid-ipc-namespace-sharing",
            "com.amazonaws.ecs.capability.ecr-auth",
            "ecs.capability.execution-role-ecr-pull",
            "ecs.capability.efs",
            "ecs.capability.efsAuth",
            "com.amazonaws.ecs.capability.task-iam-role",
            "com.amazonaws.ecs.capability.task-iam-role-network-host",
            "ecs.capability.firelens.fluentd",
            "ecs.capability.firelens.fluentbit",
            "ecs.capability.firelens.options.config.file",
            "ecs.capability.firelens.options.config.s3",
            TASK_ENI,
            VPC_CAPABILITY,
            berth_types::ec2::ipv6::CAPABILITY,
            SHARED,
            SECRET_FILES,
            berth_types::archive::CAPABILITY,
            berth_types::ecs::host_port::CAPABILITY,
        ];
        let host = Host {
            cpus: 4,
            memory_mib: 16_384,
            disk_mib: None,
            os_type: "linux".to_owned(),
            cpu_architecture: "x86_64".to_owned(),
            version: "sim".to_owned(),
            log_drivers: [
                "json-file",
                "local",
                "syslog",
                "journald",
                "gelf",
                "fluentd",
                "splunk",
                "awsfirelens",
            ]
            .map(str::to_owned)
            .into(),
            volume_drivers: vec!["local".to_owned()],
            capabilities: capabilities.into_iter().map(str::to_owned).chain(of_api).collect(),
            live_restore: None,
        };
        Self {
            start_latency: Duration::ZERO,
            list_latency: Duration::ZERO,
            has_stale_list: false,
            host,
            disk: None,
        }
    }
}

// === impl Sim ===

impl Sim {
    /// Creates a simulated runtime with no containers.
    #[must_use]
    pub fn new(options: Options, clock: Clock, entropy: Entropy) -> Self {
        Self { options: Arc::new(options), clock, entropy, world: Arc::default() }
    }

    /// Makes the runtime unavailable or available again, as during a daemon restart.
    pub fn set_down(&self, is_down: bool) {
        self.world.state.lock().is_down = is_down;
        self.world.changed.notify_waiters();
    }

    /// Returns the total number of containers created so far.
    #[must_use]
    pub fn launches(&self) -> u64 {
        self.world.state.lock().launches
    }

    /// Makes a container exit with `code`, as if its process had exited by itself.
    pub fn exit(&self, runtime_id: &str, code: i32) {
        let now = self.clock.unix_ms();
        let mut state = self.world.state.lock();
        if state.end(runtime_id, code, false, now) {
            state.notify_exit(runtime_id, code);
        }
        drop(state);
        self.world.changed.notify_waiters();
    }

    fn check_available(&self) -> Result<(), Error> {
        self.lock_if_available().map(drop)
    }

    fn lock_if_available(&self) -> Result<parking_lot::MutexGuard<'_, State>, Error> {
        let state = self.world.state.lock();
        if state.is_down { Err(Error::Unavailable("it is down".to_owned())) } else { Ok(state) }
    }
}

#[async_trait]
impl Runtime for Sim {
    fn is_simulated(&self) -> bool {
        true
    }

    async fn host(&self) -> Result<Host, Error> {
        self.check_available()?;
        Ok(self.options.host.clone())
    }

    async fn image(&self, reference: &str) -> Result<Option<Image>, Error> {
        self.check_available()?;
        if Script::of(reference).pull_fails {
            return Ok(None);
        }
        Ok(Some(Image { id: reference.to_owned(), ..Image::default() }))
    }

    async fn image_sizes(&self) -> Result<BTreeMap<String, u64>, Error> {
        Ok(BTreeMap::new())
    }

    async fn check_registry(
        &self,
        reference: &str,
        _: Option<&RegistryCredentials>,
    ) -> Result<ImageAvailability, Error> {
        self.check_available()?;
        if Script::of(reference).pull_fails {
            let reason = format!("pull access denied for {reference}");
            return Ok(ImageAvailability { verdict: Verdict::NotFound.into(), reason, ..Default::default() });
        }
        Ok(ImageAvailability { verdict: Verdict::Available.into(), ..Default::default() })
    }

    /// A simulated host cannot tell.
    async fn check_login(&self, _: &str, _: &RegistryCredentials) -> Result<ImageAvailability, Error> {
        self.check_available()?;
        Ok(ImageAvailability { reason: "the host is simulated".to_owned(), ..Default::default() })
    }

    async fn pull(
        &self,
        reference: &str,
        _: Option<&RegistryCredentials>,
        _: &PullProgress,
    ) -> Result<(), Error> {
        self.check_available()?;
        let script = Script::of(reference);
        if !script.pull_latency.is_zero() {
            tokio::time::sleep(script.pull_latency).await;
        }
        if script.pull_fails {
            return Err(Error::Rejected(format!("pull access denied for {reference}")));
        }
        Ok(())
    }

    async fn pull_as(
        &self,
        _: &str,
        _: &RegistryCredentials,
        name: &str,
        progress: &PullProgress,
    ) -> Result<(), Error> {
        self.pull(name, None, progress).await
    }

    async fn tag(&self, _: &str, _: &str) -> Result<(), Error> {
        self.check_available()
    }

    async fn import(&self, _: &str, _: Vec<u8>, _: &str) -> Result<(), Error> {
        self.check_available()
    }

    async fn remove_image(&self, _: &str) -> Result<bool, Error> {
        self.check_available()?;
        Ok(true)
    }

    async fn create_volume(&self, volume: &Volume) -> Result<(), Error> {
        let mut state = self.lock_if_available()?;
        if let Some(task) = volume.labels.get(label::TASK) {
            state.volumes.insert(volume.name.clone(), task.clone());
        }
        Ok(())
    }

    async fn task_volumes(&self) -> Result<BTreeMap<String, String>, Error> {
        Ok(self.lock_if_available()?.volumes.clone())
    }

    async fn remove_volume(&self, name: &str) -> Result<(), Error> {
        self.lock_if_available()?.volumes.remove(name);
        Ok(())
    }

    async fn create(&self, container_spec: &ContainerSpec) -> Result<String, Error> {
        let script = Script::of(container_spec.definition.image());
        if script.create_fails {
            return Err(Error::Rejected("scripted failure".to_owned()));
        }
        let mut state = self.lock_if_available()?;
        if let Some(id) = state.names.get(&container_spec.name) {
            return Ok(id.clone());
        }
        let id = format!("{:032x}{:032x}", self.entropy.u128(), self.entropy.u128());
        state.launches += 1;
        let container = state.simulate(container_spec, script);
        state.names.insert(container_spec.name.clone(), id.clone());
        state.containers.insert(id.clone(), container);
        Ok(id)
    }

    async fn start(&self, runtime_id: &str) -> Result<(), Error> {
        self.check_available()?;
        if !self.options.start_latency.is_zero() {
            tokio::time::sleep(self.options.start_latency).await;
        }
        let now = self.clock.unix_ms();
        let started = self.lock_if_available()?.start(runtime_id, now);
        self.world.changed.notify_waiters();
        started
    }

    async fn stop(&self, runtime_id: &str, timeout: Option<Duration>) -> Result<(), Error> {
        let (needs, patience, run) = {
            let state = self.lock_if_available()?;
            let container = state.find(runtime_id)?;
            (container.script.stop_latency, timeout.unwrap_or(container.stop_timeout), container.run)
        };
        let (wait, code) = match needs {
            Some(needs) if needs <= patience => (needs, 0),
            Some(_) | None => (patience, KILLED),
        };
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
        let now = self.clock.unix_ms();
        {
            let mut state = self.lock_if_available()?;
            if state.find(runtime_id)?.run == run && state.end(runtime_id, code, false, now) {
                state.notify_exit(runtime_id, code);
            }
        }
        self.world.changed.notify_waiters();
        Ok(())
    }

    async fn kill(&self, runtime_id: &str) -> Result<(), Error> {
        self.stop(runtime_id, Some(Duration::ZERO)).await
    }

    async fn remove(&self, runtime_id: &str) -> Result<(), Error> {
        let mut state = self.lock_if_available()?;
        if let Some(container) = state.containers.remove(runtime_id) {
            state.names.remove(&*container.name);
        }
        Ok(())
    }

    async fn inspect(&self, runtime_id: &str) -> Result<Option<Container>, Error> {
        let state = self.lock_if_available()?;
        Ok(state.containers.get(runtime_id).map(|container| container.describe(runtime_id)))
    }

    async fn list(&self) -> Result<Vec<ListedContainer>, Error> {
        let entry = |(id, container): (&String, &world::SimContainer)| ListedContainer {
            runtime_id: id.clone(),
            labels: container.labels(),
            status: if self.options.has_stale_list { super::Status::Running } else { container.status },
        };
        let listed = self.lock_if_available()?.containers.iter().map(entry).collect();
        // Delay the response, so that the container list may be outdated when it arrives, as with Docker.
        if !self.options.list_latency.is_zero() {
            tokio::time::sleep(self.options.list_latency).await;
        }
        Ok(listed)
    }

    fn events(&self) -> BoxStream<'static, Event> {
        let sim = self.clone();
        let begin = futures::stream::iter([Event::Resync]);
        let later = futures::stream::unfold(sim, |sim| async move {
            let event = sim.world.next_event(&sim.clock).await;
            Some((event, sim))
        });
        Box::pin(futures::StreamExt::chain(begin, later))
    }

    fn logs(&self, runtime_id: &str, _: LogOptions) -> BoxStream<'static, Result<LogRecord, Error>> {
        let bytes = bytes::Bytes::from(format!("container {runtime_id} is simulated and has no output\n"));
        let record = LogRecord {
            is_stderr: false,
            at_ns: self.clock.unix_ms().saturating_mul(1_000_000),
            bytes,
            is_after_gap: false,
        };
        Box::pin(futures::stream::iter([Ok(record)]))
    }

    /// Returns `None`, because a simulated container has no details.
    async fn describe(&self, _: &str) -> Result<Option<Details>, Error> {
        Ok(None)
    }

    async fn stats(&self, runtime_id: &str) -> Result<Option<serde_json::Value>, Error> {
        let state = self.lock_if_available()?;
        Ok(state.containers.get(runtime_id).and_then(|container| container.stats(self.clock.unix_ms())))
    }

    async fn disk_usage(&self) -> Option<DiskUsage> {
        self.options.disk
    }
}
