//! Derives the MTU of Berth's links from the host's routes to its peers. Does no I/O.

use std::cmp::Reverse;
use std::net::Ipv4Addr;

use berth_types::ec2::network::Block;

use super::link::{OVERLAY, TUNNEL};
use super::tunnel;

/// The size of the outer Ethernet, IP, UDP and VXLAN headers. Source: RFC 7348.
pub(super) const OVERLAY_HEADERS: u32 = 50;
/// The default MTU, which is also the highest that is detected. Other hosts may not support more, even if this one does.
const ETHERNET: u32 = 1_500;
/// The lowest MTU that is detected, which is the minimum that IPv6 requires.
pub(super) const LOWEST: u32 = 1_280;

/// A route that Berth did not create, and the largest packet that it carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Path {
    pub(super) to: Block,
    pub(super) mtu: u32,
}

/// Returns the smallest MTU of the routes to `peers`, or that of the default route if no peer has a route.
pub(super) fn to_peers(paths: &[Path], peers: impl Iterator<Item = Ipv4Addr>) -> u32 {
    let to_peer = |peer: Ipv4Addr| {
        let matching = paths.iter().filter(|path| path.to.contains(peer));
        matching.min_by_key(|path| (Reverse(path.to.prefix()), path.mtu)).map(|path| path.mtu)
    };
    let by_default = || paths.iter().filter(|path| path.to.prefix() == 0).map(|path| path.mtu).min();
    peers.filter_map(to_peer).min().or_else(by_default).unwrap_or(ETHERNET).clamp(LOWEST, ETHERNET)
}

/// Returns the MTU that is left for task traffic that leaves by `link`. `None` stands for plain routes.
pub(super) fn inside(link: Option<&str>, underlying: u32) -> u32 {
    underlying.saturating_sub(match link {
        Some(OVERLAY) => OVERLAY_HEADERS,
        Some(TUNNEL) => tunnel::OVERHEAD_BYTES,
        _ => 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mtu_follows_the_routes_to_the_peers_within_bounds() {
        let paths =
            [("0.0.0.0/0", 1_460), ("10.0.0.0/8", 1_400), ("10.1.0.0/16", 9_001), ("10.2.0.0/16", 68)]
                .map(|(to, mtu)| Path { to: to.parse().unwrap(), mtu });
        let mtu = |peers: &[&str]| to_peers(&paths, peers.iter().map(|peer| peer.parse().unwrap()));
        assert_eq!(mtu(&[]), 1_460);
        assert_eq!(mtu(&["192.0.2.1"]), 1_460);
        assert_eq!(mtu(&["192.0.2.1", "10.0.0.2"]), 1_400);
        assert_eq!(mtu(&["10.1.0.2"]), 1_500, "others may have less");
        assert_eq!(mtu(&["10.2.0.2"]), 1_280);
        assert_eq!(to_peers(&[], std::iter::empty()), 1_500);
    }
}
