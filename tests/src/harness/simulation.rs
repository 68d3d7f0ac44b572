//! A large-scale simulation: three real controllers and any number of simulated hosts, each with an agent session and a
//! proxy session.
//!
//! One process runs all agents (`berth-agent --sim-full`). A second runs all proxies but the last
//! (`berth-proxy --sim-count`). A third runs the last proxy, which builds the whole routing table as a real proxy does.
//! No task address is ever contacted.

mod workload;

use std::fs::read_dir;
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_process::clock::Clock;
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

use super::daemon::{Daemon, Namespaces};
use super::fleet::Fleet;
use super::wait::try_until;
use super::{binary, http};

pub use workload::{TASKS_PER_SERVICE, Workload};
use workload::{WATCHED_GROUP, WATCHED_NAME};

/// The prefix of the simulated hosts' names. A controller matches a proxy with its container instance by host name.
const HOST: &str = "sim";

/// Real controllers with simulated agents and proxies, and the services that run on them.
#[derive(Debug)]
pub struct Simulation {
    /// The process that simulates all agents.
    pub agents: Daemon,
    /// The process that simulates all proxies except `full_proxy`.
    pub proxies: Daemon,
    /// The process of the only simulated proxy that builds the whole routing table, as a real proxy does.
    pub full_proxy: Daemon,
    /// The fleet of real controllers.
    pub fleet: Fleet,
    /// The services that run on the simulated hosts.
    pub workload: Workload,
    hosts: usize,
    timeout: Duration,
    targets: usize,
    records: usize,
}

// === impl Simulation ===

impl Simulation {
    /// Starts at least three simulated hosts for a fleet without agents, and runs the services on them. Each step may
    /// take up to `timeout`, and is reported to `progress` when it completes.
    ///
    /// # Panics
    /// If a step fails or times out. The message reports how far the step got, and the controllers' logs are printed.
    pub async fn start(
        fleet: Fleet,
        (hosts, services): (usize, usize),
        timeout: Duration,
        progress: impl Fn(&str),
    ) -> Self {
        assert!(hosts >= 3, "each of the three zones needs a host");
        let api = fleet.api();
        let mut workload = Box::pin(Workload::prepare(&api, services, timeout))
            .await
            .expect("the services' dependencies are created");
        progress("load balancers, namespaces, security groups and task definitions are created");
        let agents = start_agents(&fleet, hosts, timeout).await.expect("the agents start");
        let watch = format!("--sim-watch {WATCHED_GROUP}");
        let flags = format!("--sim-count {} --host-name {HOST} {watch}", hosts - 1);
        let proxies = spawn(&fleet, "proxies", "proxy", &flags).await.expect("the proxies start");
        let flags = format!("--sim-count 1 --host-name {HOST}-{} {watch}", hosts - 1);
        let full_proxy = spawn(&fleet, "whole-proxy", "proxy", &flags).await.expect("the last proxy starts");
        progress("hosts are registered");
        Box::pin(workload.create_services(&api, timeout)).await.expect("the services are created");
        progress("services are created");
        workload.await_tasks(&api, timeout).await.expect("tasks start");
        progress("tasks are running");
        let (targets, records) = (0, 0);
        let mut simulation =
            Self { agents, proxies, full_proxy, fleet, workload, hosts, timeout, targets, records };
        simulation.change_all(Clock::system().unix_ms()).await.expect("all hosts get a change");
        progress("proxies and agents are up to date");
        simulation.workload.await_steady(&api, timeout).await.expect("services become steady");
        progress("deployments are complete and targets are healthy");
        simulation
    }

    /// Registers a target, and returns the time from the request until the last proxy had received it.
    ///
    /// # Errors
    /// If the change does not reach all proxies in time.
    pub async fn change_route(&mut self) -> Result<Duration> {
        let began_ms = Clock::system().unix_ms();
        self.add_target().await?;
        Ok(between(began_ms, self.await_proxies().await?))
    }

    /// Registers a Cloud Map instance, and returns the time from the request until the last agent had received its DNS
    /// record.
    ///
    /// # Errors
    /// If the change does not reach all agents in time.
    pub async fn change_name(&mut self) -> Result<Duration> {
        let began_ms = Clock::system().unix_ms();
        self.add_record().await?;
        Ok(between(began_ms, self.await_agents().await?))
    }

    /// Registers a target and a Cloud Map instance, and returns the time from `since_ms` until the last host had
    /// received both. A host receives both only if its agent and proxy sessions are working and up to date.
    ///
    /// # Errors
    /// If the changes do not reach all hosts in time.
    pub async fn change_all(&mut self, since_ms: i64) -> Result<Duration> {
        self.add_target().await?;
        self.add_record().await?;
        Ok(between(since_ms, self.await_proxies().await?.max(self.await_agents().await?)))
    }

    /// Closes every connection from a simulated host to a controller, and returns how many there were.
    ///
    /// # Errors
    /// If this process may not access the sockets of its children.
    pub fn disconnect_all(&self) -> Result<usize> {
        let controllers: Vec<&str> =
            (0..self.fleet.controllers()).map(|number| self.fleet.controller_address(number)).collect();
        let mut connections = Vec::new();
        for daemon in [&self.agents, &self.proxies, &self.full_proxy] {
            connections.extend(connections_to(&controllers, daemon)?);
        }
        Ok(connections.iter().filter(|connection| connection.shutdown(Shutdown::Both).is_ok()).count())
    }

    /// Stops the simulated hosts and then the controllers, and checks the controllers' logs.
    ///
    /// # Panics
    /// If a process does not exit cleanly.
    pub async fn finish(mut self) {
        for daemon in [&mut self.full_proxy, &mut self.proxies, &mut self.agents] {
            let status = daemon.terminate(self.timeout).await.expect("a simulator exits");
            assert!(status.success(), "{} exited with {status}:\n{}", daemon.name(), daemon.log_tail());
        }
        self.fleet.finish().await;
    }

    async fn add_target(&mut self) -> Result<()> {
        self.targets += 1;
        self.workload.add_target(&self.fleet.api(), self.targets, self.timeout).await
    }

    async fn add_record(&mut self) -> Result<()> {
        self.records += 1;
        self.workload.add_record(&self.fleet.api(), self.records, self.timeout).await
    }

    async fn await_proxies(&self) -> Result<i64> {
        self.await_watched("proxies", &[&self.proxies, &self.full_proxy], self.targets).await
    }

    async fn await_agents(&self) -> Result<i64> {
        self.await_watched("agents", &[&self.agents], self.records).await
    }

    /// Waits until every host has seen the watched target group or DNS name grow to `size` entries, and returns the
    /// Unix time in milliseconds at which the last host did. The simulators record that time, so it does not depend on
    /// the polling interval.
    async fn await_watched(&self, what: &str, daemons: &[&Daemon], size: usize) -> Result<i64> {
        try_until(self.timeout, async || {
            let (mut reached, mut at_ms) = (0, 0);
            for daemon in daemons {
                let address = daemon.listen_address("ops").context("it serves no metrics")?;
                let metrics = http::get_with_retries(address.parse()?, "/metrics").await?;
                reached += gauge(&metrics, &format!("berth_sim_watched_hosts{{size=\"{size}\"}}"));
                at_ms = at_ms.max(gauge(&metrics, "berth_sim_watched_at_ms"));
            }
            ensure!(
                usize::try_from(reached)? == self.hosts,
                "a change reached {reached} of {} {what}",
                self.hosts
            );
            Ok(at_ms)
        })
        .await
    }
}

async fn start_agents(fleet: &Fleet, hosts: usize, timeout: Duration) -> Result<Daemon> {
    // 4608 CPU units are enough for 36 tasks on each host.
    let host = format!("--host-name {HOST} --zone a,b,c --cpu-units 4608");
    let flags = format!("--runtime sim --sim-full --sim-count {hosts} --sim-watch {WATCHED_NAME} {host}");
    let agents = spawn(fleet, "agents", "agent", &flags).await?;
    try_until(timeout, async || {
        let registered = fleet.api().cluster().await?.registered_container_instances_count();
        ensure!(usize::try_from(registered)? == hosts, "{registered} of {hosts} hosts are registered");
        Ok(())
    })
    .await?;
    Ok(agents)
}

async fn spawn(fleet: &Fleet, name: &str, component: &str, flags: &str) -> Result<Daemon> {
    let dir = fleet.scratch(name);
    std::fs::create_dir_all(&dir)?;
    let controllers: Vec<&str> =
        (0..fleet.controllers()).map(|number| fleet.controller_address(number)).collect();
    let common = [
        ("--identity", fleet.scratch(&format!("identity/{component}.json")).display().to_string()),
        ("--controllers", controllers.join(",")),
        ("--data-dir", dir.join("data").display().to_string()),
        ("--ops-listen", "127.0.0.1:0".to_owned()),
        ("--log", "warn".to_owned()),
    ];
    let common = common.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]);
    let arguments = common.chain(flags.split_whitespace().map(str::to_owned)).collect();
    let mut daemon = Daemon::new(name, binary::path(&format!("berth-{component}"))?, arguments, &dir);
    // Real hosts have their own CPUs. With an ordinary share of a busy machine, a process that stands for a thousand of
    // them sends heartbeats seconds late. If `nice` may not raise the priority, it still runs the program.
    daemon.set_prefix(&["nice", "-n", "-5"]);
    daemon.spawn(&Namespaces::Current)?;
    daemon.ready().await?;
    Ok(daemon)
}

/// Returns duplicates of the sockets with which the daemon's process is connected to these addresses.
fn connections_to(addresses: &[&str], daemon: &Daemon) -> Result<Vec<TcpStream>> {
    let pid = daemon.pid().with_context(|| format!("{} is not running", daemon.name()))?;
    let child = pidfd_open(Pid::from_raw(i32::try_from(pid)?).context("a process ID")?, PidfdFlags::empty())?;
    let mut connections = Vec::new();
    for entry in read_dir(format!("/proc/{pid}/fd"))? {
        let number = entry?.file_name().to_string_lossy().parse()?;
        let socket = match pidfd_getfd(&child, number, PidfdGetfdFlags::empty()) {
            Ok(copy) => TcpStream::from(copy),
            // The file descriptor was closed after the directory was listed.
            Err(rustix::io::Errno::BADF) => continue,
            Err(error) => return Err(error).with_context(|| format!("copy a socket of {}", daemon.name())),
        };
        if socket.peer_addr().is_ok_and(|peer| addresses.contains(&peer.to_string().as_str())) {
            connections.push(socket);
        }
    }
    Ok(connections)
}

fn gauge(metrics: &str, name: &str) -> i64 {
    let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.and_then(|value| value.parse().ok()).unwrap_or(0)
}

fn between(from_ms: i64, to_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(to_ms - from_ms).unwrap_or(0))
}
