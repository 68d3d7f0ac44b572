//! Tests that cleanup removes only containers, volumes and images that belong to this agent, are old enough, and are
//! unused.

use berth_process::entropy::Entropy;
use berth_process::shutdown::Shutdown;
use berth_proto::agent::v1 as wire;
use berth_proto::ecs::v1 as ecs;

use super::*;
use crate::agent;
use crate::definition::Interner;
use crate::engine::{self, Engine};
use crate::ledger::{Ledger, memory::MemoryStore};
use crate::pause::PauseContainers;
use crate::report::Outbox;
use crate::runtime::sim::{self, Sim};
use crate::task::hooks::image::PullBehavior;

struct Host {
    sim: Sim,
    clock: Clock,
    ledger: Arc<Ledger>,
    images: Arc<Images>,
    engine: Handle,
    cleanup: Cleanup,
    _shutdown: Shutdown,
}

async fn host(options: Options) -> Host {
    host_with(options, sim::Options::default()).await
}

async fn host_with(options: Options, sim_options: sim::Options) -> Host {
    let (clock, entropy) = (Clock::simulated(1_000_000), Entropy::seeded(3));
    let sim = Sim::new(sim_options, clock.clone(), entropy.clone());
    let runtime: Arc<dyn Runtime> = Arc::new(sim.clone());
    let opened =
        Ledger::open(Box::new(MemoryStore::default()), Arc::new(Interner::default()), &entropy).await;
    let ledger = Arc::new(opened.unwrap().0);
    let images =
        Images::new(PullBehavior::Default, 4, runtime.clone(), ledger.clone(), clock.clone(), Vec::new());
    let agent = agent::Options::default();
    let engine_options = engine::Options {
        capacity: berth_types::ecs::resource::Capacity {
            cpu_units: 4_096,
            memory_mib: 4_096,
            ..Default::default()
        },
        stop_timeout: agent.stop_timeout,
        log_spool_bytes: agent.log_spool_bytes,
        file_systems: std::collections::BTreeMap::new(),
        launch_concurrency: 4,
        admission_timeout: agent.admission_timeout,
        resync_period: None,
    };
    let pauses = PauseContainers::new(runtime.clone(), ledger.instance_id());
    let parts = engine::Parts {
        autonomy: crate::autonomy::Autonomy::open(None),
        health: Default::default(),
        has_host_restarted: false,
        volumes: Default::default(),
        lease: Arc::default(),
        runtime: runtime.clone(),
        ledger: ledger.clone(),
        reports: Vec::new(),
        images: images.clone(),
        endpoint: None,
        files: None,
        pauses,
        network: None,
        simulated_network: None,
        names: None,
        controllers: Arc::default(),
        logs: None,
        outbox: Arc::new(Outbox::default()),
        clock: clock.clone(),
        entropy,
        metrics: Arc::default(),
    };
    let (loop_, engine) = Engine::adopt(engine_options, parts).await;
    let shutdown = Shutdown::new();
    loop_.start(&shutdown);
    let parts = Parts {
        runtime,
        images: images.clone(),
        engine: engine.clone(),
        logs: None,
        files: None,
        clock: clock.clone(),
        metrics: Arc::default(),
    };
    let cleanup = Cleanup::new(options, parts);
    Host { sim, clock, ledger, images, engine, cleanup, _shutdown: shutdown }
}

impl Host {
    async fn run(&self, generation: u64, image: &str) {
        self.run_all(generation, vec![container("c", image)]).await;
    }

    async fn run_all(&self, generation: u64, containers: Vec<ecs::ContainerDefinition>) {
        let definition = ecs::TaskDefinition {
            family: Some("f".to_owned()),
            container_definitions: containers,
            ..Default::default()
        };
        let task = wire::ManifestTask {
            task_id: format!("task-{generation}"),
            desired_status: wire::DesiredTaskStatus::Running.into(),
            task_definition: Some(definition),
            ..Default::default()
        };
        let verdict = self
            .ledger
            .accept(wire::Manifest { generation, tasks: vec![task], ..Default::default() })
            .await
            .unwrap();
        self.engine.apply_manifest(verdict.set.unwrap()).await;
        pass(Duration::from_secs(1)).await;
    }

    fn pulled(&self) -> Vec<String> {
        self.images.pulled().into_iter().map(|image| image.reference).collect()
    }

    async fn containers(&self) -> usize {
        self.sim.list().await.unwrap().len()
    }
}

fn container(name: &str, image: &str) -> ecs::ContainerDefinition {
    ecs::ContainerDefinition {
        name: Some(name.to_owned()),
        image: Some(image.to_owned()),
        ..Default::default()
    }
}

async fn pass(time: Duration) {
    tokio::time::timeout(time, std::future::pending::<()>()).await.ok();
}

#[tokio::test(start_paused = true)]
async fn a_stopped_container_is_removed_after_the_cleanup_wait() {
    let mut host = host(Options::default()).await;
    host.run(1, "sim/exit:0").await;
    host.cleanup.run_once().await.unwrap();
    assert_eq!(host.containers().await, 1);
    pass(Duration::from_secs(3 * 60 * 60)).await;
    host.cleanup.run_once().await.unwrap();
    assert_eq!(host.containers().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_quarantined_container_is_kept_until_it_is_released() {
    let mut host = host(Options::default()).await;
    host.run(1, "sim/exit:0").await;
    pass(Duration::from_secs(3 * 60 * 60)).await;
    // The second manifest is outdated.
    for (generation, quarantined_task_ids, left) in
        [(3, vec!["task-1".to_owned()], 1), (2, vec![], 1), (4, vec![], 0)]
    {
        host.ledger.accept(wire::Manifest { generation, quarantined_task_ids, tasks: vec![] }).await.unwrap();
        host.cleanup.run_once().await.unwrap();
        assert_eq!(host.containers().await, left, "{generation}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_container_that_is_still_listed_as_running_is_removed() {
    let stale = sim::Options { has_stale_list: true, ..sim::Options::default() };
    let mut host = host_with(Options::default(), stale).await;
    host.run(1, "sim/exit:0").await;
    assert_eq!(host.containers().await, 1);
    pass(Duration::from_secs(3 * 60 * 60)).await;
    host.cleanup.run_once().await.unwrap();
    assert_eq!(host.containers().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_set_back_does_not_prolong_the_wait() {
    let mut host = host(Options::default()).await;
    host.run(1, "sim/exit:0").await;
    host.cleanup.run_once().await.unwrap();
    host.cleanup.parts.clock = Clock::simulated(host.clock.unix_ms() - 86_400_000);
    host.cleanup.run_once().await.unwrap();
    assert_eq!(host.containers().await, 1);
    pass(Duration::from_secs(3 * 60 * 60)).await;
    host.cleanup.run_once().await.unwrap();
    assert_eq!(host.containers().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_running_container_is_never_removed() {
    let mut host = host(Options { container_wait: Duration::from_secs(1), ..Options::default() }).await;
    host.run(1, "nginx").await;
    pass(Duration::from_secs(1_000_000)).await;
    host.cleanup.run_once().await.unwrap();
    assert_eq!(host.containers().await, 1);
}

/// Creates a task's volume, as the task engine does just before it creates the container.
async fn make_volume(sim: &Sim, task: &str) {
    let labels = std::collections::BTreeMap::from([(label::TASK.to_owned(), task.to_owned())]);
    let volume = crate::runtime::Volume { name: format!("volume-of-{task}"), labels, ..Default::default() };
    sim.create_volume(&volume).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn cleanup_removes_volumes_of_ended_tasks_but_not_of_starting_ones() {
    let busy = sim::Options { list_latency: Duration::from_secs(5), ..sim::Options::default() };
    let Host { sim, mut cleanup, _shutdown, .. } = host_with(Options::default(), busy).await;
    make_volume(&sim, "over").await;
    let come = async {
        pass(Duration::from_secs(1)).await;
        make_volume(&sim, "new").await;
    };
    let (looked, ()) = tokio::join!(cleanup.run_once(), come);
    looked.unwrap();
    let left = sim.task_volumes().await.unwrap();
    assert_eq!(left.into_values().collect::<Vec<_>>(), ["new"]);
}

#[tokio::test(start_paused = true)]
async fn only_images_that_this_agent_pulled_are_removed_oldest_first() {
    let mut host = host(Options { images_per_cycle: 1, ..Options::default() }).await;
    // Simulated images are always present on the host, so none counts as pulled by the agent.
    host.images.ensure("theirs", None).await.unwrap();
    assert!(host.images.pulled().is_empty());
    for reference in ["ours:1", "ours:2"] {
        host.images.adopt_for_test(reference, host.clock.unix_ms());
        pass(Duration::from_secs(60)).await;
    }
    pass(Duration::from_secs(2 * 60 * 60)).await;
    host.cleanup.run_once().await.unwrap();
    assert_eq!(host.pulled(), ["ours:2"]);
}

#[tokio::test(start_paused = true)]
async fn the_image_of_a_container_waiting_on_a_dependency_is_not_removed() {
    let mut host = host(Options::default()).await;
    let mut migrate = container("migrate", "sim/exit-after:9000s");
    migrate.essential = Some(false);
    let mut web = container("web", "web:1");
    web.depends_on = vec![ecs::ContainerDependency {
        container_name: Some("migrate".to_owned()),
        condition: Some(ecs::ContainerCondition::Success.into()),
    }];
    for reference in ["web:1", "idle:1"] {
        host.images.adopt_for_test(reference, host.clock.unix_ms());
    }
    host.run_all(1, vec![migrate, web]).await;
    pass(Duration::from_secs(2 * 60 * 60)).await;
    host.cleanup.run_once().await.unwrap();
    assert_eq!(host.pulled(), ["web:1"]);
}
