//! Configures and starts the fleet of a test.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context as _, Result};
use berth_process::identity::AdminIdentity;

use super::registration::{AGENT_INDEX_ATTRIBUTE, REGISTER_DEADLINE, bring_up};
use super::{Agent, Fleet, MemberState};
use crate::harness::daemon::Daemon;
use crate::harness::hosts::{HostOptions, Hosts, Quotas};
use crate::harness::slot::{Slot, TestPermit, acquire_permit};
use crate::harness::wait::try_until;
use crate::harness::watchdog::LIMIT;
use crate::harness::{binary, cgroups, command, machines};

const CONTROLLER_PORT: u16 = 7400;
/// A placeholder in controller flags, which is replaced by the first three octets of the hosts' addresses.
pub const NETWORK: &str = "NETWORK";

/// A builder for a test fleet. See [`Fleet::builder`] for the defaults.
#[derive(Debug)]
pub struct Builder {
    controllers: usize,
    spare_controllers: usize,
    agents: usize,
    spare_agents: usize,
    zones: Vec<String>,
    on_hosts: bool,
    host_kind: HostOptions,
    simulated: bool,
    shipped_timings: bool,
    controller_flags: Vec<String>,
    agent_flags: Vec<String>,
    spare_agent_flags: Vec<String>,
    variables: Vec<(String, String)>,
    limit: Duration,
    stored: Option<PathBuf>,
    other_program: Option<PathBuf>,
    driver: Option<machines::Kind>,
    driver_settings: Vec<String>,
}

// === impl Builder ===

impl Default for Builder {
    fn default() -> Self {
        Self {
            controllers: 3,
            spare_controllers: 0,
            agents: 3,
            spare_agents: 0,
            zones: ["a", "b", "c"].map(str::to_owned).to_vec(),
            on_hosts: false,
            host_kind: HostOptions::default(),
            simulated: false,
            shipped_timings: false,
            controller_flags: Vec::new(),
            agent_flags: Vec::new(),
            spare_agent_flags: Vec::new(),
            variables: Vec::new(),
            limit: LIMIT,
            stored: None,
            other_program: None,
            driver: None,
            driver_settings: Vec::new(),
        }
    }
}

impl Builder {
    /// Runs this `berth-controller` or `berth-agent` instead of the one under test.
    #[must_use]
    pub fn other_program(mut self, file: PathBuf) -> Self {
        self.other_program = Some(file);
        self
    }

    /// Sets the number of controllers to start.
    #[must_use]
    pub fn controllers(mut self, count: usize) -> Self {
        self.controllers = count;
        self
    }

    /// Sets the number of extra controllers, which join the Raft cluster when the test starts them.
    #[must_use]
    pub fn spare_controllers(mut self, count: usize) -> Self {
        self.spare_controllers = count;
        self
    }

    /// Sets the number of agents to start.
    #[must_use]
    pub fn agents(mut self, count: usize) -> Self {
        self.agents = count;
        self
    }

    /// Sets the number of extra agents, which the test can start later with [`Fleet::join`].
    #[must_use]
    pub fn spare_agents(mut self, count: usize) -> Self {
        self.spare_agents = count;
        self
    }

    /// Sets the availability zones, which are assigned to the agents round-robin.
    #[must_use]
    pub fn zones(mut self, zones: &[&str]) -> Self {
        self.zones = zones.iter().map(|zone| (*zone).to_owned()).collect();
        self
    }

    /// Runs every process on a separate simulated host, with a Docker daemon on each agent's host.
    #[must_use]
    pub fn on_hosts(mut self) -> Self {
        self.on_hosts = true;
        self
    }

    /// Like [`Self::on_hosts`], but puts each host in a separate subnet, so that traffic between hosts is routed.
    #[must_use]
    pub fn on_routed_hosts(mut self) -> Self {
        (self.on_hosts, self.host_kind.routed) = (true, true);
        self
    }

    /// Like [`Self::on_hosts`], but each Docker daemon can also run containers in gVisor sandboxes.
    #[must_use]
    pub fn on_hosts_with_sandboxes(mut self) -> Self {
        (self.on_hosts, self.host_kind.sandboxes) = (true, true);
        self
    }

    /// Like [`Self::on_hosts`], but each Docker daemon uses a file system with per-container disk quotas.
    #[must_use]
    pub fn on_hosts_with_quotas(mut self, quotas: Quotas) -> Self {
        (self.on_hosts, self.host_kind.quotas) = (true, Some(quotas));
        self
    }

    /// Makes the agents use the simulated container runtime instead of Docker.
    #[must_use]
    pub fn simulated(mut self) -> Self {
        self.simulated = true;
        self
    }

    /// Runs the controllers with their default election timeout and priority, for tests of how a failed leader is detected.
    #[must_use]
    pub fn shipped_timings(mut self) -> Self {
        self.shipped_timings = true;
        self
    }

    /// Configures the `local` machine driver on the controllers, which must run on loopback.
    #[must_use]
    pub fn local_driver(mut self) -> Self {
        self.driver = Some(machines::Kind::Local);
        self
    }

    /// Configures the `test` machine driver on the controllers. See [`Fleet::test_driver`].
    #[must_use]
    pub fn test_driver(mut self) -> Self {
        self.driver = Some(machines::Kind::Test);
        self
    }

    /// Adds a line to the machine driver's TOML table, such as `timeouts.create = "2s"`.
    #[must_use]
    pub fn driver_setting(mut self, line: &str) -> Self {
        self.driver_settings.push(line.to_owned());
        self
    }

    /// Adds a flag for every controller, such as `--task-healthy-after 1s`.
    #[must_use]
    pub fn controller_flag(mut self, flag: &str) -> Self {
        self.controller_flags.extend(flag.split_whitespace().map(str::to_owned));
        self
    }

    /// Adds a flag for every agent.
    #[must_use]
    pub fn agent_flag(mut self, flag: &str) -> Self {
        self.agent_flags.extend(flag.split_whitespace().map(str::to_owned));
        self
    }

    /// Adds a flag for the spare agents only.
    #[must_use]
    pub fn spare_agent_flag(mut self, flag: &str) -> Self {
        self.spare_agent_flags.extend(flag.split_whitespace().map(str::to_owned));
        self
    }

    /// Sets an environment variable for every controller and agent.
    #[must_use]
    pub fn variable(mut self, name: &str, value: &str) -> Self {
        self.variables.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Sets how long the fleet may be in use before the watchdog assumes a hang and aborts the test process.
    #[must_use]
    pub fn limit(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }

    /// Loads the identity files and the first controller's data from an archive with the directories `home` and
    /// `controller`.
    #[must_use]
    pub fn stored_in(mut self, archive: &Path) -> Self {
        self.stored = Some(archive.to_owned());
        self
    }

    /// Starts the fleet, and waits until every agent is registered and connected.
    ///
    /// # Panics
    /// If a process does not start. The fleet's logs are printed.
    pub async fn start(mut self) -> Fleet {
        let turn = acquire_permit().await;
        let mut fleet = self.prepare(turn).await.expect("the fleet's hosts and files are set up");
        if let Err(error) = bring_up(&mut fleet, self.controllers, self.agents).await {
            panic!("the fleet does not come up: {error:#}");
        }
        if self.driver.is_some() {
            let known = try_until(REGISTER_DEADLINE, async || fleet.ensure_driver_described().await).await;
            known.expect("the leader describes the driver");
        }
        fleet
    }

    /// Reserves the fleet's slot (its directory, ports and addresses), and sets up its hosts, identity files and
    /// command lines. Starts no controller or agent.
    async fn prepare(&mut self, test_permit: TestPermit) -> Result<Fleet> {
        let slot = Slot::take_for(self.limit)?;
        let dir = slot.dir().to_owned();
        if let Some(kind) = self.driver {
            let file = machines::configure(&slot, kind, &self.driver_settings)?;
            self.controller_flags.extend(["--drivers".to_owned(), path(&file)]);
        }
        let hosts = match self.on_hosts {
            true => Some(Hosts::start(&slot, &self.engines(), self.host_kind).await?),
            false => None,
        };
        let addresses = self.controller_addresses(&slot, hosts.as_ref());
        if let Some(archive) = &self.stored {
            unpack(archive, "home", &dir.join("identity"))?;
            unpack(archive, "controller", &dir.join("controller-0/data"))?;
        }
        let identity = init(&dir, &addresses)?;
        let mut fleet = Fleet {
            controllers: Vec::new(),
            agents: Vec::new(),
            hosts,
            identity,
            allowed: Vec::new(),
            has_client: parking_lot::Mutex::default(),
            dir,
            slot,
            finished: false,
            _permit: test_permit,
        };
        for number in 0..addresses.len() {
            fleet.controllers.push(self.controller_state(number, &addresses, &fleet.dir)?);
        }
        for number in 0..self.total_agents() {
            // Agents are not configured with the spare controllers' addresses. The agents have to learn those addresses
            // at run time.
            let agent = self.agent(number, &addresses[..self.controllers], &fleet)?;
            fleet.agents.push(agent);
        }
        Ok(fleet)
    }

    fn total_controllers(&self) -> usize {
        self.controllers + self.spare_controllers
    }

    fn total_agents(&self) -> usize {
        self.agents + self.spare_agents
    }

    /// Returns whether each host needs a Docker daemon, with the controllers' hosts first.
    fn engines(&self) -> Vec<bool> {
        let controllers = std::iter::repeat_n(false, self.total_controllers());
        controllers.chain(std::iter::repeat_n(!self.simulated, self.total_agents())).collect()
    }

    fn controller_addresses(&self, slot: &Slot, hosts: Option<&Hosts>) -> Vec<String> {
        let address = |number: usize| match hosts {
            Some(hosts) => format!("{}:{CONTROLLER_PORT}", hosts.address(number)),
            None => format!("127.0.0.1:{}", slot.port(u16::try_from(number).expect("a fleet is small"))),
        };
        (0..self.total_controllers()).map(address).collect()
    }

    fn controller_state(&self, number: usize, addresses: &[String], fleet_dir: &Path) -> Result<MemberState> {
        let name = format!("controller-{number}");
        let dir = new_dir(fleet_dir, &name)?;
        let address = addresses[number].clone();
        let mut arguments = vec![
            "--identity".to_owned(),
            path(&fleet_dir.join("identity/controller.json")),
            "--data-dir".to_owned(),
            path(&dir.join("data")),
            "--listen".to_owned(),
            address.clone(),
            "--advertise".to_owned(),
            address.clone(),
            "--ops-listen".to_owned(),
            "127.0.0.1:0".to_owned(),
            "--aws-listen".to_owned(),
            format!("{}:0", address.rsplit_once(':').map_or("127.0.0.1", |(host, _)| host)),
        ];
        if number == 0 {
            arguments.push("--bootstrap".to_owned());
        } else {
            arguments.extend(["--join".to_owned(), addresses[..self.controllers.min(number)].join(",")]);
        }
        let network = address.rsplit_once('.').map_or("127.0.0", |(network, _)| network);
        arguments.extend(self.controller_flags.iter().map(|flag| flag.replace(NETWORK, network)));
        // Tests assert on this range and on plain routes. Stored data of earlier versions must get both without flags.
        let has = |name: &str| self.controller_flags.iter().any(|flag| flag.split('=').next() == Some(name));
        if self.stored.is_none() && !has("--task-network") {
            arguments.push("--task-network=100.64.0.0/10".to_owned());
        }
        if self.stored.is_none() && !has("--task-network-overlay") && !has("--task-network-routes") {
            arguments.push("--task-network-routes".to_owned());
        }
        let mut daemon = Daemon::new(&name, self.program("berth-controller")?, arguments, &dir);
        self.variables.iter().for_each(|(name, value)| daemon.set_variable(name, value));
        if self.shipped_timings {
            daemon.use_shipped_timings();
        }
        Ok(MemberState {
            daemon,
            host: self.on_hosts.then_some(number),
            address,
            is_partitioned: false,
            api: OnceLock::new(),
        })
    }

    fn agent(&self, number: usize, controllers: &[String], fleet: &Fleet) -> Result<Agent> {
        let name = format!("agent-{number}");
        let dir = new_dir(&fleet.dir, &name)?;
        let host = self.on_hosts.then(|| self.total_controllers() + number);
        let zone = self.zones[number % self.zones.len()].clone();
        let mut arguments = vec![
            "--identity".to_owned(),
            path(&fleet.dir.join("identity/agent.json")),
            "--controllers".to_owned(),
            controllers.join(","),
            "--data-dir".to_owned(),
            path(&dir.join("data")),
            "--zone".to_owned(),
            zone.clone(),
            "--attribute".to_owned(),
            format!("{AGENT_INDEX_ATTRIBUTE}={number}"),
            "--ops-listen".to_owned(),
            "127.0.0.1:0".to_owned(),
        ];
        // Register a fixed capacity, whatever the machine has, because tests depend on how many tasks fit.
        // Prefer cached images: the test images are in no registry, and a host without internet access would hang on
        // the pull.
        for default in
            [["--cpu-units", "4096"], ["--memory-mib", "4096"], ["--image-pull-behavior", "prefer-cached"]]
        {
            if !self.agent_flags.iter().any(|flag| flag == default[0]) {
                arguments.extend(default.map(str::to_owned));
            }
        }
        // Disable the disk pressure check, so that tests do not depend on how full this machine's disk is.
        arguments.extend(["--disk-pressure-percent", "100"].map(str::to_owned));
        if self.simulated {
            arguments.extend(["--runtime", "sim"].map(str::to_owned));
        } else if let (Some(hosts), Some(host)) = (&fleet.hosts, host) {
            arguments.extend(["--docker-host".to_owned(), hosts.engine(host).address().to_owned()]);
            let above = cgroups::slot_parent(fleet.slot.number());
            arguments.extend(["--docker-cgroup-parent".to_owned(), above]);
        }
        if !self.on_hosts {
            // Without simulated hosts, disable task networking, because a test must not change the test machine's own
            // network.
            arguments.extend(["--task-network", "false"].map(str::to_owned));
        }
        arguments.extend(self.agent_flags.iter().cloned());
        if number >= self.agents {
            arguments.extend(self.spare_agent_flags.iter().cloned());
        }
        let mut daemon = Daemon::new(&name, self.program("berth-agent")?, arguments, &dir);
        self.variables.iter().for_each(|(name, value)| daemon.set_variable(name, value));
        let state =
            MemberState { daemon, host, address: String::new(), is_partitioned: false, api: OnceLock::new() };
        Ok(Agent { state, zone, instance_id: String::new() })
    }

    fn program(&self, name: &str) -> Result<PathBuf> {
        self.other_program.clone().filter(|file| file.ends_with(name)).map_or_else(|| binary::path(name), Ok)
    }
}

/// Runs `berth init` to create the installation's identity files, and returns the administrator's identity.
fn init(dir: &Path, controllers: &[String]) -> Result<AdminIdentity> {
    let identity = new_dir(dir, "identity")?;
    let mut init = Command::new(binary::path("berth")?);
    init.args(["init", "--endpoint", &controllers.join(","), "--dir"])
        .arg(&identity)
        .env("HOME", dir)
        .env("BERTH_HOME", &identity);
    command::output(&mut init)?;
    AdminIdentity::load(&identity.join("admin.json")).context("read what `berth init` wrote")
}

/// Extracts the contents of one top-level directory of a `.tar.gz` archive into `to`.
///
/// # Errors
/// If the archive does not contain that directory.
pub fn unpack(archive: &Path, dir: &str, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to)?;
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(archive).arg("-C").arg(to).args(["--strip-components=1", "--no-same-owner", dir]);
    command::output(&mut tar).map(drop)
}

fn new_dir(parent: &Path, name: &str) -> Result<std::path::PathBuf> {
    let dir = parent.join(name);
    std::fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
    Ok(dir)
}

fn path(path: &Path) -> String {
    path.display().to_string()
}
