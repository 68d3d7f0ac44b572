//! Describes the hosts of `berth uninstall --lost` from the inventory and the controllers, because SSH cannot ask them.

use berth_proto::admin::v1::Controller;
use berth_proto::host::v1::Host as Joined;

use crate::cmd::setup::install::host::{Facts, Host};
use crate::failure::Failure;
use crate::inventory::{Entry, Inventory};
use crate::ssh::{Remote, SshOptions};

/// Returns the hosts that `named` lists by destination or by name. `controllers` is `None` if none responds.
pub(super) fn hosts(
    named: &[String],
    inventory: &Inventory,
    ssh: &SshOptions,
    controllers: Option<&[Controller]>,
    joined: &[Joined],
) -> Result<Vec<Host>, Failure> {
    let Some(controllers) = controllers.filter(|all| all.iter().any(|one| one.leader)) else {
        return Err(Failure::unreachable("the controllers do not respond, or have no leader").hint(
            "if most of them are lost, recover the installation first; see docs/operate/controllers.md",
        ));
    };
    let host = |name: &String| {
        let entry = inventory.hosts.iter().find(|entry| entry.destination == *name || entry.name == *name);
        let entry = entry.cloned().or_else(|| of_joined(name, joined)).ok_or_else(|| {
            Failure::usage(format!("`berth install` has installed no host {name} for this profile"))
                .hint("remove other hosts with `berth host revoke`, `berth instance deregister` and `berth controller remove`")
        })?;
        Ok(Host { facts: facts(&entry, controllers, joined)?, remote: Remote::new(&entry.destination, ssh)? })
    };
    named.iter().map(host).collect()
}

/// Describes a host that came by `berth join`, unless its name is ambiguous. Its address is unknown, so no controller matches.
fn of_joined(name: &str, joined: &[Joined]) -> Option<Entry> {
    let is_unique = joined.iter().filter(|record| record.name == name).count() == 1;
    is_unique.then(|| Entry { destination: name.to_owned(), name: name.to_owned(), ..Entry::default() })
}

fn facts(entry: &Entry, controllers: &[Controller], joined: &[Joined]) -> Result<Facts, Failure> {
    let name = &entry.name;
    let record = joined.iter().find(|record| record.name == *name);
    let controller = controllers.iter().find(|one| one.address.split(':').next() == Some(&entry.address));
    if record.is_some_and(|record| record.agent_connected) || controller.is_some_and(|one| one.reachable) {
        return Err(Failure::rejected(format!("{name} is not lost: it is still connected"))
            .hint("remove it without --lost"));
    }
    Ok(Facts {
        name: name.clone(),
        host_id: record.map(|record| record.host_id.clone()).unwrap_or_default(),
        controller_flags: controller
            .map(|one| format!("--advertise {}", one.address))
            .unwrap_or_default()
            .into(),
        ..Facts::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_joined_host_is_found_by_a_unique_name() {
        let record =
            |name: &str| Joined { name: name.to_owned(), host_id: format!("id-{name}"), ..Joined::default() };
        let leader = [Controller {
            address: "a:7400".to_owned(),
            leader: true,
            reachable: true,
            ..Default::default()
        }];
        let (inventory, joined) = (Inventory::default(), ["c", "d", "d"].map(record));
        let find = |name: &str| hosts(&[name.to_owned()], &inventory, &inventory.ssh, Some(&leader), &joined);
        assert_eq!(find("c").unwrap()[0].facts.host_id, "id-c");
        assert!(find("d").is_err() && find("e").is_err());
    }

    #[test]
    fn a_host_is_lost_only_if_its_agent_and_its_controller_are() {
        let entry = Entry { name: "c".to_owned(), address: "10.0.0.1".to_owned(), ..Entry::default() };
        let controller = |address: &str, reachable| Controller {
            address: address.to_owned(),
            reachable,
            ..Default::default()
        };
        let record = |agent_connected| Joined {
            name: "c".to_owned(),
            host_id: "id".to_owned(),
            agent_connected,
            ..Joined::default()
        };
        let down = [controller("10.0.0.11:7400", true), controller("10.0.0.1:7400", false)];
        let found = facts(&entry, &down, &[record(false)]).unwrap();
        assert_eq!((found.host_id.as_str(), found.advertised()), ("id", Some("10.0.0.1:7400")));
        assert!(facts(&entry, &down, &[record(true)]).is_err());
        assert!(facts(&entry, &[controller("10.0.0.1:7400", true)], &[record(false)]).is_err());
    }
}
