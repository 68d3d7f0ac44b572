//! Looks for what would make a plan fail halfway, or leave an installation that works badly. It changes nothing.

use std::net::Ipv4Addr;

use base64::Engine as _;
use serde::Deserialize;

use super::host::{Facts, Host, all, each};
use super::plan::{Changes, ENCRYPTION, Plan, Step};
use crate::cmd::debugging::doctor::LONGEST_ROUND_TRIP_MS;
use crate::cmd::debugging::doctor::{Packet, Rules, opening};
use crate::failure::Failure;
use crate::profile::DEFAULT_PORT;

/// Less than a VM of 1 GiB reports. Docker, Berth and the system need about half of this.
const MEMORY_MIN_MIB: u64 = 700;
/// Installing Docker with apt or dnf needs about this much.
const AVAILABLE_MEMORY_MIN_MIB: u64 = 200;

/// What `host.sh survey` prints.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Survey {
    memory_mib: Option<u64>,
    available_memory_mib: Option<u64>,
    /// The program that holds a lock of apt, dpkg or rpm.
    lock_holder: String,
    /// `iptables -S`, in Base64.
    iptables: String,
    /// `nft -j list ruleset`, in Base64.
    nftables: String,
    /// The longest round trip to another controller's host.
    round_trip_ms: Option<u64>,
    /// Whether SSH comes from the operator's own address.
    #[serde(skip)]
    is_direct: bool,
}

/// Returns the warnings for each host. Fails if a firewall would keep a new host from working.
pub(super) async fn run(hosts: &[Host], plan: &Plan) -> Result<Vec<Vec<String>>, Failure> {
    let planned: Vec<(&Facts, &Changes)> = hosts.iter().map(|host| &host.facts).zip(&plan.hosts).collect();
    let surveys =
        all(each(hosts.iter().zip(&plan.hosts).map(|(host, own)| survey(host, own, &planned))).await)?;
    all(surveys.iter().enumerate().map(|(index, survey)| judge(survey, index, &planned)).collect())
}

async fn survey(host: &Host, own: &Changes, planned: &[(&Facts, &Changes)]) -> Result<Survey, Failure> {
    // Only a new controller measures, because each probe leaves an error in the log of the peer's sshd.
    let is_new = own.controller.as_ref().is_some_and(|one| matches!(one.step, Step::Bootstrap | Step::Join));
    let targets: Vec<String> = planned
        .iter()
        .filter(|(_, peer)| is_new && peer.controller.is_some() && peer.place != own.place)
        .map(|(facts, peer)| format!("{}:{}", peer.place.address, facts.ssh_port()))
        .collect();
    let words: Vec<&str> = ["survey"].into_iter().chain(targets.iter().map(String::as_str)).collect();
    let survey = host.parse(&host.act("checking the host", &words).await?)?;
    Ok(Survey { is_direct: own.controller.is_some() && host.remote.is_direct().await, ..survey })
}

fn judge(survey: &Survey, index: usize, planned: &[(&Facts, &Changes)]) -> Result<Vec<String>, Failure> {
    let (facts, own) = planned[index];
    let mut warnings = host_warnings(survey, facts);
    warnings.extend(check_firewall(survey, index, planned)?);
    if own.controller.is_none() {
        return Ok(warnings);
    }
    if facts.operator.is_none() && !facts.firewall.is_empty() {
        warnings.push(format!(
            "ssh does not reach it over IPv4, which controllers use. Allow {DEFAULT_PORT}/tcp from this \
             machine's IPv4 address in {}",
            facts.firewall
        ));
    }
    if let Some(ms) = survey.round_trip_ms.filter(|ms| *ms > LONGEST_ROUND_TRIP_MS) {
        warnings.push(format!("the round trip to another controller takes {ms} ms. Above {LONGEST_ROUND_TRIP_MS} ms, requests may time out"));
    }
    Ok(warnings)
}

fn host_warnings(survey: &Survey, facts: &Facts) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(mib) = survey.memory_mib.filter(|mib| *mib < MEMORY_MIN_MIB) {
        warnings.push(format!(
            "it has only {mib} MiB of memory, which leaves little for tasks. Use 1 GiB or more"
        ));
    } else if let Some(mib) = survey.available_memory_mib.filter(|mib| *mib < AVAILABLE_MEMORY_MIN_MIB) {
        warnings
            .push(format!("only {mib} MiB of its memory are available, so the kernel may kill processes"));
    }
    if !survey.lock_holder.is_empty() && facts.needs_package() {
        let holder = &survey.lock_holder;
        warnings
            .push(format!("{holder} is updating packages. The installation waits up to five minutes for it"));
    }
    if facts.engine == "unmanaged" && !facts.live_restore {
        warnings.push(
            "its Docker is not docker.service. Turn on live-restore, and start Docker at boot".to_owned(),
        );
    }
    warnings
}

/// The source, port and protocol of a connection.
type Connection = (Ipv4Addr, u16, &'static str);

/// Returns the connections that the host must accept from now on, because it or its peer is new.
fn new_connections(index: usize, planned: &[(&Facts, &Changes)]) -> Vec<Connection> {
    let (facts, own) = planned[index];
    let flags = planned.iter().find_map(|(_, changes)| Some(&changes.controller.as_ref()?.flags));
    let overlay = match flags {
        Some(flags) if flags.get(ENCRYPTION).is_some() => Some((7412, "udp")),
        Some(flags) if flags.get("--task-network-routes").is_none() => Some((4789, "udp")),
        _ => None,
    };
    let control =
        own.controller.as_ref().and_then(|one| Some((one.address.rsplit(':').next()?.parse().ok()?, "tcp")));
    let mut connections = Vec::new();
    for (peer_facts, peer) in planned {
        let is_new = facts.agent_flags.is_empty() || peer_facts.agent_flags.is_empty();
        if is_new && peer.place != own.place && !peer.place.behind_nat && !own.place.behind_nat {
            let ports = control.into_iter().chain(overlay);
            connections.extend(ports.map(|(port, protocol)| (peer.place.address, port, protocol)));
        }
    }
    connections
}

/// Fails if the installation is certain to fail. Otherwise, returns a warning if the operator may be blocked.
fn check_firewall(
    survey: &Survey,
    index: usize,
    planned: &[(&Facts, &Changes)],
) -> Result<Option<String>, Failure> {
    let ((facts, own), rules) = (planned[index], survey.rules());
    let mut commands = Vec::new();
    add_openings(&mut commands, &rules, facts, own.place.address, &new_connections(index, planned));
    let mut is_certain = !commands.is_empty();
    let is_operators_machine = facts.addresses().iter().any(|(_, net)| Some(net.addr()) == facts.operator);
    if let Some(controller) = own.controller.as_ref().filter(|_| !is_operators_machine) {
        // The operator connects to the address that SSH uses, which may be on another link.
        let destination: Option<Ipv4Addr> =
            facts.connection.split(' ').nth(2).and_then(|text| text.parse().ok());
        let connection = (facts.operator.unwrap_or(Ipv4Addr::UNSPECIFIED), DEFAULT_PORT, "tcp");
        add_openings(&mut commands, &rules, facts, destination.unwrap_or(own.place.address), &[connection]);
        is_certain |= survey.is_direct && destination.is_some() && controller.step == Step::Bootstrap;
    }
    if commands.is_empty() {
        return Ok(None);
    }
    let commands = commands.join("\n").replace(" 0.0.0.0/32", " YOUR_ADDRESS");
    let cure = format!("Run this there, and add it to the rules that load at boot:\n{commands}");
    if is_certain {
        return Err(Failure::rejected(format!("{}: its firewall blocks Berth's ports. {cure}", facts.name))
            .hint("nothing was installed. Berth opens ports only in ufw and firewalld"));
    }
    Ok(Some(format!("its firewall may block this machine from the controller. {cure}")))
}

/// Adds the commands that admit the connections, except for the firewall that the plan opens.
fn add_openings(
    commands: &mut Vec<String>,
    rules: &Rules,
    facts: &Facts,
    destination: Ipv4Addr,
    connections: &[Connection],
) {
    let Some((link, network)) = facts.addresses().into_iter().find(|(_, net)| net.addr() == destination)
    else {
        return;
    };
    for &(source, port, protocol) in connections {
        let packet = Packet { link, source, destination, protocol, port };
        for dropped in rules.drops(&packet) {
            let (tool, mut lines) = opening(rules, &[network], &dropped, &packet);
            lines.retain(|line| tool != facts.firewall && !commands.contains(line));
            commands.extend(lines);
        }
    }
}

// === impl Survey ===

impl Survey {
    fn rules(&self) -> Rules {
        let decode = |text: &str| {
            let bytes = base64::engine::general_purpose::STANDARD.decode(text).ok()?;
            String::from_utf8(bytes).ok().filter(|text| !text.is_empty())
        };
        let nftables = decode(&self.nftables).and_then(|text| serde_json::from_str(&text).ok());
        Rules { filter: decode(&self.iptables), nat: None, nftables }
    }
}

#[cfg(test)]
mod tests;
