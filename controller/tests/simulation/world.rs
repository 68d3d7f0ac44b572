//! The simulated controllers, their network, disks and clocks, and the faults that a test can inject.
//!
//! A test's script runs on one more host, together with its agents and proxies. A fault takes effect at the end of the current tick.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use berth_controller::config::Config;
use berth_controller::{Environment, Threads};
use berth_driver::Drivers;
use berth_process::clock::{Clock, ManualClock};
use berth_process::entropy::Entropy;
use berth_process::identity::{AccessKey, ClusterIdentity, KeyKind};
use berth_process::net::{BoxedIo, Connector, Listen};
use berth_process::shutdown::Shutdown;
use berth_process::token::Signer;
use berth_raft::{MemoryDisk, Storage};
use futures::FutureExt as _;
use tokio::time::{Instant, sleep};
use tonic::transport::Channel;
use tracing::info;
use turmoil::Sim;
use turmoil::net::{TcpListener, TcpStream};

use crate::api::{Api, items};
use crate::external::ExternalServers;
use crate::{isolation, jobs, trace};

pub(crate) const HOME: &str = "us-east-1";
pub(crate) const SECOND_REGION: &str = "eu-west-1";
pub(crate) const ACCOUNT: &str = "000000000000";

/// The length of a simulation step. Messages arrive between ticks. A shorter tick makes every run more expensive.
const TICK: Duration = Duration::from_millis(10);

/// 2027-01-15T07:59:40Z. Controllers compare their states at every tenth minute, so the first comparison is 20 s into a run.
const START_UNIX_MS: i64 = 1_799_999_980_000;

/// The timeout of [`until`], in simulated time.
const DEADLINE: Duration = Duration::from_secs(180);

/// The simulated installation: its controllers, network, disks and clocks. Clones share the state.
#[derive(Clone)]
pub(crate) struct World(Rc<Shared>);

/// How a simulated installation differs from the default one.
pub(crate) struct Setup {
    pub(crate) controllers: usize,
    pub(crate) config: Config,
    pub(crate) drivers: Drivers,
    /// Whether the identity file has a key rotation prepared.
    pub(crate) is_rotating: bool,
    /// The default is small, so that snapshots are made, sent and installed.
    pub(crate) snapshot_entries: u64,
}

struct Shared {
    setup: Setup,
    identity: ClusterIdentity,
    entropy: Entropy,
    /// The simulation's reference clock, which is never skewed.
    clock: (Clock, ManualClock),
    machines: Vec<Machine>,
    external: ExternalServers,
    faults: RefCell<Vec<Fault>>,
}

type Fault = Box<dyn FnOnce(&mut Sim<'static>)>;

/// The state of a simulated machine that survives a restart of its controller process.
struct Machine {
    disk: MemoryDisk,
    max_sync_ms: Arc<AtomicU64>,
    clock: (Clock, ManualClock),
    clock_offset_ms: Cell<i64>,
    entropy: Entropy,
    is_down: Cell<bool>,
}

struct Listener(TcpListener);

/// Runs the test `script` against the given number of controllers, once for each seed.
pub(crate) fn scenario(controllers: usize, script: impl AsyncFnOnce(World) + Send + 'static) {
    isolation::run_each(isolation::seeds(1), move |seed| simulate(seed, Setup::new(controllers), script));
}

/// Runs `script` once all controllers are voters. Call this only inside [`isolation::run_each`].
pub(crate) fn simulate(seed: u64, setup: Setup, script: impl AsyncFnOnce(World) + 'static) {
    trace::start();
    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .tick_duration(TICK)
        .simulation_duration(DEADLINE * 10)
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(Duration::from_millis(20))
        .tcp_capacity(4_096)
        .build();
    let world = World::new(seed, setup);
    for number in 0..world.controllers() {
        let world = world.clone();
        sim.host(name(number), move || Box::pin(world.clone().run_controller(number)));
    }
    let scripted = world.clone();
    sim.client("test", async move {
        scripted.await_voters().await;
        Box::pin(script(scripted)).await;
        Ok(())
    });
    while !sim.step().expect("no controller exits") {
        world.0.faults.take().into_iter().for_each(|fault| fault(&mut sim));
        trace::set_time(sim.elapsed());
        world.0.clock.1.advance(TICK);
        for machine in &world.0.machines {
            machine.clock.1.step(world.now_ms() + machine.clock_offset_ms.get() - machine.clock.0.unix_ms());
        }
    }
}

/// Polls until `check` succeeds. After a timeout, the test fails with the last error.
pub(crate) async fn until<T>(what: &str, mut check: impl AsyncFnMut() -> anyhow::Result<T>) -> T {
    let (began, mut pause) = (Instant::now(), Duration::from_millis(100));
    loop {
        match Box::pin(check()).await {
            Ok(value) => return value,
            Err(error) => assert!(began.elapsed() < DEADLINE, "timed out waiting until {what}: {error:#}"),
        }
        sleep(pause).await;
        pause = (pause * 2).min(Duration::from_secs(1));
    }
}

fn name(controller: usize) -> String {
    format!("controller-{controller}")
}

fn address(controller: usize) -> String {
    format!("{}:{}", name(controller), Config::default().listen.port())
}

fn bind(address: SocketAddr) -> io::Result<Listener> {
    TcpListener::bind(address).now_or_never().expect("a simulated bind does not wait").map(Listener)
}

fn connector() -> Connector {
    let dial = async |address: String| Ok(Box::new(TcpStream::connect(address).await?) as BoxedIo);
    Connector::custom(Arc::new(move |address| dial(address).boxed()))
}

// === impl Setup ===

impl Setup {
    pub(crate) fn new(controllers: usize) -> Self {
        Self {
            controllers,
            config: Config::default(),
            drivers: Drivers::default(),
            is_rotating: false,
            snapshot_entries: 150,
        }
    }
}

// === impl World ===

impl World {
    fn new(seed: u64, setup: Setup) -> Self {
        let entropy = Entropy::seeded(seed);
        let mut identity = ClusterIdentity::generate(&entropy, HOME, ACCOUNT, "aws").unwrap();
        if setup.is_rotating {
            identity = identity.prepare(&[KeyKind::Sealing], &entropy).unwrap();
        }
        Self(Rc::new(Shared {
            identity,
            clock: Clock::manual(START_UNIX_MS),
            machines: (0..setup.controllers).map(|_| Machine::new(&entropy)).collect(),
            external: ExternalServers::new(Entropy::seeded(entropy.u64())),
            faults: RefCell::default(),
            entropy,
            setup,
        }))
    }

    async fn run_controller(self, number: usize) -> turmoil::Result {
        let others = (0..self.controllers()).filter(|other| number > 0 && *other != number);
        let config = Config {
            advertise: address(number),
            bootstrap: number == 0,
            join: others.map(address).collect(),
            regions: vec![SECOND_REGION.to_owned()],
            snapshot_entries: self.0.setup.snapshot_entries,
            ..self.0.setup.config.clone()
        };
        let (machine, shutdown) = (&self.0.machines[number], Shutdown::new());
        let environment = Environment {
            listen: bind(config.listen)?,
            ops_listen: None,
            bind,
            connector: connector(),
            certificate: None,
            storage: Storage::Memory(machine.disk.clone()),
            drivers: Some(self.0.setup.drivers.clone()),
            before_round: Some(Arc::new(jobs::before_round)),
            web: Some(Arc::new(self.0.external.clone())),
            clock: machine.clock.0.clone(),
            entropy: machine.entropy.clone(),
            signal: shutdown.token().clone().cancelled_owned().boxed(),
            shutdown,
            threads: Threads::default(),
        };
        Box::pin(berth_controller::run(&config, &self.0.identity, environment)).await?;
        Err(format!("{} has exited", name(number)).into())
    }

    pub(crate) fn controllers(&self) -> usize {
        self.0.machines.len()
    }

    pub(crate) fn identity(&self) -> &ClusterIdentity {
        &self.0.identity
    }

    pub(crate) fn external(&self) -> &ExternalServers {
        &self.0.external
    }

    pub(crate) fn entropy(&self) -> &Entropy {
        &self.0.entropy
    }

    /// Picks one of `choices` with the seeded random number generator.
    pub(crate) fn choose<T: Copy>(&self, choices: &[T]) -> T {
        choices[self.0.entropy.below(choices.len() as u64) as usize]
    }

    /// Returns the simulation's true time, in Unix milliseconds.
    pub(crate) fn now_ms(&self) -> i64 {
        self.0.clock.0.unix_ms()
    }

    pub(crate) fn channel(&self, controller: usize) -> Channel {
        connector().channel(&address(controller))
    }

    pub(crate) fn signer(&self, key: &AccessKey) -> Signer {
        self.signer_of(&key.access_key_id, &key.secret_access_key)
    }

    pub(crate) fn signer_of(&self, id: &str, secret: &str) -> Signer {
        Signer::new(id, secret, self.0.clock.0.clone())
    }

    /// Returns a new API client that uses the administrator's access key.
    pub(crate) fn api(&self) -> Api {
        Api::new(self, self.signer(&self.0.identity.admin_key))
    }

    pub(crate) async fn leader(&self) -> usize {
        let api = self.api();
        until("there is a leader", async || {
            let listed = api.call("admin.ListControllers", serde_json::json!({})).await?;
            let leader = items(&listed["controllers"]).iter().find(|it| it["leader"] == true);
            let is_leader = |number: &usize| leader.is_some_and(|it| it["address"] == address(*number));
            (0..self.controllers()).find(is_leader).ok_or_else(|| anyhow::anyhow!("{listed}"))
        })
        .await
    }

    pub(crate) async fn await_voters(&self) {
        let api = self.api();
        until("all controllers vote", async || {
            let listed = api.call("admin.ListControllers", serde_json::json!({})).await?;
            let voters = items(&listed["controllers"])
                .iter()
                .filter(|it| it["voter"] == true && it["reachable"] == true);
            anyhow::ensure!(voters.count() == self.controllers(), "{listed}");
            Ok(())
        })
        .await;
    }

    fn inject(&self, fault: impl FnOnce(&mut Sim<'static>) + 'static) {
        self.0.faults.borrow_mut().push(Box::new(fault));
    }

    /// Simulates a power cut on a controller: its disk loses all unsynced writes.
    pub(crate) fn crash(&self, controller: usize) {
        let machine = &self.0.machines[controller];
        if !machine.is_down.replace(true) {
            info!(controller, "FAULT: crash");
            let disk = machine.disk.clone();
            self.inject(move |sim| {
                sim.crash(name(controller));
                disk.lose_power();
            });
        }
    }

    pub(crate) fn restart(&self, controller: usize) {
        if self.0.machines[controller].is_down.take() {
            info!(controller, "restart");
            self.inject(move |sim| sim.bounce(name(controller)));
        }
    }

    /// Corrupts the Raft log of a crashed controller, by replacing one string with another of the same length.
    pub(crate) fn tamper(&self, controller: usize, from: &'static str, to: &'static str) {
        let disk = self.0.machines[controller].disk.clone();
        let replace = move |bytes: &mut [u8]| {
            if let Some(at) = bytes.windows(from.len()).position(|window| window == from.as_bytes()) {
                bytes[at..at + from.len()].copy_from_slice(to.as_bytes());
            }
        };
        self.inject(move |_| disk.tamper(replace));
    }

    /// Drops all messages between two controllers. After the network is repaired, their existing connections stay
    /// broken until they time out.
    pub(crate) fn partition(&self, one: usize, other: usize) {
        info!(one, other, "FAULT: partition");
        self.inject(move |sim| sim.partition(name(one), name(other)));
    }

    /// Holds back all messages between two controllers until the network is repaired, as TCP does during a short
    /// outage.
    pub(crate) fn delay(&self, one: usize, other: usize) {
        info!(one, other, "FAULT: delay");
        self.inject(move |sim| sim.hold(name(one), name(other)));
    }

    /// Holds back all messages between a controller and all clients, agents and proxies, until the network is repaired.
    pub(crate) fn delay_clients(&self, controller: usize) {
        info!(controller, "FAULT: delay clients");
        self.inject(move |sim| sim.hold(name(controller), "test"));
    }

    /// Sets the time that each message takes, between controllers and to their clients.
    pub(crate) fn set_latency(&self, latency: Duration) {
        info!(?latency, "FAULT: latency");
        for one in 0..self.controllers() {
            for other in (0..one).map(name).chain(["test".to_owned()]) {
                self.inject(move |sim| sim.set_link_latency(name(one), other.as_str(), latency));
            }
        }
    }

    pub(crate) fn others(&self, controller: usize) -> impl Iterator<Item = usize> + use<> {
        (0..self.controllers()).filter(move |other| *other != controller)
    }

    pub(crate) fn repair_network(&self) {
        info!("repair the network");
        for one in 0..self.controllers() {
            for other in (0..one).map(name).chain(["test".to_owned()]) {
                self.inject(move |sim| {
                    sim.release(name(one), other.as_str());
                    sim.repair(name(one), other.as_str());
                });
            }
        }
    }

    pub(crate) fn slow_disk(&self, controller: usize, longest_sync_ms: u64) {
        info!(controller, longest_sync_ms, "FAULT: slow disk");
        self.0.machines[controller].max_sync_ms.store(longest_sync_ms, Ordering::Relaxed);
    }

    pub(crate) fn fill_disk(&self, controller: usize) {
        info!(controller, "FAULT: full disk");
        let disk = self.0.machines[controller].disk.clone();
        self.inject(move |_| disk.set_full(true));
    }

    /// Skews one controller's clock and corrects all others. A cluster cannot determine the time if most of its clocks
    /// are wrong.
    pub(crate) fn step_clock(&self, controller: usize, offset_s: i64) {
        info!(controller, offset_s, "FAULT: clock step");
        for (number, machine) in self.0.machines.iter().enumerate() {
            machine.clock_offset_ms.set(if number == controller { offset_s * 1_000 } else { 0 });
        }
    }

    /// Ends all faults of the controllers.
    pub(crate) fn heal(&self) {
        self.repair_network();
        for (number, machine) in self.0.machines.iter().enumerate() {
            machine.clock_offset_ms.set(0);
            machine.max_sync_ms.store(Machine::SYNC_MS, Ordering::Relaxed);
            let disk = machine.disk.clone();
            self.inject(move |_| disk.set_full(false));
            self.restart(number);
        }
    }
}

// === impl Machine ===

impl Machine {
    /// The maximum sync latency of a healthy disk, in milliseconds.
    const SYNC_MS: u64 = 4;

    fn new(dice: &Entropy) -> Self {
        let max_sync_ms = Arc::new(AtomicU64::new(Self::SYNC_MS));
        let (longest, latency) = (Arc::clone(&max_sync_ms), Entropy::seeded(dice.u64()));
        Self {
            disk: MemoryDisk::slow(move || {
                Duration::from_millis(latency.below(longest.load(Ordering::Relaxed)))
            }),
            max_sync_ms,
            clock: Clock::manual(START_UNIX_MS),
            clock_offset_ms: Cell::new(0),
            entropy: Entropy::seeded(dice.u64()),
            is_down: Cell::new(false),
        }
    }
}

// === impl Listener ===

impl Listen for Listener {
    async fn accept(&mut self) -> io::Result<(BoxedIo, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        Ok((Box::new(stream), peer))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
