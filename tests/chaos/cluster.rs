//! The cluster of a chaos run: three hosts, each with its own controller, agent, proxy, Docker daemon, small disks and
//! wall clock.
//!
//! The cluster also acts as systemd: whenever the run waits, exited processes are restarted, unless an active fault
//! keeps them down.

mod disks;
mod setup;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use berth_process::clock::Clock;
use berth_process::identity::AdminIdentity;
use berth_process::net::Connector;
use berth_process::token::Signer;
use berth_tests::harness::api::Api;
use berth_tests::harness::binary;
use berth_tests::harness::command::{output, signal};
use berth_tests::harness::daemon::{Daemon, Namespaces};
use berth_tests::harness::hosts::Hosts;
use berth_tests::harness::slot::Slot;
use berth_tests::harness::software::{POSTGRES, REDIS, SHOP};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;

pub(crate) use self::disks::on_disk;
use crate::kernel::{self, Kernel};
use crate::progress::print_line;
use crate::schedule::{HOSTS, Program};
use crate::violation::{Alarm, Check};

pub(crate) const IMAGES: [&str; 3] = [POSTGRES, REDIS, SHOP];
pub(crate) const SERVICES: [&str; 4] = ["shop-db", "shop-queue", "shop-web", "shop-worker"];
pub(crate) const VOLUME: &str = "shop_data";
pub(crate) const TASK_NETWORK: &str = "100.64.0.0/10";
/// The index of a further machine, on which copies of hosts start.
pub(crate) const SPARE: usize = HOSTS;
pub(crate) const RPC_PORT: u16 = 7400;
/// The ports on which the servers serve `/readyz`.
pub(crate) const OPS_PORTS: [(Program, u16); 3] =
    [(Program::Controller, 7401), (Program::Agent, 7411), (Program::Proxy, 7482)];

const TICK: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The minimum time between two starts of a process.
const RESTART_INTERVAL: Duration = Duration::from_secs(3);
/// A Docker daemon that does not respond for this long, without an injected fault, has deadlocked.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(55);

/// A signed gRPC connection to one controller, without retries.
pub(crate) type Connection = InterceptedService<Channel, Signer>;

/// The hosts and processes of a chaos run. Field order matters: processes are dropped first, then the hosts, then the
/// files that they left behind.
pub(crate) struct Cluster {
    servers: BTreeMap<(usize, Program), Server>,
    pub(crate) hosts: Hosts,
    /// The process id of each host's Docker daemon.
    engines: [Option<u32>; HOSTS],
    started: BTreeMap<(usize, Program), Instant>,
    /// Processes that a fault has killed, and that must not be restarted yet.
    pub(crate) down: BTreeSet<(usize, Program)>,
    pub(crate) full_disks: BTreeSet<(usize, Program)>,
    pub(crate) topology: Arc<Mutex<Topology>>,
    pub(crate) kernel: Kernel,
    pub(crate) alarm: Alarm,
    /// Notes about restarts that no injected fault caused, but that do not count as violations.
    pub(crate) notes: Vec<String>,
    pub(crate) apis: Vec<Api>,
    pub(crate) logs: PathBuf,
    identity: AdminIdentity,
    slot: Slot,
}

/// The current power and network faults, which the background checks take into account.
#[derive(Clone, Debug, Default)]
pub(crate) struct Topology {
    /// The init process of each host that has power.
    pub(crate) inits: [Option<u32>; HOSTS],
    /// Pairs of hosts where frames from the first do not reach the second. Each fault adds its own entries.
    pub(crate) cuts: Vec<(usize, usize)>,
}

struct Server {
    daemon: Daemon,
    had_full_disk: bool,
}

pub(crate) fn host_name(host: usize) -> String {
    format!("host-{}", host + 1)
}

// === impl Cluster ===

impl Cluster {
    pub(crate) fn virtual_ip(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 250, self.slot.number(), 200)
    }

    pub(crate) fn shop(&self) -> SocketAddr {
        (self.virtual_ip(), 8000).into()
    }

    pub(crate) fn controller_address(&self, host: usize) -> String {
        format!("{}:{RPC_PORT}", self.hosts.address(host))
    }

    /// Connects to one controller. The connection signs its tokens with the time of `clock`.
    pub(crate) fn connect(&self, host: usize, clock: Clock) -> Connection {
        let channel =
            Connector::tcp(Some(self.identity.ca_pem.clone())).channel(&self.controller_address(host));
        let key = &self.identity.admin_key;
        InterceptedService::new(channel, Signer::new(&key.access_key_id, &key.secret_access_key, clock))
    }

    /// Returns a command that runs the `berth` CLI as the administrator.
    pub(crate) fn berth(&self) -> Result<Command> {
        let mut command = Command::new(binary::path("berth")?);
        command.env("HOME", self.slot.dir()).env("BERTH_HOME", self.slot.dir().join("identity"));
        command.env("NO_COLOR", "1");
        Ok(command)
    }

    /// Runs a shell script on a host.
    pub(crate) fn on_host(&self, host: usize, script: &str) -> Result<String> {
        output(self.namespaces(host)?.command().args(["bash", "-ec", script]))
    }

    pub(crate) fn host_dir(&self, host: usize) -> PathBuf {
        self.slot.dir().join(host_name(host))
    }

    pub(crate) fn disk(&self, host: usize, program: Program) -> PathBuf {
        disks::mount_point(&self.host_dir(host), program)
    }

    pub(crate) fn data_dir(&self, host: usize, server: Program) -> PathBuf {
        self.disk(host, server).join("data")
    }

    pub(crate) fn has_power(&self, host: usize) -> bool {
        self.topology.lock().inits[host].is_some()
    }

    /// Returns the hosts that hold the virtual IP.
    pub(crate) fn holders(&self) -> Vec<usize> {
        let inits = self.topology.lock().inits;
        let holds = |init| kernel::addresses(init).contains(&self.virtual_ip());
        (0..HOSTS).filter(|host| inits[*host].is_some_and(holds)).collect()
    }

    pub(crate) fn pid(&self, host: usize, program: Program) -> Option<u32> {
        self.servers.get(&(host, program)).map_or(self.engines[host], |server| server.daemon.pid())
    }

    /// Returns the lines of the servers' logs that report a panic.
    pub(crate) fn panics(&self) -> Vec<String> {
        let of = |Server { daemon, .. }: &Server| {
            let log = daemon.log();
            let line = log.lines().find(|line| line.contains("panicked at"))?;
            Some(format!("{}: {line}", daemon.name()))
        };
        self.servers.values().filter_map(of).collect()
    }

    pub(crate) fn signal(&mut self, host: usize, program: Program, name: &str) {
        match self.servers.get_mut(&(host, program)) {
            Some(server) => server.daemon.signal(name),
            None => self.engines[host].into_iter().for_each(|pid| signal(pid, name)),
        }
    }

    /// Kills a process. It is restarted later unless it is in `down`.
    pub(crate) fn kill(&mut self, host: usize, program: Program) {
        match self.servers.get_mut(&(host, program)) {
            Some(server) => server.daemon.kill(),
            None => self.engines[host].take().into_iter().for_each(|pid| signal(pid, "KILL")),
        }
    }

    /// Returns once the host's processes have ended, and its disks have lost what was not synced.
    pub(crate) fn power_off(&mut self, host: usize) -> Result<()> {
        let init = self.topology.lock().inits[host].take().context("the host is off")?;
        disks::cut_power(&self.host_dir(host), init)?;
        self.hosts.power_off(host);
        self.engines[host] = None;
        for (program, _) in OPS_PORTS {
            self.kill(host, program);
        }
        disks::recover(&self.host_dir(host))
    }

    pub(crate) async fn power_on(&mut self, host: usize) -> Result<()> {
        self.hosts.power_on(host).await?;
        self.finish_boot(host)
    }

    /// Waits for `period` while restarting processes. Fails as soon as there is a violation.
    pub(crate) async fn hold(&mut self, period: Duration) -> Result<()> {
        let end = Instant::now() + period;
        loop {
            self.supervise()?;
            self.alarm.check()?;
            if Instant::now() >= end {
                return Ok(());
            }
            sleep_until(end.min(Instant::now() + TICK)).await;
        }
    }

    /// Waits for a condition while no fault is active. If the deadline passes, that is a violation of `check`.
    pub(crate) async fn require<T>(
        &mut self,
        check: Check,
        deadline: Duration,
        mut condition: impl AsyncFnMut(&Self) -> Result<T>,
    ) -> Result<T> {
        let (mut end, mut engines_checked) = (Instant::now() + deadline, Instant::now());
        loop {
            self.hold(Duration::ZERO).await?;
            let is_last = Instant::now() >= end;
            let error = match condition(self).await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            if engines_checked.elapsed() >= ENGINE_TIMEOUT {
                print_line(&format!("  waiting for {check:?}: {error:#}"));
                let has_restarted = self.restart_hung_engines();
                engines_checked = Instant::now();
                if has_restarted {
                    end = Instant::now() + deadline;
                    continue;
                }
            }
            if is_last {
                return Err(check.violated(error.context(format!("still after {deadline:?}"))).into());
            }
            self.hold(POLL_INTERVAL).await?;
        }
    }

    /// Restarts hung Docker daemons, as docs/operate/controllers.md advises: Docker 20.10 can deadlock by itself. Returns
    /// whether any was restarted.
    fn restart_hung_engines(&mut self) -> bool {
        let before = self.notes.len();
        for host in 0..HOSTS {
            let start = Instant::now();
            if self.hosts.engine(host).api_get("/info").is_err() && start.elapsed() >= ENGINE_TIMEOUT {
                self.kill(host, Program::Engine);
                self.notes.push(format!("the engine of {} hung and was restarted", host_name(host)));
            }
        }
        self.notes.len() > before
    }

    fn supervise(&mut self) -> Result<()> {
        self.reap()?;
        let inits = self.topology.lock().inits;
        for host in (0..HOSTS).filter(|host| inits[*host].is_some()) {
            for program in Program::ALL {
                let key = (host, program);
                let server = self.servers.get(&key);
                let runs = server.map_or_else(|| self.engines[host].is_some(), |it| it.daemon.is_started());
                let is_due = self.started.get(&key).is_none_or(|at| at.elapsed() >= RESTART_INTERVAL);
                if !runs && is_due && !self.down.contains(&key) {
                    self.spawn(host, program)?;
                }
            }
        }
        Ok(())
    }

    /// Collects exited processes. A server that exits by itself is a violation, unless it failed to start on a full
    /// disk.
    fn reap(&mut self) -> Result<()> {
        for (key, server) in &mut self.servers {
            server.had_full_disk |= self.full_disks.contains(key);
            let Some(status) = server.daemon.take_exit() else { continue };
            let name = server.daemon.name();
            if !server.had_full_disk || server.daemon.listen_address("ops").is_some() {
                return Err(Check::Crash.violated(format!("{name} exited by itself with {status}")).into());
            }
            self.notes.push(format!("{name} did not start on a full disk"));
        }
        for (host, engine) in self.engines.iter_mut().enumerate() {
            if engine.take_if(|pid| kernel::state(*pid).is_none()).is_some() {
                self.notes.push(format!("the engine of {} exited by itself", host_name(host)));
            }
        }
        Ok(())
    }

    fn spawn(&mut self, host: usize, program: Program) -> Result<()> {
        let place = self.namespaces(host)?;
        self.started.insert((host, program), Instant::now());
        if let Some(server) = self.servers.get_mut(&(host, program)) {
            server.had_full_disk = self.full_disks.contains(&(host, program));
            return server.daemon.spawn(&place);
        }
        // Search for the Docker daemon again: a starting process briefly has no arguments, so the last search may have
        // missed it.
        self.find_engine(host);
        if self.engines[host].is_none() {
            self.hosts.start_engine(host)?;
            self.find_engine(host);
        }
        Ok(())
    }

    fn finish_boot(&mut self, host: usize) -> Result<()> {
        let Namespaces::Host { init } = self.hosts.namespaces(host)? else {
            anyhow::bail!("a host has an init process")
        };
        self.topology.lock().inits[host] = Some(init);
        self.find_engine(host);
        // Give each host its own /dev/shm: libfaketime names its files there by process id, and process ids repeat
        // between hosts.
        self.on_host(host, "mount -t tmpfs tmpfs /dev/shm").map(drop)
    }

    fn find_engine(&mut self, host: usize) {
        self.engines[host] = kernel::with_argument(&self.host_dir(host).join("run/engine.pid"));
    }

    fn namespaces(&self, host: usize) -> Result<Namespaces> {
        let init = self.topology.lock().inits[host];
        Ok(Namespaces::Host { init: init.with_context(|| format!("{} is off", host_name(host)))? })
    }
}
