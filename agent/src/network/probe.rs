//! Probes a few peers over the path that tasks use, and at their public ports. The leader judges the results.
//!
//! Hosts form a ring in the order of their blocks, and each probes its nearest neighbours on both sides. The cost does
//! not grow with the fleet, and the hosts that one probes also probe it, which shows that their agents are alive.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;

use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1::PeerCheck;
use berth_types::ec2::network::Block;
use berth_types::ecs::limits::PROBE_NEIGHBOURS;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::time::sleep;

use self::echo::{Echo, Received, SMALL_BYTES, Socket, Way};
use self::history::History;
use self::result::{Observation, PeerResult, Status, Transport};
use self::silence::Silence;
use super::Network;
use super::link::{OVERLAY, TUNNEL};
use super::plan::{Desired, Observed};
use crate::health::Health;
use crate::limits::{PROBE_PACKETS, PROBE_SPACING, PROBE_WAIT_STEPS};

mod echo;
mod history;
mod public;
mod result;
mod silence;

pub(super) use echo::PATH_MARKER;

/// The number of smaller sizes that are tried once a full packet was lost, and the distance between them.
const SIZE_STEPS: usize = 15;
const SIZE_STEP_BYTES: usize = 20;

/// Added to the round's number in the frequent probes of the nearest neighbours. Their replies then do not count for
/// the round, where small packets must have no better chance than large ones.
const FREQUENT_ROUND_OFFSET: u16 = 1 << 14;

/// The peers to probe, and the latest results.
#[derive(Debug, Default)]
pub(super) struct Probes {
    targets: Mutex<Vec<Target>>,
    report: Mutex<Report>,
}

/// The body of `/peers`.
#[derive(Debug, Default, Serialize)]
struct Report {
    fault: Option<String>,
    peers: Vec<PeerResult>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Target {
    /// The first address of this host's block.
    own: Ipv4Addr,
    block: Block,
    address: Ipv4Addr,
    transport: Transport,
    /// The MTU that the operator set. Plain routes do not show it, but the links of tasks obey it.
    mtu_limit: usize,
}

/// Returns the latest results of the probes as JSON.
pub(crate) fn report_json(network: Option<&Network>) -> String {
    let json = match network {
        Some(network) => serde_json::to_string(&*network.probes.report.lock()),
        None => serde_json::to_string(&Report::default()),
    };
    json.expect("strings and integers always serialise to JSON")
}

// === impl Network ===

impl Network {
    /// Starts probing peers until shutdown.
    pub(crate) fn start_probes(self: &Arc<Self>, health: Arc<Health>, shutdown: &Shutdown) {
        let (network, token) = (self.clone(), shutdown.token().clone());
        shutdown.spawn("peer probes", OnError::Shutdown, async move {
            match Socket::open() {
                Ok(socket) => {
                    let probes =
                        futures::future::join(network.probes.run(&socket, &health), public::run(&health));
                    token.run_until_cancelled(probes).await;
                }
                Err(error) => tracing::info!(%error, "cannot probe other hosts"),
            }
            Ok::<(), Infallible>(())
        });
    }

    /// Returns the blocks of the probed hosts from which nothing came back in the last round.
    pub(crate) fn silent_blocks(&self) -> Vec<Block> {
        let report = self.probes.report.lock();
        let is_silent = |target: &&Target| {
            let result = report.peers.iter().find(|peer| peer.address == target.address);
            result.is_some_and(|peer| matches!(peer.status, Status::Silent | Status::Blocked))
        };
        self.probes.targets.lock().iter().filter(is_silent).map(|target| target.block).collect()
    }

    /// Returns the range of the task network, once a controller has sent it.
    pub(crate) fn range(&self) -> Option<Block> {
        self.fleet.borrow().as_ref().map(|fleet| fleet.range)
    }
}

// === impl Probes ===

impl Probes {
    /// Chooses the peers to probe. Those to which the kernel has no route yet are left out.
    pub(super) fn choose_targets(&self, desired: &Desired, observed: &Observed) {
        let Some((own, peers)) = desired.block.zip(desired.peers.as_ref()) else { return };
        let mtu_limit = desired.mtu.and_then(|mtu| usize::try_from(mtu).ok()).unwrap_or(usize::MAX);
        let ring = peers.iter().map(|peer| (peer.block, peer.address)).collect();
        let target = |(block, address): (Block, Ipv4Addr)| {
            let transport = match observed.routes.iter().find(|route| route.to == block)?.link.as_str() {
                OVERLAY => Transport::Overlay,
                TUNNEL => Transport::Wireguard,
                _ => Transport::Routes,
            };
            Some(Target { own: own.first(), block, address, transport, mtu_limit })
        };
        *self.targets.lock() = neighbours(own, ring).into_iter().filter_map(target).collect();
    }

    async fn run(&self, socket: &Socket, health: &Health) -> Infallible {
        let (mut history, mut earlier, mut round) = (History::default(), Vec::<Received>::new(), 0_u16);
        let mut silence = Silence::default();
        loop {
            round = round.wrapping_add(1);
            let targets = self.targets.lock().clone();
            let (mut sizes, mut received) = (Vec::<usize>::new(), Vec::<Received>::new());
            let nearest: Vec<Target> = targets.first().into_iter().chain(targets.last()).copied().collect();
            let blocks: Vec<Block> = nearest.iter().map(|target| target.block).collect();
            for step in 0..targets.len() + PROBE_WAIT_STEPS {
                sizes.extend(targets.get(step).map(|target| self.send(socket, *target, round)));
                if let Some(target) = nearest.get(step % 2) {
                    target.send_small(socket, round.wrapping_add(FREQUENT_ROUND_OFFSET));
                }
                // Replies wait in the socket, so none is missed if the agent stalls here.
                sleep(PROBE_SPACING).await;
                let arrived = socket.receive(PROBE_PACKETS);
                health.set_silent_peers(&silence.step(&blocks, &arrived));
                received.extend(arrived);
            }
            // The rounds of hosts are not in step, so a peer's last probe may have arrived in the round before.
            let recent = [earlier.as_slice(), received.as_slice()].concat();
            let result = |(target, mtu): (&Target, usize)| {
                let seen = target.observe(round, mtu, &recent);
                PeerResult::new(target.address, target.block.to_string(), target.transport, seen)
            };
            let peers: Vec<PeerResult> = targets.iter().zip(sizes).map(result).collect();
            let round = peers.iter().map(PeerResult::to_check).map(|check| (check.block.clone(), check));
            let checks = history.record(round.collect());
            *self.report.lock() = Report { fault: isolation(&peers, &checks), peers };
            health.set_path_checks(checks);
            earlier = received;
        }
    }

    /// Sends the probes of one round to a peer, and returns the size of a full packet.
    fn send(&self, socket: &Socket, target: Target, round: u16) -> usize {
        let (address, destination) = (target.address, target.destination());
        let mtu = echo::path_mtu(destination).unwrap_or(SMALL_BYTES).min(target.mtu_limit);
        let small = target.send_small(socket, round);
        let lost_large = |peer: &PeerResult| peer.address == address && peer.status == Status::Mtu;
        let steps = if self.report.lock().peers.iter().any(lost_large) { SIZE_STEPS } else { 0 };
        for step in 0..=steps {
            socket.send(Echo { bytes: mtu.saturating_sub(step * SIZE_STEP_BYTES), ..small }, destination);
        }
        mtu
    }
}

// === impl Target ===

impl Target {
    /// With plain routes, the peer has no address in the task network. The perimeter's rules give the probe a source
    /// address there, so that it and its reply meet the same checks as the packets of tasks.
    fn destination(&self) -> Ipv4Addr {
        if self.transport == Transport::Routes { self.address } else { self.block.first() }
    }

    /// Sends a small probe each way, and returns the one that takes the path of tasks.
    fn send_small(&self, socket: &Socket, round: u16) -> Echo {
        let small =
            Echo { way: Way::Path, round, from: self.own, to: self.block.first(), bytes: SMALL_BYTES };
        socket.send(Echo { way: Way::Host, ..small }, self.address);
        socket.send(small, self.destination());
        small
    }

    fn observe(&self, round: u16, mtu: usize, received: &[Received]) -> Observation {
        let (own, peer) = (self.own, self.block.first());
        let mut seen = Observation { mtu, ..Observation::default() };
        for packet in received {
            match *packet {
                Received::Request(echo) => seen.agent_heard |= (echo.from, echo.to) == (peer, own),
                Received::Reply(echo) if (echo.from, echo.to, echo.round) != (own, peer, round) => {}
                Received::Reply(Echo { way: Way::Host, .. }) => seen.host_replied = true,
                Received::Reply(echo) => seen.largest_reply = seen.largest_reply.max(Some(echo.bytes)),
            }
        }
        seen
    }
}

/// Describes the failure, for `berth doctor`, if this host reaches none of its peers and one of them is alive.
fn isolation(peers: &[PeerResult], checks: &[PeerCheck]) -> Option<String> {
    let reaches_one = checks.iter().any(|check| check.failure.is_empty());
    let check = checks.iter().find(|check| check.is_peer_alive && !reaches_one)?;
    let names = Vec::from_iter(peers.iter().map(|peer| peer.address.to_string())).join(", ");
    Some(format!("The task network to {names} fails: {}.", check.failure))
}

/// Returns the peers whose blocks are nearest to `own` in the ring.
fn neighbours(own: Block, mut ring: Vec<(Block, Ipv4Addr)>) -> Vec<(Block, Ipv4Addr)> {
    ring.sort_unstable_by_key(|(block, _)| (*block < own, *block));
    if ring.len() > 2 * PROBE_NEIGHBOURS {
        let end = ring.len() - PROBE_NEIGHBOURS;
        ring.drain(PROBE_NEIGHBOURS..end);
    }
    ring
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(number: u32) -> Block {
        Block::containing(Ipv4Addr::from_bits(0x0a50_0000 + (number << 8)), 24)
    }

    #[test]
    fn every_host_probes_a_few_hosts_that_also_probe_it() {
        for hosts in [1, 2, 3, 5, 6, 40] {
            let probed = |own: Block| -> Vec<Block> {
                let others = (0..hosts).map(block).filter(|other| *other != own);
                let ring = others.map(|other| (other, other.first())).collect();
                neighbours(own, ring).into_iter().map(|(other, _)| other).collect()
            };
            for own in (0..hosts).map(block) {
                assert_eq!(probed(own).len(), (hosts as usize - 1).min(2 * PROBE_NEIGHBOURS));
                assert!(probed(own).into_iter().all(|other| probed(other).contains(&own)), "{hosts}");
            }
        }
    }

    #[test]
    fn only_replies_of_this_round_and_this_peer_count() {
        let (own, peer) = (block(0).first(), block(1).first());
        let target =
            Target { own, block: block(1), address: peer, transport: Transport::Overlay, mtu_limit: 1_500 };
        let echo = Echo { way: Way::Path, round: 7, from: own, to: peer, bytes: 1_450 };
        let strays = [
            Received::Reply(Echo { round: 6, ..echo }),
            Received::Reply(Echo { to: block(2).first(), ..echo }),
            Received::Request(Echo { from: block(2).first(), to: own, ..echo }),
        ];
        assert_eq!(target.observe(7, 1_450, &strays), Observation { mtu: 1_450, ..Observation::default() });
        let received = [
            Received::Reply(Echo { bytes: 1_350, ..echo }),
            Received::Reply(Echo { bytes: 40, ..echo }),
            Received::Reply(Echo { way: Way::Host, ..echo }),
            Received::Request(Echo { from: peer, to: own, round: 99, ..echo }),
        ];
        let seen =
            Observation { mtu: 1_450, largest_reply: Some(1_350), host_replied: true, agent_heard: true };
        assert_eq!(target.observe(7, 1_450, &received), seen);
    }
}
