//! Compares Berth with Nomad and Docker Swarm: launch, rolling update, host loss, leader loss and memory.
//!
//! Each system in turn gets three new hosts, and each host runs a member of the control plane and a worker. All keep
//! their default timeouts and run the same image on Docker's bridge network, with one dynamic host port and 32 MiB. One
//! piece of code measures them all.
//!
//! | | Rolling update | An old container stops |
//! |---|---|---|
//! | Berth | 100 and 200 percent, healthy after 5 s | when a new one is healthy |
//! | Nomad | one canary for each task, `auto_promote`, `min_healthy_time` 5 s | when all new ones are healthy |
//! | Swarm | `start-first`, no limit on parallelism, `monitor` 5 s | when its successor runs |
//!
//! ```text
//! berth-bench peers [--system=berth,nomad,swarm] [--measure=memory,launch,update,host-loss,leader-loss]
//!                   [--containers=30] [--rounds=N]
//! ```

use anyhow::Result;

use super::gauge::Gauge;
use super::report;
use super::scale::pause;

mod berth;
mod http;
mod memory;
mod nomad;
mod observer;
mod options;
mod scenario;
mod swarm;
mod testbed;

use options::Options;
use testbed::Testbed;

/// The seconds between SIGTERM and SIGKILL.
const STOP_TIMEOUT_S: i32 = 10;
const MEMORY_MIB: i32 = 32;
const CONTAINER_PORT: i32 = 8080;

/// A service of the test application.
#[derive(Clone, Copy)]
struct Service<'a> {
    name: &'a str,
    count: usize,
    image: &'a str,
}

/// An orchestrator that runs on the hosts of a [`Testbed`]. In its methods, `host` selects the host whose API gets the
/// request.
trait Orchestrator: Sized {
    const NAME: &'static str;

    /// Starts the orchestrator on all hosts. It may not have a leader yet when this returns.
    async fn start(site: &Testbed) -> Result<Self>;

    /// Returns the leader's host. Fails unless every host is a voter and a worker that accepts tasks.
    async fn leader(&self) -> Result<usize>;

    async fn create(&self, host: usize, service: Service<'_>) -> Result<()>;

    /// Updates the service by starting all new containers at once, before the old containers stop. A new container
    /// counts as healthy after five seconds.
    async fn update(&self, host: usize, service: Service<'_>) -> Result<()>;

    /// Returns an error unless the service's newest deployment has succeeded.
    async fn deployed(&self, host: usize, name: &str) -> Result<()>;

    async fn delete(&self, host: usize, name: &str) -> Result<()>;

    /// Stores a small object under a new name, through Raft.
    async fn write(&self, host: usize, name: &str) -> Result<()>;
}

pub(crate) async fn measure(gauge: &mut Gauge, arguments: &[String]) {
    let options = Options::parse(arguments).unwrap_or_else(|error| panic!("peers: {error:#}"));
    let start = async |gauge: &mut Gauge| {
        for build in gauge.builds() {
            measure_one::<berth::Berth>(gauge, build, &options).await;
        }
        measure_one::<swarm::Swarm>(gauge, swarm::Swarm::NAME, &options).await;
        measure_one::<nomad::Nomad>(gauge, nomad::Nomad::NAME, &options).await;
        Ok(())
    };
    gauge.repeat(3, start).await;
}

async fn measure_one<S: Orchestrator>(gauge: &mut Gauge, name: &'static str, options: &Options) {
    if !options.has_system(S::NAME) {
        return;
    }
    let site = Testbed::start().await.expect("start three hosts");
    let baseline = memory::Usage::of(&site).await.expect("read the memory of the Docker daemons");
    match Box::pin(S::start(&site)).await {
        Ok(system) => {
            for (figure, value) in Box::pin(scenario::run(&site, &system, options, baseline)).await {
                gauge.record(&figure, name, value);
            }
        }
        Err(error) if S::NAME == berth::Berth::NAME => panic!("Berth does not start: {error:#}"),
        Err(error) => report(&format!("{} is skipped: {error:#}", S::NAME), "-"),
    }
}
