//! The targets of a group that may get requests, precomputed so that choosing one takes constant time.
//!
//! The lists are rebuilt by the first request after a target's health has changed, or after an ejection or a slow start has ended.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::Instant;

use crate::balancing::target::Target;

/// Client addresses are hashed into this many buckets (slots), and each bucket is assigned to one target.
const SLOTS: u64 = 16_384;

/// All targets of a target group.
#[derive(Debug, Default)]
pub(super) struct Members {
    pub(super) all: Arc<[Arc<Target>]>,
    /// The addresses of the targets in this proxy's availability zone.
    same_zone: BTreeSet<SocketAddr>,
    by_cookie: HashMap<Box<[u8]>, Arc<Target>>,
}

/// The precomputed lists of a group's targets that may receive requests.
#[derive(Debug, Default)]
pub(super) struct Candidates {
    pub(super) members: Arc<Members>,
    pub(super) healthy: Vec<Arc<Target>>,
    /// The healthy targets in this proxy's availability zone.
    pub(super) same_zone: Vec<Arc<Target>>,
    /// The healthy targets that have finished slow start. Empty if slow start is disabled.
    pub(super) warm: Vec<Arc<Target>>,
    /// The targets that have been healthy at some time, including ejected ones. Empty unless the group `verifies_targets`.
    pub(super) proven: Vec<Arc<Target>>,
    /// The targets that this proxy can reach, to which the other lists are limited. Empty if it reaches all, or none.
    pub(super) reachable: Vec<Arc<Target>>,
    /// How many health changes the target group had seen when these lists of targets were built.
    version: u64,
    expires: Option<Instant>,
    /// Caches the target of each hash bucket of client addresses, as the target's index in `healthy` plus one. An entry
    /// is 0 until a client that hashes to its bucket has connected.
    slots: OnceLock<Box<[AtomicU32]>>,
}

// === impl Members ===

impl Members {
    pub(super) fn new(all: Vec<Arc<Target>>, same_zone: BTreeSet<SocketAddr>, is_sticky: bool) -> Self {
        let sticky = all.iter().filter(|_| is_sticky);
        let by_cookie = sticky.map(|target| (target.cookie.as_bytes().into(), Arc::clone(target))).collect();
        Self { all: all.into(), same_zone, by_cookie }
    }

    pub(super) fn with_cookie(&self, cookie: &[u8]) -> Option<&Arc<Target>> {
        self.by_cookie.get(cookie)
    }
}

// === impl Candidates ===

impl Candidates {
    /// Builds the lists of targets that may receive requests. `version` must have been read before this call, so that a
    /// concurrent health change is not lost.
    pub(super) fn new(members: Arc<Members>, version: u64, slow_start: Duration) -> Self {
        let (mut made, now) = (Self { version, ..Self::default() }, Instant::now());
        let mut ends = Vec::new();
        if !members.all.iter().all(|target| target.is_reachable()) {
            made.reachable = members.all.iter().filter(|target| target.is_reachable()).cloned().collect();
        }
        let considered = if made.reachable.is_empty() { &members.all[..] } else { &made.reachable[..] };
        for target in considered {
            if target.is_proven() {
                made.proven.push(Arc::clone(target));
            }
            if let Some(until) = target.ejected_until() {
                ends.push(until);
                continue;
            }
            let Some(since) = target.healthy_since() else { continue };
            made.healthy.push(Arc::clone(target));
            if members.same_zone.contains(&target.address) {
                made.same_zone.push(Arc::clone(target));
            }
            if since + slow_start > now && !slow_start.is_zero() {
                ends.push(since + slow_start);
            } else if !slow_start.is_zero() {
                made.warm.push(Arc::clone(target));
            }
        }
        Self { members, expires: ends.into_iter().min(), ..made }
    }

    pub(super) fn is_current(&self, version: u64) -> bool {
        self.version == version && self.expires.is_none_or(|at| Instant::now() < at)
    }

    /// Returns the target for a client address. The address is hashed into a bucket, and rendezvous hashing assigns the
    /// bucket to a target. All proxies choose the same target, and the choice changes only when that target is removed
    /// or a new target wins the bucket. All targets are scanned only for a retry, and for a bucket's first client.
    pub(super) fn for_client(&self, client: IpAddr, but: &[SocketAddr]) -> Option<&Arc<Target>> {
        let slot = mix(number(client)) % SLOTS;
        let winner = || {
            let left = self.healthy.iter().enumerate().filter(|(_, target)| !but.contains(&target.address));
            let score = |at: SocketAddr| mix(mix(number(at.ip()) << 16 | u64::from(at.port())) ^ slot);
            left.max_by_key(|(_, target)| score(target.address)).map(|(index, _)| index)
        };
        if !but.is_empty() {
            return self.healthy.get(winner()?);
        }
        let slots = self.slots.get_or_init(|| (0..SLOTS).map(|_| AtomicU32::new(0)).collect());
        let cached = &slots[slot as usize];
        let index = (cached.load(Ordering::Relaxed) as usize).checked_sub(1).or_else(|| {
            let index = winner()?;
            cached.store(u32::try_from(index + 1).ok()?, Ordering::Relaxed);
            Some(index)
        });
        self.healthy.get(index?)
    }
}

/// Hashes a client's address for the choice of a target group, independently of the choice of a target in it.
pub(crate) fn group_hash(client: IpAddr) -> u64 {
    mix(mix(number(client)))
}

fn number(address: IpAddr) -> u64 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => mix((address.to_bits() >> 64) as u64) ^ address.to_bits() as u64,
    }
}

/// The output function of SplitMix64. It must never change: proxies of different versions have to agree on a client's target.
const fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
