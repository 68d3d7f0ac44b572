//! Allocates task addresses from the instance's block.
//!
//! Addresses are assigned round-robin. A client or a connection table that still has a stopped task's address is then
//! unlikely to reach another task.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use berth_types::ec2::network::Block;
use tokio::time::Instant;

use crate::limits::ADDRESS_REUSE_DELAY;

/// A round-robin allocator of task addresses.
#[derive(Debug, Default)]
pub(super) struct Pool {
    last: Option<Ipv4Addr>,
    freed: BTreeMap<Ipv4Addr, Instant>,
}

// === impl Pool ===

impl Pool {
    /// Allocates the next address that is neither in use nor recently released.
    pub(super) fn allocate(
        &mut self,
        block: Block,
        used: &BTreeSet<Ipv4Addr>,
        now: Instant,
    ) -> Option<Ipv4Addr> {
        self.freed.retain(|_, at| now.duration_since(*at) < ADDRESS_REUSE_DELAY);
        let is_free = |address: &Ipv4Addr| !used.contains(address) && !self.freed.contains_key(address);
        let after = block.task_addresses().filter(|address| Some(*address) > self.last);
        let address = after.chain(block.task_addresses()).find(is_free)?;
        self.last = Some(address);
        Some(address)
    }

    /// Releases an address, which can be reused after a delay.
    pub(super) fn release(&mut self, address: Ipv4Addr, now: Instant) {
        self.freed.insert(address, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_address_is_reused_only_after_a_delay() {
        let block: Block = "10.0.0.0/29".parse().unwrap();
        let (mut pool, mut used, now) = (Pool::default(), BTreeSet::new(), Instant::now());
        let mut take = |used: &mut BTreeSet<_>, now| {
            let address = pool.allocate(block, used, now)?;
            used.insert(address);
            Some(address.octets()[3])
        };
        let given: Vec<_> = (0..6).map_while(|_| take(&mut used, now)).collect();
        assert_eq!(given, [1, 2, 3, 4, 5, 6]);
        assert_eq!(take(&mut used, now), None);
        used.remove(&Ipv4Addr::new(10, 0, 0, 2));
        pool.release(Ipv4Addr::new(10, 0, 0, 2), now);
        assert_eq!(pool.allocate(block, &used, now), None);
        assert_eq!(pool.allocate(block, &used, now + ADDRESS_REUSE_DELAY), Some(Ipv4Addr::new(10, 0, 0, 2)));
    }

    #[test]
    fn the_next_address_is_not_the_one_that_was_just_used() {
        let block: Block = "10.0.0.0/24".parse().unwrap();
        let (mut pool, now) = (Pool::default(), Instant::now());
        let first = pool.allocate(block, &BTreeSet::new(), now).unwrap();
        pool.release(first, now);
        let second = pool.allocate(block, &BTreeSet::new(), now + ADDRESS_REUSE_DELAY).unwrap();
        assert_ne!(first, second);
    }
}
