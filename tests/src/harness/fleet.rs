//! A complete Berth installation for one test, with controllers and agents as separate processes, on loopback or on
//! simulated hosts.
//!
//! On loopback, all agents share the machine's Docker daemon, which is fast and sufficient for most tests. On simulated
//! hosts, every controller and agent has a separate host, and each agent's host has a separate Docker daemon. Tests can
//! then cut a host's power or network.

mod awsvpc;
mod builder;
mod control;
mod deploy;
mod grpc;
mod join;
mod load_balancing;
mod machine_drivers;
mod observe;
mod registration;
mod service_connect;
mod traffic_shifting;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_process::identity::{AccessKey, AdminIdentity, AgentIdentity, ClusterIdentity};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::api::Api;
use super::daemon::{Daemon, Namespaces};
use super::engine::Engine;
use super::hosts::Hosts;
use super::log_scan;
use super::slot::{Slot, TestPermit};

pub use builder::{Builder, NETWORK, unpack};
pub use deploy::{HookTarget, ServiceSpec};
pub use grpc::{GrpcListener, HOST};
pub use service_connect::{LookupClient, LookupStats, parse_lookup_stats};
pub use traffic_shifting::BlueGreenBalancer;

/// Warnings that every test allows. They occur because a controller can be unresponsive for a while on two busy cores,
/// and because the controllers stop one after another at the end of a test.
const BACKGROUND: [&str; 3] = [
    "a controller is unreachable",
    "disconnecting agents",
    // Any leader election can fail a request in flight. The request's client gets the error, and decides whether the
    // test fails.
    "a request got no response",
];

/// Warnings that are expected when a process or a host fails and comes back.
const DISTURBANCE: [&str; 2] = [
    // A controller without data waits until the other controllers have elected a leader.
    "this controller cannot join the cluster yet",
    // After a partition heals, the peer receives all the cancelled HTTP/2 streams at once. If there are too many, it
    // drops the connection and a new one is opened.
    "remotely-reset pending-accept streams reached limit",
];

const TERMINATE_DEADLINE: Duration = Duration::from_secs(15);

/// Identifies one controller or agent of a fleet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Member {
    /// The controller with this zero-based index.
    Controller(usize),
    /// The agent with this zero-based index.
    Agent(usize),
}

/// The process of a controller or agent, with its host and address.
#[derive(Debug)]
struct MemberState {
    daemon: Daemon,
    /// The index in `hosts` of the simulated host that runs this process, or `None` if the process runs directly on the
    /// test machine.
    host: Option<usize>,
    /// The address at which a controller serves its API. Empty for an agent.
    address: String,
    /// Whether the test has partitioned the member's host from the network.
    is_partitioned: bool,
    /// The cached API clients for a controller. They are dropped whenever the test acts on that controller.
    api: OnceLock<Api>,
}

/// A Berth installation for one test. Dropping it kills all its processes. A test that runs to completion calls
/// [`Fleet::finish`].
///
/// Fields are dropped in this order: processes, hosts, then the slot (the fleet's reserved directory, ports and
/// addresses), which removes their leftovers.
#[derive(Debug)]
pub struct Fleet {
    controllers: Vec<MemberState>,
    agents: Vec<Agent>,
    hosts: Option<Hosts>,
    identity: AdminIdentity,
    allowed: Vec<String>,
    /// The ids of the containers that the test client from [`Fleet::build_client`] has been copied into.
    has_client: Mutex<BTreeSet<String>>,
    dir: PathBuf,
    slot: Slot,
    finished: bool,
    _permit: TestPermit,
}

#[derive(Debug)]
struct Agent {
    state: MemberState,
    zone: String,
    /// The id of the agent's container instance. Empty until the agent has registered.
    instance_id: String,
}

// === impl Fleet ===

impl Fleet {
    /// Returns a builder whose defaults are three controllers, and three agents in zones a, b and c.
    #[must_use]
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Returns the API clients for the first controller that is started and not partitioned.
    ///
    /// # Panics
    /// If there is no such controller.
    #[must_use]
    pub fn api(&self) -> Api {
        let up = self.controllers.iter().find(|seat| seat.is_reachable());
        let up = up.expect("at least one controller is reachable");
        up.api.get_or_init(|| Api::at(&up.address, &self.identity)).clone()
    }

    /// Returns the address (`host:port`) at which the first controller serves the AWS protocols.
    ///
    /// # Panics
    /// If that controller has not become ready.
    #[must_use]
    pub fn aws_address(&self) -> String {
        self.aws_address_of(0)
    }

    /// Returns the address (`host:port`) at which the given controller serves the AWS protocols.
    ///
    /// # Panics
    /// If that controller has not become ready.
    #[must_use]
    pub fn aws_address_of(&self, controller: usize) -> String {
        let served = self.controllers[controller].daemon.listen_address("aws");
        served.expect("a ready controller serves the AWS protocols")
    }

    /// Returns the access key that controllers use among themselves. It is not authorised for client operations.
    ///
    /// # Panics
    /// If the controllers' identity file cannot be read.
    #[must_use]
    pub fn peer_key(&self) -> AccessKey {
        let file = self.dir.join("identity/controller.json");
        ClusterIdentity::load(&file).expect("`berth init` wrote controller.json").peer_key
    }

    /// Returns the access key that all agents share.
    ///
    /// # Panics
    /// If the agents' identity file cannot be read.
    #[must_use]
    pub fn agent_key(&self) -> AccessKey {
        AgentIdentity::load(&self.dir.join("identity/agent.json"))
            .expect("`berth init` wrote agent.json")
            .agent_key
    }

    #[must_use]
    pub fn admin_key(&self) -> &AccessKey {
        &self.identity.admin_key
    }

    /// Returns the path of the certificate of the CA that issues the controllers' certificates.
    #[must_use]
    pub fn ca_file(&self) -> PathBuf {
        self.dir.join("identity/ca.pem")
    }

    /// Returns API clients for the given controller, over a new connection.
    #[must_use]
    pub fn api_of(&self, controller: usize) -> Api {
        Api::at(&self.controllers[controller].address, &self.identity)
    }

    /// Runs the `berth` CLI and returns its stdout. Returns an error if the exit code is not 0.
    pub async fn berth(&self, arguments: &[&str]) -> Result<String> {
        let output = self.berth_output(arguments).await?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "berth {arguments:?}: {}: {}", output.status, stderr.trim());
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs the `berth` CLI with `--output json`, and returns the parsed output.
    pub async fn berth_json(&self, arguments: &[&str]) -> Result<Value> {
        let text = self.berth(&[arguments, &["--output", "json"]].concat()).await?;
        serde_json::from_str(&text).with_context(|| format!("berth {arguments:?} did not print JSON: {text}"))
    }

    /// Runs the `berth` CLI and returns its output and exit status. A non-zero exit code is not an error.
    pub async fn berth_output(&self, arguments: &[&str]) -> Result<std::process::Output> {
        self.berth_piped(arguments, &[]).await
    }

    /// Returns a `berth` CLI command with these arguments, configured as this fleet's administrator.
    ///
    /// # Errors
    /// If the `berth` binary is not built.
    pub fn berth_command(&self, arguments: &[&str]) -> Result<Command> {
        let controllers: Vec<_> = self.controllers.iter().filter(|seat| seat.is_reachable()).collect();
        let addresses = controllers.iter().map(|seat| seat.address.as_str()).collect::<Vec<_>>().join(",");
        let mut command = Command::new(super::binary::path("berth")?);
        command.args(arguments).env("HOME", &self.dir).env("BERTH_HOME", self.dir.join("identity"));
        command.env("BERTH_ENDPOINTS", addresses).env("NO_COLOR", "1").kill_on_drop(true);
        Ok(command)
    }

    /// Returns the client library's settings for the administrator, with the leader as the first endpoint.
    pub async fn library(&self) -> berth_client::Context {
        let mut endpoints = Vec::from_iter(self.controllers.iter().map(|seat| seat.address.clone()));
        endpoints.rotate_left(self.leader().await);
        berth_client::Context {
            reporter: berth_client::Reporter::default(),
            clock: berth_process::clock::Clock::system(),
            home: self.dir.join("identity"),
            overrides: berth_client::profile::Overrides { endpoints, ..Default::default() },
        }
    }

    /// Runs the `berth` CLI with `input` as its stdin, and returns its output and exit status. A non-zero exit code is
    /// not an error.
    pub async fn berth_piped(&self, arguments: &[&str], input: &[u8]) -> Result<std::process::Output> {
        let mut command = self.berth_command(arguments)?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let running = async {
            let mut child = command.spawn()?;
            let mut stdin = child.stdin.take();
            let feed = async {
                if let Some(mut stdin) = stdin.take() {
                    // Ignore write errors: a CLI process that stops reading has exited, or is about to.
                    let _ = stdin.write_all(input).await;
                }
            };
            let (output, ()) = tokio::join!(child.wait_with_output(), feed);
            output
        };
        running.await.with_context(|| format!("run berth {arguments:?}"))
    }

    /// Allows WARN and ERROR log lines that contain `text`, so that [`Self::finish`] does not fail on them.
    pub fn allow(&mut self, text: &str) {
        self.allowed.push(text.to_owned());
    }

    /// Allows the warnings that a process logs when a peer is killed, partitioned or restarted.
    pub fn allow_disturbance(&mut self) {
        self.allowed.extend(DISTURBANCE.map(str::to_owned));
    }

    /// Returns the Docker daemon that an agent uses.
    #[must_use]
    pub fn engine(&self, agent: usize) -> Engine {
        match (&self.hosts, self.agents[agent].state.host) {
            (Some(hosts), Some(host)) => hosts.engine(host),
            _ => Engine::local(),
        }
    }

    /// Stops every process with SIGTERM, then checks the logs.
    ///
    /// # Panics
    /// If a process does not exit with 0, logged a WARN or ERROR line that the test did not [`Self::allow`], or
    /// repeated such a line too often.
    pub async fn finish(mut self) {
        let mut complaints = Vec::new();
        let agents = self.agents.iter_mut().map(|agent| &mut agent.state.daemon);
        for daemon in agents.chain(self.controllers.iter_mut().map(|seat| &mut seat.daemon)) {
            if !daemon.is_started() {
                continue;
            }
            match daemon.terminate(TERMINATE_DEADLINE).await {
                Ok(status) if status.success() => {}
                Ok(status) => complaints.push(format!("{} ended with {status}", daemon.name())),
                Err(error) => complaints.push(format!("{error:#}")),
            }
        }
        let allowed: Vec<&str> =
            BACKGROUND.into_iter().chain(self.allowed.iter().map(String::as_str)).collect();
        for daemon in self.daemons() {
            let log = daemon.log();
            let lines = log_scan::unexpected(&log, &allowed).into_iter().chain(log_scan::repeated(&log));
            complaints.extend(lines.map(|line| format!("{}: {line}", daemon.name())));
        }
        assert!(complaints.is_empty(), "the fleet did not end well:\n{}", complaints.join("\n"));
        self.finished = true;
    }

    fn daemons(&self) -> impl Iterator<Item = &Daemon> {
        let agents = self.agents.iter().map(|agent| &agent.state.daemon);
        self.controllers.iter().map(|seat| &seat.daemon).chain(agents)
    }

    fn member_state(&self, member: Member) -> &MemberState {
        match member {
            Member::Controller(index) => &self.controllers[index],
            Member::Agent(index) => &self.agents[index].state,
        }
    }

    fn member_state_mut(&mut self, member: Member) -> &mut MemberState {
        let seat = match member {
            Member::Controller(index) => &mut self.controllers[index],
            Member::Agent(index) => &mut self.agents[index].state,
        };
        seat.api.take();
        seat
    }

    /// Returns the namespaces in which a member runs.
    pub fn namespaces(&self, member: Member) -> Result<Namespaces> {
        match (&self.hosts, self.member_state(member).host) {
            (Some(hosts), Some(host)) => hosts.namespaces(host),
            _ => Ok(Namespaces::Current),
        }
    }

    /// Returns a member's simulated host. Fails on loopback, where a command would act on the test machine itself.
    fn own_host(&self, member: Member) -> Result<Namespaces> {
        let place = self.namespaces(member)?;
        ensure!(!matches!(place, Namespaces::Current), "{member:?} has no host of its own: use `on_hosts()`");
        Ok(place)
    }
}

impl Drop for Fleet {
    #[expect(clippy::print_stderr, reason = "a failed test prints the logs")]
    fn drop(&mut self) {
        if !self.finished && std::thread::panicking() {
            for daemon in self.daemons() {
                eprintln!("--- the end of the log of {} ---\n{}", daemon.name(), daemon.log_tail());
            }
            for log in super::machines::logs(&self.dir) {
                eprintln!("--- the end of {} ---\n{}", log.display(), log_scan::tail(&log, 15));
            }
        }
    }
}

// === impl MemberState ===

impl MemberState {
    fn is_reachable(&self) -> bool {
        self.daemon.is_started() && !self.is_partitioned
    }
}
