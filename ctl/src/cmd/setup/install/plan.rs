//! Decides what `berth install` changes on each host. It does no I/O.
//!
//! The plan follows from what is on the hosts, so a second run plans only what the first left undone.

use base64::Engine as _;
use serde_json::{Map, Value};

use super::address::{self, Place, TASK_RANGES};
use super::host::Facts;
use crate::failure::Failure;
use crate::profile::DEFAULT_PORT;
use crate::server_flags::Flags;

pub(super) const ENCRYPTION: &str = "--task-network-encryption";
/// The settings that a new controller takes over from the others, because they must agree.
const SHARED_FLAGS: [&str; 9] = [
    "--task-network",
    "--task-network-block",
    "--task-network-overlay",
    "--task-network-routes",
    ENCRYPTION,
    "--traffic-domain",
    "--traffic-addresses",
    "--regions",
    "--election-timeout",
];
const ANYONE: &str = "0.0.0.0/0";

/// What the plan is made from. `places` and `zones` have one element for each host.
pub(super) struct Situation<'a> {
    pub(super) hosts: Vec<&'a Facts>,
    pub(super) places: Vec<Place>,
    pub(super) zones: Vec<Option<String>>,
    pub(super) domain: Option<&'a str>,
    /// Whether the installation is known to have had a controller.
    pub(super) bootstrapped: bool,
    /// The addresses of the controllers, if one responded.
    pub(super) members: Option<Vec<String>>,
    /// The hosts of the installation that SSH does not reach now.
    pub(super) absent: Vec<Place>,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) hosts: Vec<Changes>,
    /// The addresses of all controllers, once the plan is carried out.
    pub(super) controllers: Vec<String>,
}

/// The changes to one host.
#[derive(Debug)]
pub(super) struct Changes {
    pub(super) place: Place,
    pub(super) zone: Option<String>,
    /// The distribution's packages that are missing.
    pub(super) tools: Vec<&'static str>,
    /// Docker's new configuration.
    pub(super) daemon_json: Option<String>,
    /// Firewall rules, as `SOURCE,PORT/PROTOCOL`.
    pub(super) openings: Vec<String>,
    pub(super) controller: Option<Controller>,
}

#[derive(Debug)]
pub(super) struct Controller {
    pub(super) address: String,
    /// Never has `--bootstrap`.
    pub(super) flags: Flags,
    pub(super) step: Step,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Creates the installation.
    Bootstrap,
    /// Is new, or has lost its data.
    Join,
    /// Has its data, and is started if it does not run.
    Keep,
    /// Has its data, and restarts for new settings.
    Reconfigure,
    /// Has its data, and restarts together with the others, because they look for each other at former addresses.
    Reunite,
}

/// Rejects hosts on which Berth cannot run, or that would be mistaken for each other.
pub(super) fn check(hosts: &[&Facts]) -> Result<(), Failure> {
    let mut problems = Vec::new();
    for (index, facts) in hosts.iter().enumerate() {
        let mut note = |is_wrong: bool, problem: &str| {
            if is_wrong {
                problems.push(format!("{}: {problem}", facts.name));
            }
        };
        note(facts.system != "Linux" || !facts.systemd, "it does not run Linux with systemd");
        note(
            !["x86_64", "aarch64"].contains(&facts.architecture.as_str()),
            &format!("Berth runs on x86_64 and aarch64, not on {}", facts.architecture),
        );
        note(
            facts.installation.is_empty() && hosts[..index].iter().any(|other| other.name == facts.name),
            "two hosts have this name; rename one with `hostnamectl set-hostname NAME`",
        );
        note(
            facts.engine == "podman" && facts.needs_package(),
            "its `docker` is Podman, which Berth does not support; remove the package podman-docker",
        );
        note(
            facts.engine == "snap" && facts.needs_package(),
            "its Docker is a snap, which cannot mount the files of tasks; save its volumes, and run `snap \
             remove docker`",
        );
        note(
            facts.controller_data && facts.installation.is_empty(),
            "it has a controller's data without its keys; restore /etc/berth, or move \
             /var/lib/private/berth-controller away",
        );
    }
    if problems.is_empty() {
        Ok(())
    } else {
        Err(Failure::usage(problems.join("\n")).hint("nothing was installed"))
    }
}

// === impl Situation ===

impl Situation<'_> {
    pub(super) fn plan(&self) -> Result<Plan, Failure> {
        let is_new = self.is_new()?;
        let chosen = self.controller_hosts();
        let mut controllers = self.members.clone().unwrap_or_default();
        for address in chosen.iter().map(|index| self.controller_address(*index)) {
            if !controllers.contains(&address) {
                controllers.push(address);
            }
        }
        let shared = self.shared_flags(is_new)?;
        let mut hosts = Vec::new();
        for (index, facts) in self.hosts.iter().enumerate() {
            let is_first = is_new && chosen.first() == Some(&index);
            let controller =
                chosen.contains(&index).then(|| self.controller(index, is_first, &shared, &controllers));
            hosts.push(Changes {
                place: self.places[index],
                zone: self.zones[index].clone(),
                tools: tools(facts, shared.get(ENCRYPTION).is_some())?,
                daemon_json: daemon_json(facts)?,
                openings: self.openings(index, controller.is_some()),
                controller,
            });
        }
        Ok(Plan { hosts, controllers })
    }

    /// Whether the installation has yet to be created. Any trace of an earlier one rules that out: a second installation
    /// with the same keys would tell the agents to stop all their tasks.
    fn is_new(&self) -> Result<bool, Failure> {
        let has_joined = |facts: &&Facts| !facts.agent_flags.is_empty() && !facts.installation.is_empty();
        if !self.bootstrapped && self.members.is_none() && !self.hosts.iter().any(has_joined) {
            if !self.absent.is_empty() {
                return Err(Failure::usage(
                    "an earlier run may have started a controller on a host that SSH does not reach",
                )
                .hint("make the host reachable, or start afresh with --profile NAME"));
            }
            return Ok(true);
        }
        let has_state = |facts: &&Facts| facts.controller_data && !facts.controller_flags.is_empty();
        if self.members.is_none() && !self.hosts.iter().any(has_state) {
            return Err(Failure::rejected(
                "no controller of this installation responds, and no host has a controller's data",
            )
            .hint(
                "start a controller that has the data, or restore a backup (docs/operate/controllers.md). To start \
                 afresh, run `berth uninstall --delete-data` first",
            ));
        }
        Ok(false)
    }

    fn controller_address(&self, index: usize) -> String {
        let own = || format!("{}:{DEFAULT_PORT}", self.places[index].address);
        self.hosts[index].advertised().map_or_else(own, str::to_owned)
    }

    /// Returns the hosts that run controllers: one, or three once three hosts can.
    fn controller_hosts(&self) -> Vec<usize> {
        let is_configured = |index: &usize| !self.hosts[*index].controller_flags.is_empty();
        let mut eligible: Vec<usize> =
            (0..self.hosts.len()).filter(|index| !self.places[*index].behind_nat).collect();
        let wanted = if eligible.len() >= 3 { 3 } else { 1 };
        let is_member = |index: &usize| match &self.members {
            Some(members) => members.contains(&self.controller_address(*index)),
            None => is_configured(index),
        };
        let mut chosen: Vec<usize> = eligible.iter().copied().filter(is_member).collect();
        let elsewhere = match &self.members {
            Some(members) => members.len().saturating_sub(chosen.len()),
            // Without a response, an absent host may be a controller.
            None => self.absent.len(),
        };
        eligible.retain(|index| !chosen.contains(index));
        while chosen.len() + elsewhere < wanted && !eligible.is_empty() {
            let zone_is_taken =
                |index: &usize| chosen.iter().any(|other| self.zones[*other] == self.zones[*index]);
            eligible.sort_by_key(|index| (!is_configured(index), zone_is_taken(index), *index));
            chosen.push(eligible.remove(0));
        }
        chosen
    }

    fn shared_flags(&self, is_new: bool) -> Result<Flags, Failure> {
        let mut shared = Flags::default();
        let configured: Vec<&Flags> = self
            .hosts
            .iter()
            .map(|facts| &facts.controller_flags)
            .filter(|flags| !flags.is_empty())
            .collect();
        for flag in SHARED_FLAGS {
            if let Some(value) = configured.iter().find_map(|flags| flags.get(flag)) {
                shared.set(flag, value);
            }
        }
        let before = shared.clone();
        if is_new && configured.is_empty() {
            let range = address::task_range(&self.hosts).ok_or_else(|| {
                Failure::usage("every range that Berth knows for tasks overlaps a network of the hosts").hint(
                    "follow docs/reference/manual-installation.md, and give the controllers --task-network",
                )
            })?;
            if range != TASK_RANGES[0] {
                shared.set("--task-network", range);
            }
        }
        // The choice of an operator who installed by hand stands, until a new host needs otherwise.
        let mut added = self.hosts.iter().zip(&self.places).filter(|(facts, _)| facts.agent_flags.is_empty());
        if added.any(|(_, place)| place.behind_nat || address::is_public(place.address)) {
            shared.set(ENCRYPTION, "");
        }
        if let Some(domain) = self.domain {
            shared.set("--traffic-domain", domain);
        }
        let is_here =
            |member: &String| (0..self.hosts.len()).any(|index| self.controller_address(index) == *member);
        let sees_all = self.absent.is_empty() && self.members.iter().flatten().all(is_here);
        if shared != before && !sees_all {
            return Err(Failure::usage(format!(
                "all controllers need the flags `{shared}`, but SSH does not reach every host"
            ))
            .hint("name all hosts of the installation; remove those that are gone with `berth uninstall --lost`"));
        }
        Ok(shared)
    }

    fn controller(&self, index: usize, is_first: bool, shared: &Flags, all: &[String]) -> Controller {
        let (facts, address) = (self.hosts[index], self.controller_address(index));
        let mut flags = facts.controller_flags.clone();
        flags.remove("--bootstrap");
        flags.remove("--restore");
        let before = flags.clone();
        if facts.advertised().is_none() {
            flags.set("--advertise", &address);
        }
        for flag in SHARED_FLAGS {
            if let Some(value) = shared.get(flag) {
                flags.set(flag, value);
            }
        }
        let is_member = self.members.as_ref().is_none_or(|members| members.contains(&address));
        let step = if is_first {
            Step::Bootstrap
        } else if !facts.controller_data || before.is_empty() || !is_member {
            Step::Join
        } else if self.are_scattered(all) {
            Step::Reunite
        } else if flags == before {
            Step::Keep
        } else {
            Step::Reconfigure
        };
        let others: Vec<&str> = all.iter().map(String::as_str).filter(|other| *other != address).collect();
        if step == Step::Bootstrap {
            flags.remove("--join");
        } else if matches!(step, Step::Join | Step::Reunite) && !others.is_empty() {
            flags.set("--join", &others.join(","));
        }
        Controller { address, flags, step }
    }

    /// Returns whether no controller responds, and the `--join` of one names other addresses than they have now.
    fn are_scattered(&self, all: &[String]) -> bool {
        let is_outdated = |facts: &&Facts| {
            let Some(seeds) = facts.controller_flags.get("--join") else { return false };
            let mut others = all.iter().filter(|other| Some(other.as_str()) != facts.advertised());
            others.any(|other| !seeds.split(',').any(|seed| seed == other))
        };
        self.members.is_none() && self.hosts.iter().any(is_outdated)
    }

    fn openings(&self, index: usize, is_controller: bool) -> Vec<String> {
        let facts = self.hosts[index];
        if facts.firewall.is_empty() {
            return Vec::new();
        }
        let mut rules = Vec::new();
        for peer in self.places.iter().chain(&self.absent).filter(|peer| **peer != self.places[index]) {
            // The address from which a host behind NAT connects is unknown, and changes. Both ports authenticate.
            let (source, ports) = if peer.behind_nat {
                (ANYONE.to_owned(), ["7400/tcp", "7412/udp"].as_slice())
            } else {
                (peer.address.to_string(), ["7400/tcp", "7412/udp", "4789/udp", "7413/tcp"].as_slice())
            };
            rules.extend(
                ports.iter().skip(usize::from(!is_controller)).map(|port| format!("{source},{port}")),
            );
        }
        if let Some(operator) = facts.operator.filter(|_| is_controller) {
            rules.push(format!("{operator},7400/tcp"));
        }
        rules.sort();
        rules.dedup();
        rules
    }
}

fn tools(facts: &Facts, encrypts: bool) -> Result<Vec<&'static str>, Failure> {
    check_modules(facts)?;
    let (engine, client) = match facts.distribution.split(' ').next() {
        _ if !facts.uses_dnf() => ("docker.io", "docker-cli"),
        Some("Amazon") => ("docker", "docker"),
        Some("Fedora") => ("moby-engine", "docker-cli"),
        _ => ("docker-ce", "docker-ce-cli"),
    };
    let needs = [
        (facts.engine.is_empty(), engine),
        (!facts.engine.is_empty() && !facts.has("docker"), client),
        (!facts.has("ip"), if facts.uses_dnf() { "iproute" } else { "iproute2" }),
        (!facts.has("iptables"), if facts.uses_dnf() { "iptables-nft" } else { "iptables" }),
        (!facts.has("tar"), "tar"),
        (!facts.has("nft"), "nftables"),
        (encrypts && !facts.has("wg"), "wireguard-tools"),
        (encrypts && !facts.kernel_wireguard && !facts.has("wireguard-go"), "wireguard-go"),
    ];
    let missing: Vec<&'static str> =
        needs.into_iter().filter(|(is_missing, _)| *is_missing).map(|(_, name)| name).collect();
    if !missing.is_empty() && !facts.has("apt-get") && !facts.uses_dnf() {
        return Err(Failure::usage(format!("{} lacks {}", facts.name, missing.join(", "))).hint(format!(
            "install their equivalents for {} and run this again; Berth installs them only with apt or dnf",
            facts.distribution
        )));
    }
    Ok(missing)
}

/// The modules must be those of the running kernel, which the repositories may no longer have, so Berth installs none.
/// A host that has Berth already is not held up.
fn check_modules(facts: &Facts) -> Result<(), Failure> {
    if facts.missing_modules.is_empty() || !facts.installation.is_empty() {
        return Ok(());
    }
    let cure = match facts.distribution.split(' ').next() {
        _ if facts.uses_dnf() => "run `dnf install kernel-modules-extra-$(uname -r)` there",
        Some("Ubuntu") => "run `apt-get install linux-modules-extra-$(uname -r)` there",
        _ => "boot a kernel that has them",
    };
    let message = format!("{} lacks these kernel modules: {}", facts.name, facts.missing_modules.join(", "));
    Err(Failure::usage(message).hint(format!("{cure}, and run this again")))
}

/// Returns Docker's configuration with `live-restore`, unless that is on. Docker would not start with it in a swarm.
fn daemon_json(facts: &Facts) -> Result<Option<String>, Failure> {
    if facts.live_restore || facts.swarm || facts.engine == "unmanaged" {
        return Ok(None);
    }
    let bytes = base64::engine::general_purpose::STANDARD.decode(&facts.daemon_json).unwrap_or_default();
    let mut settings: Map<String, Value> = if bytes.trim_ascii().is_empty() {
        Map::new()
    } else {
        serde_json::from_slice(&bytes).map_err(|error| {
            Failure::usage(format!("{}: reading /etc/docker/daemon.json: {error}", facts.name))
        })?
    };
    settings.insert("live-restore".to_owned(), Value::Bool(true));
    Ok(Some(format!("{:#}\n", Value::Object(settings))))
}

#[cfg(test)]
pub(super) mod tests;
