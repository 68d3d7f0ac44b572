//! What `berth install` does for hosts whose addresses have changed.

use std::net::Ipv4Addr;

use super::address::{Place, is_public};
use super::host::{Facts, Host, all, each};
use crate::failure::Failure;
use crate::inventory::Entry;
use crate::profile::normalise;
use crate::server_flags::Flags;

/// Returns the address that a host has lost without finding a clear new one. An address that was never on an interface
/// may be a router's, and is not lost.
pub(super) fn lost_address(facts: &Facts) -> Option<Ipv4Addr> {
    let last: Ipv4Addr = facts.last_address.parse().ok()?;
    let is_configured = facts.agent_flags.get("--address") == Some(&facts.last_address);
    (is_configured && facts.addresses().iter().all(|(_, net)| net.addr() != last)).then_some(last)
}

/// Replaces a lost address in the facts with that of `place`, so that the plan is made for the new one.
pub(super) fn renumber(facts: &mut Facts, place: Place) -> Result<(), Failure> {
    let Some(lost) = lost_address(facts).filter(|lost| *lost != place.address) else { return Ok(()) };
    let new = place.address;
    // A private link that is only down must not send unencrypted task traffic over the public one.
    if is_public(lost) != is_public(new)
        || place.behind_nat != facts.agent_flags.get("--behind-nat").is_some()
    {
        let name = &facts.name;
        return Err(Failure::rejected(format!(
            "{name} has lost its address {lost}, and {new} is in another kind of network"
        ))
        .hint(format!(
            "restore the address, or run `berth host set-address {new}` on {name}. Then run this again"
        )));
    }
    facts.agent_flags.set("--address", &new.to_string());
    for flag in ["--advertise", "--listen", "--ops-listen", "--aws-listen"] {
        replace_host(&mut facts.controller_flags, flag, lost, new);
    }
    facts.is_renumbered = true;
    Ok(())
}

fn replace_host(flags: &mut Flags, flag: &str, old: Ipv4Addr, new: Ipv4Addr) {
    let port = flags.get(flag).and_then(|endpoint| endpoint.strip_prefix(&format!("{old}:")));
    if let Some(endpoint) = port.map(|port| format!("{new}:{port}")) {
        flags.set(flag, &endpoint);
    }
}

/// Returns the entries of `before` whose address no host has any more.
pub(super) fn vacated(before: Vec<Entry>, now: &[Entry]) -> Vec<Entry> {
    before.into_iter().filter(|old| now.iter().all(|entry| entry.address != old.address)).collect()
}

/// Returns the endpoints that a profile may have for the former addresses of hosts.
pub(super) fn former_endpoints(vacated: &[Entry]) -> Vec<String> {
    let names =
        vacated.iter().flat_map(|entry| [Some(entry.address.as_str()), entry.destination.rsplit('@').next()]);
    names.flatten().filter(|name| name.parse::<Ipv4Addr>().is_ok()).flat_map(normalise).collect()
}

/// Removes the firewall rules for former addresses, which the provider may give to a stranger.
pub(super) async fn close_firewalls(hosts: &[&Host], vacated: &[Entry]) -> Result<(), Failure> {
    let close = async |host: &Host| {
        for entry in vacated.iter().filter(|_| !host.facts.firewall.is_empty()) {
            host.act("closing the firewall to a former address", &["close", &entry.address]).await?;
        }
        Ok(())
    };
    all(each(hosts.iter().map(|host| close(host))).await).map(drop)
}

#[cfg(test)]
mod tests {
    use super::super::host::blank;
    use super::*;

    fn moved(last_address: &str, now: &str) -> Facts {
        Facts {
            last_address: last_address.to_owned(),
            agent_flags: "--address 10.0.0.1".to_owned().into(),
            controller_flags: "--listen 0.0.0.0:7400 --advertise 10.0.0.1:7400".to_owned().into(),
            ..blank("a", &[now])
        }
    }

    #[test]
    fn only_an_address_that_was_on_an_interface_is_lost() {
        assert_eq!(lost_address(&moved("10.0.0.1", "10.7.0.1/24")), Some([10, 0, 0, 1].into()));
        assert_eq!(lost_address(&moved("10.0.0.1", "10.0.0.1/24")), None);
        assert_eq!(lost_address(&moved("", "10.7.0.1/24")), None);
    }

    #[test]
    fn a_lost_address_is_replaced_only_with_one_of_its_kind() {
        let place = |address: [u8; 4]| Place { address: address.into(), behind_nat: false };
        let mut facts = moved("10.0.0.1", "10.7.0.1/24");
        let failure = renumber(&mut facts, place([203, 0, 113, 1])).unwrap_err();
        assert!(failure.hint.unwrap().contains("`berth host set-address 203.0.113.1` on a"));
        renumber(&mut facts, place([10, 7, 0, 1])).unwrap();
        assert_eq!(facts.controller_flags.to_string(), "--listen 0.0.0.0:7400 --advertise 10.7.0.1:7400");
        assert_eq!(facts.agent_flags.get("--address"), Some("10.7.0.1"));
    }

    #[test]
    fn an_address_that_another_host_has_taken_stays_in_use() {
        let entry = |number: u8| Entry {
            address: format!("10.0.0.{number}"),
            destination: format!("root@203.0.113.{number}"),
            ..Entry::default()
        };
        let vacated = vacated(vec![entry(1), entry(2)], &[entry(2), entry(3)]);
        assert_eq!(former_endpoints(&vacated), ["10.0.0.1:7400", "203.0.113.1:7400"]);
    }
}
