//! Decides when a proxy without a controller session takes over a virtual IP.
//!
//! The proxy's own ARP probes must go unanswered, and a witness (another proxy, a client or a router) must keep
//! requesting the address too. Without a witness this host may be the one that is cut off, and would draw clients away
//! from a healthy holder.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use berth_process::entropy::Entropy;
use tokio::time::Instant;

use crate::virtual_ip::arp::MacAddress;

/// The number of rounds (about one second each) without a packet from a virtual IP's holder before ARP probing starts.
/// While the holder answers, probes are thus more than [`RETRY_GAP`] apart, and do not look like retries.
const PROBE_AFTER: u64 = 3;
/// The number of rounds (about one second each) without a packet from the holder before a virtual IP is taken over. A
/// random number below [`STAGGER`] is added.
const TAKE_AFTER: u64 = 6;
const STAGGER: u64 = 3;

/// ARP requests from one host that are closer together than this count as retries. Hosts retry about once a second.
const RETRY_GAP: Duration = Duration::from_secs(2);
/// How long a host must have retried its ARP request before that counts as evidence that no host holds the virtual IP.
const RETRY_SPAN: Duration = Duration::from_millis(1_500);
/// The maximum number of requesting hosts that are tracked per virtual IP.
const REQUESTERS: usize = 64;

/// The virtual IPs that this proxy monitors while it has no controller session, to detect that the host holding one has
/// gone silent.
#[derive(Debug, Default)]
pub(crate) struct Takeover {
    silent: BTreeMap<Ipv4Addr, Silence>,
}

/// Tracks the silence of a virtual IP's holder: the number of rounds (about one second each) without a packet from it,
/// and the ARP requests seen in that time.
#[derive(Debug, Default)]
struct Silence {
    rounds: u64,
    /// The times of the first and the latest ARP request from each host.
    requests: BTreeMap<MacAddress, (Instant, Instant)>,
}

/// The virtual IPs to probe and to take over in one pass of the takeover check.
#[derive(Debug, Default)]
pub(crate) struct Round {
    pub(crate) probe: BTreeSet<Ipv4Addr>,
    pub(crate) take: BTreeSet<Ipv4Addr>,
}

// === impl Takeover ===

impl Takeover {
    /// Decides which `watched` virtual IPs to probe or take over. It is called about once a second. It counts calls
    /// instead of elapsed time, so that a process that was frozen does not conclude that the address's holder has gone
    /// silent.
    pub(crate) fn round(&mut self, watched: &BTreeSet<Ipv4Addr>, entropy: &Entropy) -> Round {
        self.silent.retain(|address, _| watched.contains(address));
        let mut round = Round::default();
        for address in watched {
            let silence = self.silent.entry(*address).or_default();
            silence.rounds += 1;
            silence.requests.retain(|_, (_, latest)| latest.elapsed() < RETRY_GAP);
            let has_witness = silence.requests.values().any(|(first, latest)| *latest - *first >= RETRY_SPAN);
            if has_witness && silence.rounds >= TAKE_AFTER + entropy.below(STAGGER) {
                self.silent.remove(address);
                round.take.insert(*address);
            } else if silence.rounds >= PROBE_AFTER {
                round.probe.insert(*address);
            }
        }
        round
    }

    /// Records that another host holds the address.
    pub(crate) fn record_holder(&mut self, address: Ipv4Addr) {
        self.silent.remove(&address);
    }

    /// Records that another host has sent an ARP request for the address.
    pub(crate) fn record_request(&mut self, address: Ipv4Addr, sender: MacAddress) {
        let Some(Silence { requests, .. }) = self.silent.get_mut(&address) else { return };
        requests.retain(|_, (_, latest)| latest.elapsed() < RETRY_GAP);
        if requests.len() < REQUESTERS || requests.contains_key(&sender) {
            let now = Instant::now();
            requests.entry(sender).or_insert((now, now)).1 = now;
        }
    }

    pub(crate) fn is_watched(&self, address: Ipv4Addr) -> bool {
        self.silent.contains_key(&address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 7);

    /// Returns the number of the polling round in which this proxy takes over the virtual IP. `requester` gives the
    /// host that asks for the address in each round.
    async fn taken_in(seed: u64, has_holder: bool, requester: fn(u8) -> Option<u8>) -> Option<u8> {
        let (mut takeover, entropy) = (Takeover::default(), Entropy::seeded(seed));
        for number in 1..60 {
            let round = takeover.round(&[ADDRESS].into(), &entropy);
            if round.take.contains(&ADDRESS) {
                return Some(number);
            }
            if has_holder && round.probe.contains(&ADDRESS) {
                takeover.record_holder(ADDRESS);
            }
            if let Some(host) = requester(number) {
                takeover.record_request(ADDRESS, [host; 6]);
            }
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        None
    }

    #[tokio::test(start_paused = true)]
    async fn an_unanswered_address_is_taken_after_a_staggered_delay() {
        let mut rounds = BTreeSet::new();
        for seed in 0..50 {
            rounds.insert(taken_in(seed, false, |_| Some(1)).await);
        }
        assert_eq!(rounds, [6, 7, 8].map(Some).into());
        assert_eq!(taken_in(0, false, |round| (30..33).contains(&round).then_some(1)).await, Some(33));
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_that_may_have_a_holder_is_left_alone() {
        assert_eq!(taken_in(0, true, |_| Some(1)).await, None, "the holder answers");
        assert_eq!(taken_in(0, false, |_| None).await, None, "this host is cut off");
        assert_eq!(taken_in(0, false, Some).await, None, "no client has to retry");
        let answered = |round: u8| round.is_multiple_of(3).then_some(1);
        assert_eq!(taken_in(0, false, answered).await, None, "another proxy's probes are answered");
    }
}
