//! The load balancers and CDNs in front of this proxy, and what their headers say about a client
//! (docs/design/ingress.md).

use std::net::{IpAddr, SocketAddr};

use berth_proto::traffic::v1 as wire;
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::http::hop_by_hop::list;
use crate::http::pattern::CidrBlock;

pub(crate) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// There are two lists, because a load balancer that forwards TCP passes on whatever headers a client writes.
#[derive(Debug, Default)]
pub(crate) struct Front {
    forwarded_from: Vec<CidrBlock>,
    proxy_protocol_from: Vec<CidrBlock>,
    /// Whether clients should be sent to other hosts.
    pub(crate) is_withdrawn: bool,
}

/// Returns whether the nearest proxy says that the client used HTTPS.
pub(crate) fn was_secure(headers: &HeaderMap) -> Option<bool> {
    let last = list(headers, FORWARDED_PROTO).last()?;
    [("https", true), ("http", false)]
        .into_iter()
        .find_map(|(name, is_secure)| last.eq_ignore_ascii_case(name.as_bytes()).then_some(is_secure))
}

impl Front {
    pub(crate) fn of(table: &wire::Table) -> Self {
        Self {
            forwarded_from: CidrBlock::parse_all(&table.forwarded_from),
            proxy_protocol_from: CidrBlock::parse_all(&table.proxy_protocol_from),
            is_withdrawn: table.is_withdrawn,
        }
    }

    pub(crate) fn sends_proxy_header(&self, peer: IpAddr) -> bool {
        self.proxy_protocol_from.iter().any(|block| block.contains(peer))
    }

    pub(crate) fn is_trusted(&self, peer: IpAddr) -> bool {
        self.forwarded_from.iter().any(|block| block.contains(peer))
    }

    /// Reads X-Forwarded-For from the right, for as long as a trusted proxy wrote it. Returns the client, and what is
    /// left of the header before it.
    pub(crate) fn client(
        &self,
        mut peer: SocketAddr,
        headers: &HeaderMap,
    ) -> (SocketAddr, Option<HeaderValue>) {
        let mut hops: Vec<&[u8]> = list(headers, FORWARDED_FOR).collect();
        while self.is_trusted(peer.ip())
            && let Some(earlier) = hops.last().and_then(|hop| address(hop))
        {
            peer = earlier;
            hops.pop();
        }
        (peer, HeaderValue::from_bytes(&hops.join(&b", "[..])).ok().filter(|rest| !rest.is_empty()))
    }
}

/// Some load balancers add the client's port. Without one it is 0.
fn address(hop: &[u8]) -> Option<SocketAddr> {
    let text = str::from_utf8(hop).ok()?;
    let address: SocketAddr = text.parse().or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, 0))).ok()?;
    Some(SocketAddr::new(address.ip().to_canonical(), address.port()))
}
