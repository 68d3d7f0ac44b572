//! What a host is meant to run, and with which settings, as far as the checks depend on it.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use berth_process::identity::{AgentIdentity, Component, HostIdentity};
use berth_process::net::Connector;
use ipnet::Ipv4Net;

use crate::environment_file::{CONFIG_DIR, Environment};

/// The default of the agent's `--ops-listen`.
const AGENT_OPS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 7411);

/// Where the agent of the systemd unit stores the address that it has chosen.
const STORED_ADDRESS: &str = "/var/lib/berth-agent/address";

#[derive(Clone, Default)]
pub(crate) struct Settings {
    pub(crate) host_name: String,
    pub(crate) controllers: Vec<String>,
    /// Verifies the controllers. Without it, their clocks cannot be read.
    pub(crate) connector: Option<Connector>,
    /// Whether the host runs containers, or is meant to.
    pub(crate) runs_tasks: bool,
    pub(super) address: Option<Ipv4Addr>,
    pub(super) behind_nat: bool,
    pub(super) peers: Vec<Ipv4Addr>,
    pub(super) task_network: Option<Ipv4Net>,
    pub(super) docker_host: Option<String>,
    /// Where the agent says whether it is ready. Absent before the host has joined.
    pub(super) agent_ops: Option<SocketAddr>,
    pub(super) runs_controller: bool,
}

// === impl Settings ===

impl Settings {
    /// Takes the settings from the agent's flags, and from the file that its `--config` names.
    pub(crate) fn of_agent(agent: &Environment) -> Self {
        let get = |name| setting(agent, name);
        let system_name =
            || std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned();
        Self {
            host_name: get("host-name").unwrap_or_else(system_name),
            controllers: list(get("controllers")),
            runs_tasks: get("runtime").is_none_or(|runtime| runtime != "sim"),
            address: get("address").and_then(|text| text.parse().ok()),
            behind_nat: agent.flags().iter().any(|flag| flag == "--behind-nat")
                || get("behind-nat").is_some_and(|value| value == "true"),
            docker_host: get("docker-host").filter(|host| !host.is_empty()),
            ..Self::default()
        }
    }

    pub(super) fn is_installed() -> bool {
        ["agent.env", "proxy.env", "controller.env"]
            .iter()
            .any(|name| Path::new(CONFIG_DIR).join(name).exists())
    }

    /// Reads the settings of the systemd units. What is missing or unreadable has its default.
    pub(super) fn installed() -> Self {
        let directory = Path::new(CONFIG_DIR);
        let load = |name: &str| Environment::load(directory.join(format!("{name}.env"))).unwrap_or_default();
        let has = |name: &str| directory.join(format!("{name}.env")).exists();
        let (agent, proxy, controller) = (load("agent"), load("proxy"), load("controller"));
        let mut settings = Self::of_agent(&agent);
        if settings.controllers.is_empty() {
            let lists = [(&proxy, "controllers"), (&controller, "join"), (&controller, "advertise")];
            settings.controllers = lists.into_iter().flat_map(|(of, name)| list(setting(of, name))).collect();
        }
        let ops = || setting(&agent, "ops-listen").and_then(|text| text.parse().ok()).unwrap_or(AGENT_OPS);
        let stored = || std::fs::read_to_string(STORED_ADDRESS).ok()?.trim().parse().ok();
        Self {
            address: settings.address.or_else(stored),
            connector: authority(directory).map(|pem| Connector::tcp(Some(pem))),
            // A host without any unit is about to join.
            runs_tasks: settings.runs_tasks && (has("agent") || !(has("proxy") || has("controller"))),
            task_network: setting(&controller, "task-network").and_then(|text| text.parse().ok()),
            agent_ops: has("agent").then(ops).filter(|ops| ops.port() != 0),
            runs_controller: has("controller"),
            ..settings
        }
    }
}

fn setting(environment: &Environment, name: &str) -> Option<String> {
    environment.get(&format!("--{name}")).or_else(|| {
        let text = std::fs::read_to_string(PathBuf::from(environment.get("--config")?)).ok()?;
        let table: toml::Table = toml::from_str(&text).ok()?;
        Some(match table.get(&name.replace('-', "_"))? {
            toml::Value::String(text) => text.clone(),
            toml::Value::Array(items) => {
                items.iter().filter_map(toml::Value::as_str).collect::<Vec<_>>().join(",")
            }
            other => other.to_string(),
        })
    })
}

fn list(text: Option<String>) -> Vec<String> {
    text.unwrap_or_default().split(',').filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// Returns the CA certificate from the identity of the agent or the proxy.
fn authority(directory: &Path) -> Option<String> {
    let own = |component: Component| {
        let path = directory.join(format!("{}.json", component.name()));
        Some(HostIdentity::load(component, &path).ok()??.ca_pem)
    };
    let shared = || Some(AgentIdentity::load(&directory.join("agent.json")).ok()?.ca_pem);
    own(Component::Agent).or_else(|| own(Component::Proxy)).or_else(shared)
}
