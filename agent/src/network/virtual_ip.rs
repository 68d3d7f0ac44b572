//! Renders the nftables rules that translate the virtual IP address of a service to one of its tasks. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::Ipv4Addr;

use berth_proto::agent::v1 as wire;
use berth_types::ec2::network::Block;

/// The modulus for conntrack zone ids: the largest prime that fits their 16 bits.
pub(super) const ZONES: u64 = 65_521;

/// Virtual IP addresses and their targets.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct VirtualIps(BTreeMap<Ipv4Addr, BTreeSet<Ipv4Addr>>);

// === impl VirtualIps ===

impl VirtualIps {
    pub(super) fn new<'a>(services: impl Iterator<Item = &'a wire::AliasedService>) -> Self {
        let parse = |service: &wire::AliasedService| {
            let targets = service.targets.iter().filter_map(|text| text.parse().ok());
            Some((service.address.parse().ok()?, targets.collect()))
        };
        Self(services.filter_map(parse).collect())
    }

    /// Removes the targets in `unreachable`, except for a service that would have none left.
    pub(super) fn without(mut self, unreachable: &[Block]) -> Self {
        let is_reachable = |target: &Ipv4Addr| !unreachable.iter().any(|block| block.contains(*target));
        for targets in self.0.values_mut().filter(|targets| targets.iter().any(is_reachable)) {
            targets.retain(is_reachable);
        }
        self
    }

    pub(super) fn addresses(&self) -> Vec<Ipv4Addr> {
        self.0.keys().copied().collect()
    }

    pub(super) fn write(&self, text: &mut String) -> std::fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }
        let served = || self.0.iter().filter(|(_, targets)| !targets.is_empty());
        // A UDP flow would stay bound to a stopped task for as long as the client keeps sending. So the conntrack zone
        // changes whenever the targets change, which starts a new flow.
        writeln!(
            text,
            "\tchain virtual_zones {{\n\t\ttype filter hook prerouting priority raw; policy accept;"
        )?;
        for (address, targets) in served() {
            let zone = 1 + targets.iter().fold(0, |sum, one| (sum * 31 + u64::from(one.to_bits())) % ZONES);
            writeln!(text, "\t\tip daddr {address} meta l4proto udp ct original zone set {zone}")?;
        }
        writeln!(
            text,
            "\t}}\n\tchain virtual_ips {{\n\t\ttype nat hook prerouting priority dstnat - 10; policy accept;"
        )?;
        for (address, targets) in served() {
            let choices: Vec<String> =
                targets.iter().enumerate().map(|(at, one)| format!("{at} : {one}")).collect();
            let (count, choices) = (choices.len(), choices.join(", "));
            writeln!(text, "\t\tip daddr {address} dnat to numgen random mod {count} map {{ {choices} }}")?;
        }
        // Reject traffic to the virtual IP of a service that has no tasks. Virtual IPs are routed to the host, so the
        // host's own servers would otherwise respond.
        let all = self.0.keys().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        writeln!(
            text,
            "\t}}\n\tchain virtual_unserved {{\n\t\ttype filter hook input priority filter - 15; policy accept;"
        )?;
        writeln!(text, "\t\tip daddr {{ {all} }} meta l4proto tcp reject with tcp reset")?;
        writeln!(text, "\t\tip daddr {{ {all} }} reject\n\t}}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(targets: &[&str], with: &str) -> Vec<String> {
        let targets = targets.iter().map(ToString::to_string).collect();
        let service =
            wire::AliasedService { address: "169.254.176.9".to_owned(), targets, ..Default::default() };
        let mut text = String::new();
        VirtualIps::new([service].iter()).write(&mut text).unwrap();
        text.lines().filter(|line| line.contains(with)).map(str::to_owned).collect()
    }

    #[test]
    fn udp_flows_start_again_when_the_targets_change() {
        assert_ne!(rules(&["100.64.0.1"], "zone set"), rules(&["100.64.0.2"], "zone set"));
    }

    #[test]
    fn unreachable_tasks_are_avoided_while_others_are_left() {
        let of = |targets: &[[u8; 4]]| {
            VirtualIps([(Ipv4Addr::LOCALHOST, targets.iter().map(|it| Ipv4Addr::from(*it)).collect())].into())
        };
        let unreachable = ["100.64.1.0/24".parse().unwrap()];
        assert_eq!(of(&[[100, 64, 0, 1], [100, 64, 1, 1]]).without(&unreachable), of(&[[100, 64, 0, 1]]));
        assert_eq!(of(&[[100, 64, 1, 1]]).without(&unreachable), of(&[[100, 64, 1, 1]]));
    }

    #[test]
    fn a_service_without_tasks_rejects_connections() {
        assert_eq!((rules(&[], "dnat to").len(), rules(&[], "reject").len()), (0, 2));
    }
}
