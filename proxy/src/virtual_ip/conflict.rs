//! Decides which host keeps a virtual IP when two claim it.
//!
//! A proxy without a controller session yields to any claim. If both proxies have sessions, the assignment with the
//! later state revision wins, because the older one may come from a controller that is partitioned and has not noticed.
//! In all other cases the proxy defends the address by announcing it again, at a limited rate so that two hosts cannot
//! flood the link.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use tokio::time::Instant;

/// The minimum time between two announcements that defend one virtual IP against another host's claim.
const DEFEND_INTERVAL: Duration = Duration::from_secs(1);

/// How long another host's winning claim to a virtual IP stays valid. That host repeats its claim every 10 s.
const CLAIM_LIFETIME: Duration = Duration::from_secs(15);

/// The reaction to another host's claim to a virtual IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reaction {
    Yield,
    Defend,
    Ignore,
}

/// Tracks other hosts' claims to virtual IPs. In its methods, `own` is the state revision at which the address was
/// assigned to this proxy, or `None` without a controller session.
#[derive(Debug, Default)]
pub(crate) struct Conflicts {
    /// The virtual IPs that another host has won from this one, each with the state revision and the time of that
    /// host's claim.
    lost: BTreeMap<Ipv4Addr, (u64, Instant)>,
    defended: BTreeMap<Ipv4Addr, Instant>,
}

// === impl Conflicts ===

impl Conflicts {
    pub(crate) fn react(&mut self, address: Ipv4Addr, own: Option<u64>, claimed: u64) -> Reaction {
        if own.is_none_or(|own| own > 0 && claimed > own) {
            let earlier = self.lost.insert(address, (claimed, Instant::now()));
            return if earlier.is_some() { Reaction::Ignore } else { Reaction::Yield };
        }
        if self.is_lost(address)
            || self.defended.get(&address).is_some_and(|at| at.elapsed() < DEFEND_INTERVAL)
        {
            return Reaction::Ignore;
        }
        self.defended.insert(address, Instant::now());
        Reaction::Defend
    }

    /// Forgets other hosts' claims to virtual IPs once they have expired, or a later assignment has overridden them.
    pub(crate) fn expire(&mut self, own: Option<u64>) {
        let Some(own) = own else { return };
        self.lost.retain(|_, (claimed, at)| own > 0 && *claimed > own && at.elapsed() < CLAIM_LIFETIME);
    }

    /// Forgets another host's claim to this virtual IP, once that host has stopped responding to ARP probes.
    pub(crate) fn forget(&mut self, address: Ipv4Addr) {
        self.lost.remove(&address);
    }

    pub(crate) fn is_lost(&self, address: Ipv4Addr) -> bool {
        self.lost.contains_key(&address)
    }
}

#[cfg(test)]
mod tests {
    use Reaction::{Defend, Ignore, Yield};
    use tokio::time::advance;

    use super::*;

    const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 7);

    #[tokio::test(start_paused = true)]
    async fn an_address_is_defended_once_a_second() {
        let mut conflicts = Conflicts::default();
        for _ in 0..2 {
            assert_eq!(
                [0, 4, 0].map(|claimed| conflicts.react(ADDRESS, Some(5), claimed)),
                [Defend, Ignore, Ignore]
            );
            advance(DEFEND_INTERVAL).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_later_assignment_wins_while_its_holder_is_heard() {
        let rows = [(Some(5), 1, true), (Some(10), 1, false), (Some(5), 15, false), (None, 600, true)];
        for (own, seconds, is_lost) in rows {
            let mut conflicts = Conflicts::default();
            assert_eq!([9, 0].map(|claimed| conflicts.react(ADDRESS, Some(5), claimed)), [Yield, Ignore]);
            advance(Duration::from_secs(seconds)).await;
            conflicts.expire(own);
            assert_eq!(conflicts.is_lost(ADDRESS), is_lost, "{own:?} after {seconds} s");
        }
        assert_eq!(Conflicts::default().react(ADDRESS, None, 0), Yield);
    }
}
