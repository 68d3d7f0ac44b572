//! Parses and validates a container's fault injection request into an [`FaultRequest`], with the error messages of ECS. Does
//! no I/O.

use std::fmt;
use std::net::IpAddr;

use berth_types::core::cidr;
use ipnet::IpNet;
use serde::Deserialize;

use crate::limits::{FAULT_DELAY_MS, FAULT_SOURCES};

/// A validated request to start, stop or check a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FaultRequest {
    Start(Fault),
    Stop(FaultId),
    Status(FaultId),
}

/// A network fault with all its parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Drops packets to a port, except those exchanged with the `spared` addresses.
    BlackholePort { port: Port, spared: Vec<Source> },
    /// Delays or drops packets to certain destinations.
    Impairment(Impairment),
}

/// A latency or packet loss fault, which affects outgoing packets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Impairment {
    pub(super) effect: Effect,
    /// The destinations whose packets are affected.
    pub(super) sources: Vec<Source>,
    /// The destinations that are exempt, even if they are in `sources`.
    pub(super) exempt: Vec<Source>,
    /// The percentage of connections that are affected.
    pub(super) flows_percent: u8,
}

/// The effect that an [`Impairment`] has on packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Latency { delay_ms: u64, jitter_ms: u64 },
    PacketLoss { percent: u8 },
}

/// Identifies a running fault in stop and status requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultId {
    /// A fault that drops the traffic of one port. Each port's fault is separate.
    Port(Port),
    Latency,
    PacketLoss,
}

/// The direction, protocol and port number that a blackhole fault applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Port {
    pub(super) traffic: Traffic,
    /// `tcp` or `udp`.
    pub(super) protocol: &'static str,
    pub(super) number: u16,
}

/// The direction of packets, from the task's point of view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Traffic {
    Ingress,
    Egress,
}

/// An IP address or CIDR block that a fault applies to. ECS calls it a "source" for both incoming and outgoing packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Source(IpNet);

/// The names of the fault types in the request paths of ECS.
const BLACKHOLE_PORT: &str = "network-blackhole-port";
const LATENCY: &str = "network-latency";
const PACKET_LOSS: &str = "network-packet-loss";

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct BlackholeRequest {
    port: Option<u16>,
    protocol: Option<String>,
    traffic_type: Option<String>,
    #[serde(default)]
    sources_to_filter: Option<Vec<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct LatencyRequest {
    delay_milliseconds: Option<u64>,
    jitter_milliseconds: Option<u64>,
    #[serde(flatten)]
    affected: AffectedTraffic,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PacketLossRequest {
    loss_percent: Option<u64>,
    #[serde(flatten)]
    affected: AffectedTraffic,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AffectedTraffic {
    sources: Option<Vec<String>>,
    sources_to_filter: Option<Vec<String>>,
    flows_percent: Option<i64>,
}

/// Returns the name of a fault injection request for responses and logs, or `None` if the URL path segments `kind` and
/// `step` are not valid.
pub(crate) fn title(kind: &str, step: &str) -> Option<String> {
    let step = match step {
        "start" | "stop" => step,
        "status" => "check status",
        _ => return None,
    };
    [BLACKHOLE_PORT, LATENCY, PACKET_LOSS].contains(&kind).then(|| format!("{step} {kind}"))
}

/// Parses a fault request. `kind` and `step` must be path segments that [`title`] accepts.
pub(crate) fn parse(kind: &str, step: &str, body: &[u8]) -> Result<FaultRequest, String> {
    let subject = match kind {
        BLACKHOLE_PORT => {
            let (port, spared) = blackhole(&read(body)?)?;
            if step == "start" {
                return Ok(FaultRequest::Start(Fault::BlackholePort { port, spared }));
            }
            FaultId::Port(port)
        }
        // As in ECS, the body of a stop or status request for latency or packet loss is ignored.
        _ if step != "start" => {
            if kind == LATENCY {
                FaultId::Latency
            } else {
                FaultId::PacketLoss
            }
        }
        LATENCY => return latency(&read(body)?).map(FaultRequest::Start),
        _ => return packet_loss(&read(body)?).map(FaultRequest::Start),
    };
    Ok(if step == "stop" { FaultRequest::Stop(subject) } else { FaultRequest::Status(subject) })
}

fn read<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, String> {
    if body.trim_ascii().is_empty() {
        return Err("required request body is missing".to_owned());
    }
    serde_json::from_slice(body).map_err(|error| error.to_string())
}

fn blackhole(request: &BlackholeRequest) -> Result<(Port, Vec<Source>), String> {
    let text = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
    let number = required(request.port, "Port")?;
    let protocol = required(text(&request.protocol), "Protocol")?;
    let traffic = required(text(&request.traffic_type), "TrafficType")?;
    let protocol = match protocol.as_str() {
        "tcp" => "tcp",
        "udp" => "udp",
        other => return Err(invalid(other, "Protocol")),
    };
    let traffic = match traffic.as_str() {
        "ingress" => Traffic::Ingress,
        "egress" => Traffic::Egress,
        other => return Err(invalid(other, "TrafficType")),
    };
    let spared = sources(request.sources_to_filter.as_deref(), "SourcesToFilter")?;
    Ok((Port { traffic, protocol, number }, spared))
}

fn latency(request: &LatencyRequest) -> Result<Fault, String> {
    let delay_ms = required(request.delay_milliseconds, "DelayMilliseconds")?;
    let jitter_ms = required(request.jitter_milliseconds, "JitterMilliseconds")?;
    if (delay_ms, jitter_ms) == (0, 0) {
        return Err("required either DelayMilliseconds or JitterMilliseconds to be non-zero".to_owned());
    }
    for (value, name) in [(delay_ms, "DelayMilliseconds"), (jitter_ms, "JitterMilliseconds")] {
        if value > FAULT_DELAY_MS {
            return Err(invalid(value, name));
        }
    }
    impairment(Effect::Latency { delay_ms, jitter_ms }, &request.affected)
}

fn packet_loss(request: &PacketLossRequest) -> Result<Fault, String> {
    let requested = required(request.loss_percent, "LossPercent")?;
    let percent = percent(requested).ok_or_else(|| invalid(requested, "LossPercent"))?;
    impairment(Effect::PacketLoss { percent }, &request.affected)
}

fn impairment(effect: Effect, affected_traffic: &AffectedTraffic) -> Result<Fault, String> {
    let named = affected_traffic.sources.as_deref().filter(|sources| !sources.is_empty());
    let named = sources(Some(required(named, "Sources")?), "Sources")?;
    let exempt = sources(affected_traffic.sources_to_filter.as_deref(), "SourcesToFilter")?;
    let flows_percent = match affected_traffic.flows_percent {
        None => 100,
        // ECS spells this parameter with a lower-case initial in the error message.
        Some(requested) => percent(requested).ok_or_else(|| invalid(requested, "flowsPercent"))?,
    };
    Ok(Fault::Impairment(Impairment { effect, sources: named, exempt, flows_percent }))
}

fn percent(number: impl TryInto<u8>) -> Option<u8> {
    number.try_into().ok().filter(|percent| (1..=100).contains(percent))
}

fn sources(texts: Option<&[String]>, name: &str) -> Result<Vec<Source>, String> {
    let texts = texts.unwrap_or_default();
    if texts.len() > FAULT_SOURCES {
        return Err(format!("{name} has {} entries; the limit is {FAULT_SOURCES}", texts.len()));
    }
    texts.iter().map(|text| Source::parse(text).ok_or_else(|| invalid(text, name))).collect()
}

fn required<T>(value: Option<T>, name: &str) -> Result<T, String> {
    value.ok_or_else(|| format!("required parameter {name} is missing"))
}

fn invalid(value: impl fmt::Display, name: &str) -> String {
    format!("invalid value {value} for parameter {name}")
}

// === impl Fault ===

impl Fault {
    /// Returns the identifier by which this fault is stopped or checked.
    pub(super) fn id(&self) -> FaultId {
        match self {
            Self::BlackholePort { port, .. } => FaultId::Port(*port),
            Self::Impairment(impairment) => match impairment.effect {
                Effect::Latency { .. } => FaultId::Latency,
                Effect::PacketLoss { .. } => FaultId::PacketLoss,
            },
        }
    }
}

// === impl Source ===

impl Source {
    /// Returns a `Source` that matches exactly one IP address.
    pub(super) fn of(address: IpAddr) -> Self {
        Self(address.into())
    }

    /// Parses an IP address or a CIDR block.
    fn parse(text: &str) -> Option<Self> {
        // ECS rejects a CIDR prefix length with a plus sign.
        let block = cidr::parse(text).filter(|_| !text.contains('+'));
        block.map(Self).or_else(|| text.parse().ok().map(Self::of))
    }

    /// Returns the nftables name of the address family.
    pub(super) fn family(&self) -> &'static str {
        if self.0.addr().is_ipv4() { "ip" } else { "ip6" }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[cfg(test)]
mod tests;
