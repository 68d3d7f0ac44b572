//! The host's public addresses, and the floating IPs that it accepts traffic for (docs/design/ingress.md).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use berth_proto::ecs::v1::Attribute;
use berth_types::elbv2::address::Audience;
use berth_types::ingress::PUBLIC_ADDRESSES;

use crate::program::run;

/// Marks the addresses of the loopback interface that the agent has added.
const LABEL: &str = "lo:berth";

/// Returns the attribute with the source addresses of the host's default routes, if any is public. No packet is sent.
pub(crate) fn public() -> Option<Attribute> {
    // Only a default route covers these. Source: RFC 5737 and RFC 3849.
    let routes: [(IpAddr, IpAddr); 2] = [
        (Ipv4Addr::UNSPECIFIED.into(), Ipv4Addr::new(198, 51, 100, 1).into()),
        (Ipv6Addr::UNSPECIFIED.into(), Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 1).into()),
    ];
    let sources = routes.into_iter().filter_map(|(any, elsewhere)| {
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect((elsewhere, 9)).ok()?;
        Some(socket.local_addr().ok()?.ip())
    });
    let public = sources.filter(is_public);
    let value = Vec::from_iter(public.map(|address| address.to_string())).join(" ");
    (!value.is_empty()).then(|| Attribute {
        name: Some(PUBLIC_ADDRESSES.to_owned()),
        value: Some(value),
        ..Attribute::default()
    })
}

fn is_public(address: &IpAddr) -> bool {
    !address.is_loopback()
        && match address {
            IpAddr::V4(address) => !Audience::Internal.may_reach(*address) && !address.is_link_local(),
            IpAddr::V6(address) => !address.is_unique_local() && !address.is_unicast_link_local(),
        }
}

/// Makes these the host's floating IPs. Every host has them all the time, so only the provider has to switch.
pub(crate) async fn accept(wanted: &[String]) {
    let wanted: Vec<Ipv4Addr> = wanted.iter().flat_map(|text| text.parse()).collect();
    let shown = run("ip", &["-4", "-o", "address", "show", "dev", "lo", "label", LABEL], "")
        .await
        .unwrap_or_default();
    let present: Vec<Ipv4Addr> =
        shown.split_whitespace().filter_map(|word| word.strip_suffix("/32")?.parse().ok()).collect();
    let added = wanted.iter().filter(|it| !present.contains(it)).map(|address| ("replace", address));
    let removed = present.iter().filter(|it| !wanted.contains(it)).map(|address| ("delete", address));
    for (verb, address) in Vec::from_iter(added.chain(removed)) {
        let arguments =
            ["address", verb, &format!("{address}/32"), "dev", "lo", "scope", "host", "label", LABEL];
        if let Err(error) = run("ip", &arguments, "").await {
            tracing::warn!(error, "cannot change a floating IP of this host");
        }
    }
}
