//! The health of a host's container runtime, proxy, network and disks, as its agent reports it, and the
//! leader's verdict on the host ([`Verdict`]).
//!
//! An impaired instance gets no new tasks. Its existing tasks may still be healthy, because containers usually keep
//! running while their runtime hangs. Faults of the network and of starts rest on weaker evidence, so placement may
//! overrule them ([`FaultKind`]).

use berth_proto::agent::v1 as wire;
use serde::{Deserialize, Serialize};

use crate::core::id::ServiceKey;
use crate::core::time::Timestamp;
use crate::ecs::limits::FAULT_MESSAGE_BYTES;

mod verdict;

pub use verdict::{EXCEPTIONS_LEVEL, FailedCheck, LEVEL, Verdict, Withdrawal};

/// The feature level from which a silent instance is recorded as such.
pub const SILENCE_LEVEL: u32 = 35;

/// The stored health of an instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// The results of the latest health checks.
    pub checks: Checks,
    /// The time at which the container runtime's health last changed.
    pub runtime_changed_at: Option<Timestamp>,
    /// The time at which the proxy's health last changed.
    pub proxy_changed_at: Option<Timestamp>,
    /// The faults that the host's own agent reports: at most one of each kind, sorted by kind.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<Fault>,
    /// The time at which a fault last began or ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub faults_changed_at: Option<Timestamp>,
    /// The time at which a fault of the network last ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_recovered_at: Option<Timestamp>,
    /// This host's checks of other hosts that fail.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_checks: Vec<FailedCheck>,
    /// The time at which a check of a path last began or ceased to fail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paths_changed_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Verdict::is_well")]
    pub verdict: Verdict,
    /// Since when some or all of the host's tasks have been withdrawn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withdrawn_at: Option<Timestamp>,
    /// Whether the host misses its heartbeats, and has not been declared lost yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_silent: bool,
}

/// Something that is wrong with a host, and that would make tasks fail through no fault of their own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    pub kind: FaultKind,
    /// What is wrong, and the cure: one line of at most [`FAULT_MESSAGE_BYTES`].
    pub message: String,
}

/// The part of a host that has a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FaultKind {
    /// Traffic of tasks does not pass between this host and others. It keeps away the tasks that depend on such
    /// traffic, unless no host without a fault could run them.
    Network,
    /// Tasks fail to start for a reason of the host. It keeps tasks away, unless no host without a fault could run them.
    Starts,
    /// A file system that tasks need is full, or nearly so. It keeps all tasks away.
    Disk,
    /// A file system that tasks need hangs, or rejects writes. It keeps all tasks away.
    Writes,
    /// The host no longer has the address at which other hosts know it. It keeps tasks away like `Network`.
    Address,
    /// Other hosts no longer reach a public port of this host. It keeps no task away.
    PublicPort,
}

/// The results of an agent's health checks. The default is healthy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checks {
    /// The container runtime does not respond, or cannot start containers.
    pub is_runtime_impaired: bool,
    /// The proxy's fault, or `None` if it has none.
    pub proxy: Option<ProxyFault>,
}

/// A fault of a host's proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProxyFault {
    /// The proxy process is running but does not respond.
    Unresponsive,
    /// The proxy process has exited. The host still gets tasks, like any host without a proxy.
    Stopped,
}

/// The unhealthy component that prevents an instance from getting new tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Impairment {
    /// The container runtime.
    Runtime,
    /// The host's proxy is impaired.
    Proxy,
    /// The host has a fault of this kind.
    Fault(FaultKind),
}

// === impl Health ===

impl Health {
    /// Returns whether the instance has never failed a health check.
    pub fn is_initial(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether anything is wrong with the host.
    pub fn is_impaired(&self) -> bool {
        self.checks != Checks::default() || self.all_faults().next().is_some()
    }

    /// Returns what prevents the instance from getting any new task, if anything.
    pub fn impairment(&self) -> Option<Impairment> {
        let disk = || self.fault(FaultKind::Writes).or_else(|| self.fault(FaultKind::Disk));
        self.checks.impairment().or_else(|| disk().map(|it| Impairment::Fault(it.kind)))
    }

    /// Returns whether containers may neither start nor stop on the host.
    pub fn is_stuck(&self) -> bool {
        self.checks.is_runtime_impaired || self.fault(FaultKind::Writes).is_some()
    }

    /// Returns whether other hosts may be unable to reach the host's tasks.
    pub fn is_cut_off(&self) -> bool {
        self.all_faults().any(|fault| matches!(fault.kind, FaultKind::Network | FaultKind::Address))
    }

    /// Returns whether the host is well, but cannot reach a service that this one may call.
    pub fn lacks_peers_of(&self, service: &ServiceKey) -> bool {
        self.verdict.withdrawal != Withdrawal::Tasks && self.verdict.avoids(service)
    }

    /// Returns the faults that the host reports, and those that the checks between hosts show.
    pub fn all_faults(&self) -> impl Iterator<Item = &Fault> {
        self.faults.iter().chain(&self.verdict.faults)
    }

    /// Returns the host's fault of this kind, if it has one.
    pub fn fault(&self, kind: FaultKind) -> Option<&Fault> {
        self.all_faults().find(|fault| fault.kind == kind)
    }

    /// Returns the fault that should keep a task away if another host can run it. A fault of the network counts only if
    /// the task `uses_network`.
    pub fn deterrent(&self, uses_network: bool, service: Option<&ServiceKey>) -> Option<FaultKind> {
        let is_cut_off = self.is_cut_off() || service.is_some_and(|key| self.lacks_peers_of(key));
        let network = || (uses_network && is_cut_off).then_some(FaultKind::Network);
        self.fault(FaultKind::Starts).map(|fault| fault.kind).or_else(network)
    }

    /// Returns whether the host's faults are of the same kinds as `faults`, whatever their messages.
    pub fn has_kinds_of(&self, faults: &[Fault]) -> bool {
        self.faults.iter().map(|fault| fault.kind).eq(faults.iter().map(|fault| fault.kind))
    }

    /// Describes everything that is wrong with the host, for operators. Empty if it is healthy.
    pub fn fault_messages(&self) -> Vec<String> {
        let runtime = self.checks.is_runtime_impaired.then_some(Impairment::Runtime.message());
        let checks = runtime.into_iter().chain(self.checks.proxy.map(ProxyFault::message));
        checks.map(str::to_owned).chain(self.all_faults().map(|fault| fault.message.clone())).collect()
    }
}

// === impl Fault ===

impl Fault {
    /// Creates a fault from untrusted text, which becomes one bounded line without control characters.
    pub fn new(kind: FaultKind, message: &str) -> Self {
        let is_gap = |it: char| {
            it.is_whitespace()
                || it.is_control()
                // These change the direction of the text that follows.
                || matches!(it, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
        };
        let mut line = String::new();
        for word in message.split(is_gap).filter(|word| !word.is_empty()) {
            for letter in word.chars().chain([' ']) {
                if line.len() + letter.len_utf8() > FAULT_MESSAGE_BYTES {
                    return Self { kind, message: line.trim_end().to_owned() };
                }
                line.push(letter);
            }
        }
        let message = if line.is_empty() { kind.summary() } else { line.trim_end() };
        Self { kind, message: message.to_owned() }
    }

    /// Returns the faults in an agent's report, as they are stored. Kinds that only a newer agent knows are left out.
    pub fn all_of(health: &wire::HostHealth) -> Vec<Self> {
        let kinds = [
            (FaultKind::Network, wire::host_fault::Kind::Network),
            (FaultKind::Starts, wire::host_fault::Kind::Starts),
            (FaultKind::Disk, wire::host_fault::Kind::Disk),
            (FaultKind::Writes, wire::host_fault::Kind::Writes),
            (FaultKind::Address, wire::host_fault::Kind::Address),
        ];
        let reported = kinds.into_iter().filter_map(|(kind, on_wire)| {
            let fault = health.faults.iter().find(|fault| fault.kind() == on_wire)?;
            Some(Self::new(kind, &fault.message))
        });
        reported.collect()
    }
}

// === impl FaultKind ===

impl FaultKind {
    /// Returns a short description that fits every fault of this kind.
    pub const fn summary(self) -> &'static str {
        match self {
            Self::Network => "the network between hosts has a fault",
            Self::Starts => "tasks fail to start on the host",
            Self::Disk => "the host's disk is full",
            Self::Writes => "the host's disk takes no writes",
            Self::Address => "the host has lost its address",
            Self::PublicPort => "a public port of the host cannot be reached",
        }
    }

    /// Returns the lowest feature level at which a fault of this kind can be stored.
    pub const fn level(self) -> u32 {
        match self {
            Self::Network | Self::Starts | Self::Disk => 19,
            Self::Writes | Self::Address | Self::PublicPort => LEVEL,
        }
    }
}

// === impl Checks ===

impl Checks {
    /// Returns the component that prevents the instance from getting new tasks, if any.
    pub fn impairment(self) -> Option<Impairment> {
        if self.is_runtime_impaired {
            return Some(Impairment::Runtime);
        }
        (self.proxy == Some(ProxyFault::Unresponsive)).then_some(Impairment::Proxy)
    }
}

impl From<&wire::HostHealth> for Checks {
    fn from(message: &wire::HostHealth) -> Self {
        let proxy = match message.proxy() {
            wire::host_health::Proxy::Unspecified => None,
            wire::host_health::Proxy::Unresponsive => Some(ProxyFault::Unresponsive),
            wire::host_health::Proxy::Stopped => Some(ProxyFault::Stopped),
        };
        Self { is_runtime_impaired: message.is_runtime_impaired, proxy }
    }
}

// === impl ProxyFault ===

impl ProxyFault {
    /// Returns a description of the fault for operators.
    pub const fn message(self) -> &'static str {
        match self {
            Self::Unresponsive => "berth-proxy is not responding",
            Self::Stopped => "berth-proxy is not running",
        }
    }
}

// === impl Impairment ===

impl Impairment {
    /// Returns a description of the impairment for operators.
    pub const fn message(self) -> &'static str {
        match self {
            Self::Runtime => "the container runtime is not responding",
            Self::Proxy => ProxyFault::Unresponsive.message(),
            Self::Fault(kind) => kind.summary(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_becomes_one_bounded_line() {
        let stored = |text: &str| Fault::new(FaultKind::Disk, text).message;
        assert_eq!(stored(" no\n\tspace\u{1b}[2J\u{202e}left "), "no space [2J left");
        assert_eq!(stored("\n"), "the host's disk is full");
        assert_eq!(stored(&"é".repeat(1_000)).len(), FAULT_MESSAGE_BYTES);
        let long = stored(&"word ".repeat(1_000));
        assert_eq!(stored(&long), long);
    }

    #[test]
    fn a_report_keeps_one_fault_of_each_known_kind() {
        let fault = |kind: i32, message: &str| wire::HostFault { kind, message: message.to_owned() };
        let faults = vec![fault(3, "full"), fault(99, "new"), fault(1, "cut off"), fault(3, "again")];
        let stored = Fault::all_of(&wire::HostHealth { faults, ..wire::HostHealth::default() });
        assert_eq!(stored, [Fault::new(FaultKind::Network, "cut off"), Fault::new(FaultKind::Disk, "full")]);
    }
}
