//! The health of a host's container runtime and proxy, as its agent reports it.
//!
//! An impaired instance gets no new tasks. Its existing tasks may still be healthy, because containers usually keep
//! running while their runtime hangs.

use berth_proto::agent::v1 as wire;
use serde::{Deserialize, Serialize};

use crate::core::time::Timestamp;

/// The stored health of an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// The results of the latest health checks.
    pub checks: Checks,
    /// The time at which the container runtime's health last changed.
    pub runtime_changed_at: Option<Timestamp>,
    /// The time at which the proxy's health last changed.
    pub proxy_changed_at: Option<Timestamp>,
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
}

// === impl Health ===

impl Health {
    /// Whether no check has ever failed.
    pub fn is_initial(&self) -> bool {
        *self == Self::default()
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

impl From<wire::HostHealth> for Checks {
    fn from(message: wire::HostHealth) -> Self {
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
        }
    }
}
