//! Describes what one round of probes shows about the path to a peer, with the likely cure. Does no I/O.

use std::net::Ipv4Addr;

use berth_proto::agent::v1::PeerCheck;
use serde::Serialize;

use crate::network::mtu::OVERLAY_HEADERS;
use crate::network::{OVERLAY_PORT, TUNNEL_PORT, tunnel};

/// How the packets of tasks travel to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Transport {
    Overlay,
    Wireguard,
    Routes,
}

/// What one round of probes showed about a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Observation {
    /// The size of a full packet.
    pub(super) mtu: usize,
    /// The size of the largest probe that came back over the path of tasks.
    pub(super) largest_reply: Option<usize>,
    /// Whether the peer answered at its own address.
    pub(super) host_replied: bool,
    /// Whether the peer's agent probes this host. It then has the route back, and is neither stopped nor old.
    pub(super) agent_heard: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Status {
    Ok,
    /// Small packets pass, and full ones do not.
    Mtu,
    /// The peer and its agent are alive, but nothing passes on the path of tasks.
    Blocked,
    /// No probe of any kind gets a reply, so the peer may be down.
    Silent,
}

/// The result for one peer, as `/peers` shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct PeerResult {
    pub(super) address: Ipv4Addr,
    block: String,
    transport: Transport,
    pub(super) status: Status,
    mtu: usize,
    passing_bytes: Option<usize>,
    detail: String,
    cure: String,
}

// === impl PeerResult ===

impl PeerResult {
    pub(super) fn new(address: Ipv4Addr, block: String, transport: Transport, seen: Observation) -> Self {
        let Observation { mtu, largest_reply, host_replied, agent_heard } = seen;
        let status = match largest_reply {
            Some(bytes) if bytes >= mtu => Status::Ok,
            Some(_) => Status::Mtu,
            None if host_replied && agent_heard => Status::Blocked,
            None => Status::Silent,
        };
        let passing_bytes = largest_reply.filter(|_| status == Status::Mtu);
        let (detail, cure) = match status {
            Status::Ok => (format!("packets of {mtu} bytes pass"), String::new()),
            Status::Mtu => mtu_advice(transport, mtu, passing_bytes.unwrap_or_default()),
            Status::Blocked => {
                ("the hosts reach each other, but their tasks do not".to_owned(), transport.cure())
            }
            Status::Silent if host_replied => (
                "the host answers, but not on the task network".to_owned(),
                format!("start its agent if it is stopped; otherwise {}", transport.cure()),
            ),
            Status::Silent => (
                "the host does not answer".to_owned(),
                format!(
                    "if it is running, {}; two hosts behind different NATs cannot reach each other",
                    transport.cure()
                ),
            ),
        };
        Self { address, block, transport, status, mtu, passing_bytes, detail, cure }
    }

    /// Returns the result as the controllers get it. They use it only if both agents are running.
    pub(super) fn to_check(&self) -> PeerCheck {
        let failure = match self.status {
            Status::Ok => String::new(),
            Status::Mtu | Status::Blocked => format!("{}. To fix it, {}", self.detail, self.cure),
            Status::Silent => format!(
                "nothing answers there from {}. To fix it, check that address and the link, and {}",
                self.address,
                self.transport.cure()
            ),
        };
        let is_peer_alive = self.status != Status::Silent;
        PeerCheck { block: self.block.clone(), failure, is_peer_alive, ..PeerCheck::default() }
    }
}

// === impl Transport ===

impl Transport {
    /// Returns the likely cure if no packet passes.
    fn cure(self) -> String {
        match self {
            Self::Overlay => format!("allow UDP port {OVERLAY_PORT} between the hosts, in both directions"),
            Self::Wireguard => format!("allow UDP port {TUNNEL_PORT} between the hosts, in both directions"),
            Self::Routes => "turn off the network's source and destination checks, or start the controllers \
                             with --task-network-overlay"
                .to_owned(),
        }
    }

    /// Returns the size of the headers that the transport adds to a task's packet.
    fn overhead_bytes(self) -> usize {
        match self {
            Self::Overlay => OVERLAY_HEADERS as usize,
            Self::Wireguard => tunnel::OVERHEAD_BYTES as usize,
            Self::Routes => 0,
        }
    }
}

fn mtu_advice(transport: Transport, mtu: usize, passing: usize) -> (String, String) {
    if passing <= super::echo::SMALL_BYTES {
        let detail = format!("small packets pass, but those of {mtu} bytes are lost");
        return (
            detail,
            "start the agents with --network-mtu and the MTU of the path between them".to_owned(),
        );
    }
    (
        format!("packets of {passing} bytes pass, but those of {mtu} bytes are lost"),
        format!("start the agents with --network-mtu {}", passing + transport.overhead_bytes()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a peer that is `o`k, has a low `m`TU, is `b`locked, is `d`own, has a `s`topped or old agent, or
    /// `i`gnores pings.
    fn peer(letter: char, transport: Transport) -> PeerResult {
        let (largest_reply, host_replied, agent_heard) = match letter {
            'o' => (Some(1_450), false, false),
            'm' => (Some(1_350), true, true),
            'b' => (None, true, true),
            's' => (None, true, false),
            'i' => (None, false, true),
            _ => (None, false, false),
        };
        let seen = Observation { mtu: 1_450, largest_reply, host_replied, agent_heard };
        PeerResult::new(Ipv4Addr::new(10, 0, 0, 2), String::new(), transport, seen)
    }

    #[test]
    fn a_peer_is_alive_only_if_probes_pass_both_ways() {
        for letter in "ombsid".chars() {
            let check = peer(letter, Transport::Overlay).to_check();
            assert_eq!(
                (check.failure.is_empty(), check.is_peer_alive),
                (letter == 'o', "omb".contains(letter))
            );
        }
    }

    #[test]
    fn a_failure_names_the_cure() {
        for (letter, transport, expected) in [
            ('b', Transport::Overlay, "UDP port 4789"),
            ('b', Transport::Wireguard, "UDP port 7412"),
            ('b', Transport::Routes, "source and destination checks"),
            ('m', Transport::Overlay, "packets of 1350 bytes pass"),
            ('m', Transport::Overlay, "--network-mtu 1400"),
            ('m', Transport::Wireguard, "--network-mtu 1410"),
            ('d', Transport::Overlay, "10.0.0.2"),
        ] {
            let failure = peer(letter, transport).to_check().failure;
            assert!(failure.contains(expected), "{failure}");
        }
        assert!(peer('d', Transport::Wireguard).cure.contains("different NATs"));
    }
}
