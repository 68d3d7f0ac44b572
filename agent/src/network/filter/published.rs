//! Renders the rules that translate host ports to tasks and keep the client's address. Does no I/O.

use berth_proto::AwsName as _;
use berth_proto::ecs::v1::TransportProtocol;

use super::Entry;
use super::isolation::write_chain;
use crate::network::GATEWAY;
use crate::network::virtual_ip::ZONES;

/// The task endpoint, the resolver and the virtual IPs of services are local too, but keep their ports.
const TO_HOST: &str = "ip daddr != 169.254.0.0/16 fib daddr type local";
/// Matches a connection that came through a host port, and not through a service's virtual IP.
pub(super) const TRANSLATED: &str = "ct status dnat ct original ip daddr != 169.254.0.0/16";

pub(super) fn write(text: &mut String, tasks: &[Entry]) -> std::fmt::Result {
    let (mut zones, mut targets) = (Vec::new(), Vec::new());
    let mut sources = vec!["type nat hook postrouting priority srcnat - 15; policy accept;".to_owned()];
    for Entry { link, address, host_ports, .. } in tasks.iter().filter(|task| !task.host_ports.is_empty()) {
        for port in host_ports {
            let matched = format!("{} dport {}", port.protocol.aws_name(), port.host);
            targets.push(format!("{matched} dnat to {address}:{}", port.container));
            if port.protocol == TransportProtocol::Udp {
                // A client that keeps sending would stay bound to a stopped task. Another zone starts a new flow.
                let zone = 1 + (u64::from(address.to_bits()) << 16 | u64::from(port.container)) % ZONES;
                zones.push(format!("{matched} ct original zone set {zone}"));
            }
        }
        // The link is missing while the task starts and after it stops. A dropped packet leaves no translation behind,
        // so the client's next attempt reaches the task that has the port then.
        sources.push(format!("ip daddr {address} oifname != {link:?} drop"));
        // The task would not send its replies to these clients back through the host.
        sources.push(format!("ip daddr {address} ip saddr {{ 127.0.0.0/8, {address} }} snat to {GATEWAY}"));
    }
    if targets.is_empty() {
        return Ok(());
    }
    write_chain(text, "published_zones", &zones)?;
    write_chain(text, "published", &targets)?;
    write_chain(text, "published_sources", &sources)?;
    for hook in ["prerouting", "output"] {
        let raw = [
            format!("type filter hook {hook} priority raw; policy accept;"),
            format!("meta l4proto udp {TO_HOST} jump published_zones"),
        ];
        write_chain(text, &format!("published_raw_{hook}"), &raw)?;
        // This is `dstnat - 5`, a name that older versions of nft accept only for prerouting.
        let nat = [
            format!("type nat hook {hook} priority -105; policy accept;"),
            format!("{TO_HOST} jump published"),
        ];
        write_chain(text, &format!("published_{hook}"), &nat)?;
    }
    Ok(())
}
