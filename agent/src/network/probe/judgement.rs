//! Decides from the results of probes whether this host's network is at fault. Does no I/O.
//!
//! A host blames itself only if it reaches none of its probed peers, and at least one of them is demonstrably alive.
//! So a peer that is down never impairs another host, and of three hosts only the broken one is impaired. Of two hosts
//! both are, because nothing tells which end of the path is broken.
//!
//! Rounds are counted, not seconds, so a stall of the agent counts as one round at most.

use std::net::Ipv4Addr;

use serde::Serialize;

use crate::limits::{PROBE_FAILED_ROUNDS, PROBE_PASSED_ROUNDS};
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

/// The fault of this host, and the recent rounds that may change it.
#[derive(Debug, Default)]
pub(super) struct Judgement {
    fault: Option<String>,
    /// The number of consecutive rounds that contradict `fault`.
    contrary_rounds: u32,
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

// === impl Judgement ===

impl Judgement {
    /// Records a round, and returns this host's fault.
    pub(super) fn record(&mut self, peers: &[PeerResult]) -> Option<String> {
        let reaches_one = peers.iter().any(|peer| peer.status == Status::Ok);
        let message = if reaches_one { None } else { describe(peers) };
        if message.is_some() == self.fault.is_some() {
            // The message stays as it is, because each change is a write to the cluster's state.
            self.contrary_rounds = 0;
            return self.fault.clone();
        }
        self.contrary_rounds += 1;
        // A fault also ends when its witnesses are gone, but not when they merely restart.
        if self.contrary_rounds >= if reaches_one { PROBE_PASSED_ROUNDS } else { PROBE_FAILED_ROUNDS } {
            *self = Self { fault: message, contrary_rounds: 0 };
        }
        self.fault.clone()
    }
}

/// Describes the peers that are alive and not reached, if there are any.
fn describe(peers: &[PeerResult]) -> Option<String> {
    let failed = || peers.iter().filter(|peer| matches!(peer.status, Status::Mtu | Status::Blocked));
    let worst = failed().min_by_key(|peer| peer.passing_bytes)?;
    let names: Vec<String> = failed().map(|peer| peer.address.to_string()).collect();
    Some(format!(
        "The task network to {} fails: {}. To fix it, {}.",
        names.join(", "),
        worst.detail,
        worst.cure
    ))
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

    /// Returns the fault after a script, whose steps are the peers of a round and how often it repeats.
    fn fault_after(script: &[(&str, u32)], transport: Transport) -> Option<String> {
        let (mut judgement, mut fault) = (Judgement::default(), None);
        for (letters, rounds) in script {
            let peers: Vec<_> = letters.chars().map(|letter| peer(letter, transport)).collect();
            for _ in 0..*rounds {
                fault = judgement.record(&peers);
            }
        }
        fault
    }

    #[test]
    fn a_host_is_at_fault_only_if_it_reaches_no_peer_and_one_is_alive() {
        for peers in ["", "o", "d", "s", "i", "dd", "dsid", "ob", "om", "od", "bbbo"] {
            assert_eq!(fault_after(&[(peers, 100)], Transport::Overlay), None, "{peers}");
        }
        for peers in ["b", "m", "bb", "bd", "mbds"] {
            assert!(fault_after(&[(peers, 100)], Transport::Overlay).is_some(), "{peers}");
        }
    }

    #[test]
    fn a_fault_begins_and_ends_only_after_several_rounds() {
        let is_faulty = |script: &[(&str, u32)]| fault_after(script, Transport::Overlay).is_some();
        let (failed, passed) = (PROBE_FAILED_ROUNDS, PROBE_PASSED_ROUNDS);
        assert!(is_faulty(&[("b", failed)]));
        assert!(!is_faulty(&[("b", failed - 1), ("o", 1), ("b", failed - 1)]), "packet loss");
        assert!(is_faulty(&[("b", failed), ("o", passed - 1), ("b", 1), ("o", passed - 1)]));
        assert!(!is_faulty(&[("b", failed), ("o", passed)]));
        assert!(is_faulty(&[("b", failed), ("s", passed)]), "the peer's agent restarts");
        assert!(!is_faulty(&[("b", failed), ("", failed)]), "the peer has left");
    }

    #[test]
    fn a_fault_names_the_peer_and_the_cure() {
        for (peers, transport, expected) in [
            ("b", Transport::Overlay, "UDP port 4789"),
            ("b", Transport::Wireguard, "UDP port 7412"),
            ("b", Transport::Routes, "source and destination checks"),
            ("m", Transport::Overlay, "packets of 1350 bytes pass"),
            ("m", Transport::Overlay, "--network-mtu 1400"),
            ("m", Transport::Wireguard, "--network-mtu 1410"),
        ] {
            let fault = fault_after(&[(peers, 100)], transport).unwrap();
            assert!(fault.contains("10.0.0.2") && fault.contains(expected), "{fault}");
        }
        assert!(peer('d', Transport::Wireguard).cure.contains("different NATs"));
    }
}
