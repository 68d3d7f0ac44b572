//! The processes of a dev cluster and their arguments, as pure functions of the user's options and the host's
//! resources.

use std::path::Path;

use berth_process::identity::{AGENT_FILE, CONTROLLER_FILE, PROXY_FILE};

use super::machines::DRIVERS_FILE;
use super::state::{Kind, Member, State};
use crate::failure::Failure;
use crate::profile::DEFAULT_PORT;

/// The options of `berth dev`. An unset option keeps the existing cluster's value, or takes the default.
#[derive(Clone, Debug, Default)]
pub(crate) struct DevOptions {
    pub(crate) controllers: Option<usize>,
    pub(crate) agents: Option<usize>,
    pub(crate) zones: Vec<String>,
    pub(crate) runtime: Option<String>,
    pub(crate) docker_host: Option<String>,
    pub(crate) no_driver: bool,
    pub(crate) account: Option<String>,
}

/// The CPU and memory of the local machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Host {
    pub(crate) cpu_units: u64,
    pub(crate) memory_mib: u64,
}

/// The name of the proxy's binary. If it is not installed, the dev cluster has no load balancers.
pub(super) const PROXY: &str = "berth-proxy";

/// The name of the separate ECS cluster in which the [`Kind::Router`] agent registers.
pub(super) const ROUTER_CLUSTER: &str = "dev-router";

/// The virtual IPs for load balancers whose port is taken by another load balancer. Every address in 127.0.0.0/8
/// reaches the local machine.
const ADDRESSES: &str = "127.1.0.0/24";

/// The first two bytes of the addresses of simulated hosts, which are not routed anywhere. Source: RFC 2544.
const SIMULATED_HOSTS: &str = "198.19";

/// The offset between the ports of successive controllers.
const PORT_STEP: u16 = 10;

// === impl Host ===

impl Host {
    /// Detects the CPU and memory of the local machine.
    pub(crate) fn detect() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let memory = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
        Self {
            cpu_units: u64::try_from(cores).unwrap_or(1) * 1024,
            memory_mib: memory_total_mib(&memory).unwrap_or(FALLBACK_MEMORY_MIB),
        }
    }
}

/// The memory to assume if `/proc/meminfo` does not report it.
const FALLBACK_MEMORY_MIB: u64 = 2048;

fn memory_total_mib(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    line.trim().trim_end_matches("kB").trim().parse::<u64>().ok().map(|kib| kib / 1024)
}

/// Builds the state of a new dev cluster. The `free_port` callback takes a preferred port, and returns that port if it
/// is free or else another free port.
pub(super) fn new_state(
    dev_options: &DevOptions,
    host: Host,
    mut free_port: impl FnMut(u16) -> u16,
) -> State {
    let controllers = dev_options.controllers.unwrap_or(1);
    let agents = dev_options.agents.unwrap_or(1);
    let default_zones = ["a", "b", "c"].map(str::to_owned);
    let zones = if dev_options.zones.is_empty() { &default_zones[..] } else { &dev_options.zones };
    let mut members = Vec::new();
    let mut port = DEFAULT_PORT;
    for number in 1..=controllers {
        let kind = Kind::Controller {
            port: free_port(port),
            ops_port: free_port(port + 1),
            aws_port: free_port(port + 2),
        };
        members.push(Member { name: format!("controller-{number}"), kind, pid: None });
        port += PORT_STEP;
    }
    let share = u64::try_from(agents.max(1)).unwrap_or(1);
    for number in 1..=agents {
        let kind = Kind::Agent {
            zone: zones[(number - 1) % zones.len()].clone(),
            cpu_units: host.cpu_units / share,
            memory_mib: host.memory_mib / share,
        };
        members.push(Member { name: format!("agent-{number}"), kind, pid: None });
    }
    State {
        members,
        runtime: dev_options.runtime.clone().unwrap_or_else(|| "docker".to_owned()),
        docker_host: dev_options.docker_host.clone(),
        ..State::default()
    }
}

/// Returns an error if the options differ from the existing dev cluster, whose layout cannot be changed.
pub(super) fn check_same(state: &State, dev_options: &DevOptions) -> Result<(), Failure> {
    let differs = |requested: Option<usize>, has: usize, what: &str| match requested {
        Some(requested) if requested != has => {
            Some(format!("it has {}, not {requested}", counted(has, what)))
        }
        _ => None,
    };
    let zones: Vec<&String> = state
        .agents()
        .filter_map(|agent| match &agent.kind {
            Kind::Agent { zone, .. } => Some(zone),
            Kind::Controller { .. } | Kind::Proxy | Kind::Router => None,
        })
        .collect();
    let other_zone = dev_options.zones.iter().zip(&zones).find(|(requested, has)| requested != *has);
    let difference = differs(dev_options.controllers, state.controllers().count(), "controller")
        .or_else(|| differs(dev_options.agents, state.agents().count(), "agent"))
        .or_else(|| other_zone.map(|(requested, has)| format!("an agent is in zone {has}, not {requested}")))
        .or_else(|| {
            let requested = dev_options.runtime.as_ref().filter(|runtime| **runtime != state.runtime)?;
            Some(format!("its runtime is {}, not {requested}", state.runtime))
        })
        .or_else(|| {
            state
                .machine_subnet
                .filter(|_| dev_options.no_driver)
                .map(|_| "it has a machine driver".to_owned())
        });
    match difference {
        Some(difference) => Err(Failure::usage(format!("a dev cluster already exists, and {difference}"))
            .hint("`berth dev` starts it as it is, `berth dev down` removes it")),
        None => Ok(()),
    }
}

/// Formats a count with its noun, such as `1 agent` or `2 agents`.
pub(super) fn counted(count: usize, what: &str) -> String {
    if count == 1 { format!("1 {what}") } else { format!("{count} {what}s") }
}

/// Returns the binary name and the arguments of a dev cluster's process.
pub(super) fn command(state: &State, member: &Member, dir: &Path) -> (&'static str, Vec<String>) {
    let path = |path: &Path| path.display().to_string();
    let common = |identity: &str| {
        vec![
            "--identity".to_owned(),
            path(&dir.join(identity)),
            "--data-dir".to_owned(),
            path(&member.data_dir(dir)),
            "--ready-file".to_owned(),
            path(&member.ready_file(dir)),
        ]
    };
    let mut pairs: Vec<(&str, String)> = Vec::new();
    match &member.kind {
        Kind::Controller { port, ops_port, aws_port } => {
            let address = format!("127.0.0.1:{port}");
            pairs.push(("--listen", address.clone()));
            pairs.push(("--advertise", address.clone()));
            pairs.push(("--ops-listen", format!("127.0.0.1:{ops_port}")));
            pairs.push(("--aws-listen", format!("127.0.0.1:{aws_port}")));
            pairs.push(("--traffic-addresses", ADDRESSES.to_owned()));
            pairs.extend(state.machine_subnet.map(|_| ("--drivers", path(&dir.join(DRIVERS_FILE)))));
            let endpoints = state.endpoints();
            let mut arguments = common(CONTROLLER_FILE);
            if endpoints.first() == Some(&address) {
                arguments.push("--bootstrap".to_owned());
            } else {
                let others = endpoints.into_iter().filter(|other| *other != address).collect::<Vec<_>>();
                pairs.push(("--join", others.join(",")));
            }
            // Trust plain HTTP on loopback, because the policy of the CDK's bucket denies requests without TLS.
            arguments.push("--aws-trust-loopback".to_owned());
            arguments.extend(flatten_args(pairs));
            ("berth-controller", arguments)
        }
        Kind::Agent { .. } | Kind::Router => {
            pairs.push(("--controllers", state.endpoints().join(",")));
            if let Kind::Agent { zone, cpu_units, memory_mib } = &member.kind {
                pairs.push(("--zone", zone.clone()));
                pairs.push(("--host-name", member.name.clone()));
                pairs.push(("--cpu-units", cpu_units.to_string()));
                pairs.push(("--memory-mib", memory_mib.to_string()));
            } else {
                pairs.push(("--cluster", ROUTER_CLUSTER.to_owned()));
                pairs.push(("--host-name", member.name.clone()));
            }
            pairs.push(("--runtime", state.runtime.clone()));
            pairs.push(("--ops-listen", "127.0.0.1:0".to_owned()));
            pairs.extend(state.machine_subnet.map(|subnet| ("--address", subnet.gateway().to_string())));
            if let Some(host) = &state.docker_host {
                pairs.push(("--docker-host", host.clone()));
            }
            let mut arguments = common(AGENT_FILE);
            if state.runtime == "sim" {
                // Tasks need addresses to become targets, and bridge tasks differ only in their host's address.
                arguments.push("--sim-full".to_owned());
                let number = state.members.iter().position(|other| other.name == member.name).unwrap_or(0);
                pairs.push(("--address", format!("{SIMULATED_HOSTS}.{}.{}", number / 250, number % 250 + 1)));
            }
            arguments.extend(flatten_args(pairs));
            ("berth-agent", arguments)
        }
        Kind::Proxy => {
            pairs.push(("--controllers", state.endpoints().join(",")));
            pairs.push(("--ops-listen", "127.0.0.1:0".to_owned()));
            let mut arguments = common(PROXY_FILE);
            arguments.extend((state.runtime == "sim").then(|| "--sim-targets".to_owned()));
            arguments.extend(flatten_args(pairs));
            (PROXY, arguments)
        }
    }
}

fn flatten_args(pairs: Vec<(&str, String)>) -> impl Iterator<Item = String> {
    pairs.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value])
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: Host = Host { cpu_units: 4096, memory_mib: 9000 };

    fn wanted(controllers: usize, agents: usize) -> DevOptions {
        DevOptions { controllers: Some(controllers), agents: Some(agents), ..DevOptions::default() }
    }

    #[test]
    fn agents_share_the_host_and_get_zones_round_robin() {
        let state =
            new_state(&DevOptions { zones: vec!["x".into(), "y".into()], ..wanted(1, 3) }, HOST, |port| port);
        let agents: Vec<_> = state.agents().map(|agent| (agent.name.clone(), agent.kind.clone())).collect();
        let agent = |zone: &str| Kind::Agent { zone: zone.to_owned(), cpu_units: 1365, memory_mib: 3000 };
        assert_eq!(
            agents,
            [
                ("agent-1".to_owned(), agent("x")),
                ("agent-2".to_owned(), agent("y")),
                ("agent-3".to_owned(), agent("x"))
            ]
        );
    }

    #[test]
    fn ports_that_are_taken_are_not_used() {
        let state = new_state(&wanted(3, 0), HOST, |port| if port == 7410 { 50_000 } else { port });
        assert_eq!(state.endpoints(), ["127.0.0.1:7400", "127.0.0.1:50000", "127.0.0.1:7420"]);
    }

    #[test]
    fn the_first_controller_bootstraps_and_the_others_join() {
        let state = new_state(&wanted(3, 1), HOST, |port| port);
        let line = |index: usize| {
            let (binary, arguments) = command(&state, &state.members[index], Path::new("/d"));
            format!("{binary} {}", arguments.join(" "))
        };
        assert_eq!(
            line(0),
            "berth-controller --identity /d/controller.json --data-dir /d/controller-1 --ready-file \
             /d/controller-1.ready.json --bootstrap --aws-trust-loopback --listen 127.0.0.1:7400 \
             --advertise 127.0.0.1:7400 --ops-listen 127.0.0.1:7401 --aws-listen 127.0.0.1:7402 --traffic-addresses 127.1.0.0/24"
        );
        assert!(line(1).ends_with("--join 127.0.0.1:7400,127.0.0.1:7420"), "{}", line(1));
        assert_eq!(
            line(3),
            "berth-agent --identity /d/agent.json --data-dir /d/agent-1 --ready-file /d/agent-1.ready.json \
             --controllers 127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420 --zone a --host-name agent-1 --cpu-units 4096 --memory-mib 9000 \
             --runtime docker --ops-listen 127.0.0.1:0"
        );
    }

    #[test]
    fn an_existing_cluster_is_not_reshaped() {
        let state = new_state(&wanted(1, 2), HOST, |port| port);
        assert!(check_same(&state, &DevOptions::default()).is_ok());
        assert!(check_same(&state, &wanted(1, 2)).is_ok());
        let failure = check_same(&state, &wanted(3, 2)).expect_err("the number of controllers differs");
        assert_eq!(failure.message, "a dev cluster already exists, and it has 1 controller, not 3");
    }

    #[test]
    fn parses_total_memory_from_meminfo() {
        assert_eq!(memory_total_mib("MemTotal:       24689652 kB\nMemFree: 1 kB\n"), Some(24_110));
        assert_eq!(memory_total_mib(""), None);
    }
}
