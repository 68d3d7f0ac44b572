//! A test container instance on a real Docker daemon, whose engine can be restarted. Its containers are removed when
//! the test ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_agent::definition::Interner;
use berth_agent::engine::{self, Engine, Handle};
use berth_agent::ledger::Ledger;
use berth_agent::ledger::memory::MemoryStore;
use berth_agent::pause::PauseContainers;
use berth_agent::report::Outbox;
use berth_agent::runtime::docker::Docker;
use berth_agent::runtime::{LogOptions, Runtime as _, label};
use berth_agent::task::hooks::image::{Images, PullBehavior};
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::shutdown::Shutdown;
use berth_proto::agent::v1 as wire;
use berth_proto::ecs::v1 as ecs;
use berth_types::ecs::resource::Capacity;
use futures::StreamExt as _;

use crate::image::{IMAGE, docker, run};

const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Host {
    pub(crate) docker_host: String,
    pub(crate) runtime: Arc<Docker>,
    pub(crate) ledger: Arc<Ledger>,
    store: MemoryStore,
    engine: Handle,
    outbox: Arc<Outbox>,
    shutdown: Shutdown,
    seen: BTreeMap<String, wire::TaskReport>,
    tasks: BTreeMap<String, wire::ManifestTask>,
}

/// Returns a container definition that runs `script` in a shell of the test image.
pub(crate) fn shell(name: &str, script: &str) -> ecs::ContainerDefinition {
    ecs::ContainerDefinition {
        name: Some(name.to_owned()),
        image: Some(IMAGE.to_owned()),
        memory: Some(32),
        stop_timeout: Some(1),
        command: ["sh", "-c", script].map(str::to_owned).to_vec(),
        ..Default::default()
    }
}

/// Returns a container definition that exits with `code` on SIGTERM. It prints a line once its signal handler is
/// installed, which [`Host::until_trap_installed`] waits for.
pub(crate) fn traps_sigterm(name: &str, code: u8) -> ecs::ContainerDefinition {
    // The shell starts no process while it waits, so a failure can only come from the behaviour under test.
    let script = format!("trap 'exit {code}' TERM; sleep 600 & echo polite; wait");
    ecs::ContainerDefinition { stop_timeout: Some(30), ..shell(name, &script) }
}

/// Returns a task with these containers and a unique id.
pub(crate) fn task(containers: Vec<ecs::ContainerDefinition>) -> wire::ManifestTask {
    let definition = ecs::TaskDefinition {
        family: Some("berth-test".to_owned()),
        revision: Some(1),
        container_definitions: containers,
        ..Default::default()
    };
    let id = format!("{:032x}", Entropy::system().u128());
    wire::ManifestTask {
        task_arn: format!("arn:aws:ecs:us-east-1:000000000000:task/default/{id}"),
        task_id: id,
        desired_status: wire::DesiredTaskStatus::Running.into(),
        task_definition: Some(definition),
        cluster: "default".to_owned(),
        ..Default::default()
    }
}

impl Host {
    /// Starts a test host. Without Docker, prints that the test is skipped and returns `None`.
    pub(crate) async fn start(test: &str) -> Option<Self> {
        let docker_host = docker(test)?;
        Some(Self::with_store(docker_host, MemoryStore::default()).await)
    }

    pub(crate) async fn with_store(docker_host: String, store: MemoryStore) -> Self {
        let (clock, entropy) = (Clock::system(), Entropy::system());
        let opened = Ledger::open(Box::new(store.clone()), Arc::new(Interner::default()), &entropy).await;
        let (ledger, remembered) = opened.expect("the in-memory ledger opens");
        let ledger = Arc::new(ledger);
        let runtime = Arc::new(Docker::new(docker_host.clone(), ledger.instance_id(), clock.clone()));
        let behavior = PullBehavior::Default;
        let images = Images::new(behavior, 4, runtime.clone(), ledger.clone(), clock.clone(), Vec::new());
        let outbox = Arc::new(Outbox::default());
        let pauses = PauseContainers::new(runtime.clone(), ledger.instance_id());
        let parts = engine::Parts {
            autonomy: berth_agent::autonomy::Autonomy::open(None),
            volumes: Default::default(),
            lease: Arc::default(),
            health: Arc::default(),
            has_host_restarted: false,
            runtime: runtime.clone(),
            ledger: ledger.clone(),
            reports: remembered.reports,
            images,
            endpoint: None,
            files: None,
            pauses,
            network: None,
            simulated_network: None,
            names: None,
            controllers: Arc::default(),
            logs: None,
            outbox: outbox.clone(),
            clock,
            entropy,
            metrics: Arc::default(),
        };
        let options = engine::Options {
            capacity: Capacity { cpu_units: 1 << 20, memory_mib: 1 << 20, ..Default::default() },
            stop_timeout: Duration::from_secs(30),
            log_spool_bytes: 16 << 20,
            file_systems: [(
                "fs-1".to_owned(),
                "127.0.0.1:/srv,soft,retrans=0".parse().expect("the NFS location is valid"),
            )]
            .into(),
            launch_concurrency: 16,
            admission_timeout: Duration::from_secs(60),
            resync_period: Some(Duration::from_secs(5)),
        };
        let (loop_, engine) = Engine::adopt(options, parts).await;
        let shutdown = Shutdown::new();
        loop_.start(&shutdown);
        let tasks =
            ledger.manifest().tasks.values().map(|task| (task.id.clone(), task.to_message())).collect();
        Self { docker_host, runtime, ledger, store, engine, outbox, shutdown, seen: BTreeMap::new(), tasks }
    }

    /// Stops the agent's task engine, calls `between`, and starts a new engine with the same stored task records and
    /// containers.
    pub(crate) async fn restart(self, between: impl FnOnce()) -> Self {
        self.shutdown.drain(TIMEOUT).await.expect("the engine stops before the deadline");
        between();
        Self::with_store(self.docker_host.clone(), self.store.clone()).await
    }

    pub(crate) async fn add_task(&mut self, task: wire::ManifestTask) -> String {
        let id = task.task_id.clone();
        self.tasks.insert(id.clone(), task);
        self.send().await;
        id
    }

    pub(crate) async fn stop_task(&mut self, id: &str) {
        self.tasks
            .get_mut(id)
            .expect("the task is in the manifest")
            .set_desired_status(wire::DesiredTaskStatus::Stopped);
        self.send().await;
    }

    async fn send(&mut self) {
        let generation = self.ledger.manifest().generation + 1;
        let manifest = wire::Manifest {
            generation,
            tasks: self.tasks.values().cloned().collect(),
            ..Default::default()
        };
        let verdict = self.ledger.accept(manifest).await.expect("the in-memory ledger stores the manifest");
        self.engine.apply_manifest(verdict.set.expect("the manifest has a newer generation")).await;
    }

    pub(crate) async fn until(
        &mut self,
        id: &str,
        wanted: impl Fn(&wire::TaskReport) -> bool,
    ) -> wire::TaskReport {
        let read = async {
            loop {
                while let Some(message) = self.outbox.next_message() {
                    if let wire::agent_message::Message::Reports(reports) = message {
                        self.outbox.acknowledge(reports.sequence);
                        self.seen
                            .extend(reports.tasks.into_iter().map(|report| (report.task_id.clone(), report)));
                    }
                }
                if let Some(report) = self.seen.get(id).filter(|report| wanted(report)) {
                    return report.clone();
                }
                self.outbox.changed().await;
            }
        };
        let found = tokio::time::timeout(TIMEOUT, read).await;
        found.unwrap_or_else(|_| panic!("task {id} never got there: {:?}", self.seen.get(id)))
    }

    pub(crate) async fn until_status(&mut self, id: &str, status: &str) -> wire::TaskReport {
        self.until(id, |report| report.last_status == status).await
    }

    pub(crate) async fn until_trap_installed(&self, container: &wire::ContainerReport) {
        let options = LogOptions { follow: true, ..LogOptions::default() };
        let mut said = self.runtime.logs(&container.runtime_id, options);
        let first = tokio::time::timeout(TIMEOUT, said.next())
            .await
            .expect("the container installs its signal handler before the deadline");
        assert_eq!(
            first.expect("the container prints a line").expect("the log is readable").bytes.as_ref(),
            b"polite\n"
        );
    }

    /// Returns the output of `docker inspect` for a container, formatted with `template`.
    pub(crate) fn inspect(&self, runtime_id: &str, template: &str) -> String {
        run(&self.docker_host, &["inspect", "-f", template, runtime_id]).expect("the container exists")
    }

    pub(crate) fn logs(&self, runtime_id: &str) -> String {
        run(&self.docker_host, &["logs", runtime_id]).expect("the container exists")
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // Leave the containers in place if the host is being restarted.
        if self.shutdown.token().is_cancelled() {
            return;
        }
        let filter = format!("label={}={}", label::CONTAINER_INSTANCE, self.ledger.instance_id());
        let found = run(&self.docker_host, &["ps", "-aq", "--filter", &filter]).unwrap_or_default();
        let mut args = vec!["rm", "-f"];
        args.extend(found.lines());
        if args.len() > 2 {
            run(&self.docker_host, &args);
        }
    }
}
