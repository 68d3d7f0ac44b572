//! Renders the inbound rules for connections from a task's own host, which are not forwarded. Does no I/O.
//!
//! The kernel may give such a connection any address of the host as its source. So a rule admits it if the rule would
//! admit this host to a task elsewhere, which is known without looking at the packet.

use std::net::Ipv4Addr;

use berth_types::task_network::{EXEMPT_GROUP, OWN_HOST_GROUP};

use super::isolation::{HOSTS, write_chain};
use super::published::TRANSLATED;
use super::{Filter, traffic};
use crate::network::dial::MARK;
use crate::network::fleet::Remote;

// === impl Filter ===

impl Filter {
    pub(super) fn write_own_host(&self, text: &mut String) -> std::fmt::Result {
        // An older controller does not say which tasks are exempt, so all are.
        if !self.groups.contains_key(OWN_HOST_GROUP) {
            return Ok(());
        }
        let exempt = self.members(EXEMPT_GROUP);
        let mut jumps = Vec::new();
        for task in
            self.tasks.iter().filter(|task| !task.groups.is_empty() && !exempt.contains(&task.address))
        {
            let all =
                task.groups.iter().filter_map(|id| self.groups.get(id)).flat_map(|group| &group.ingress);
            let admitting = all.filter(|rule| self.includes_host(&rule.remote));
            let mut rules: Vec<String> = admitting.map(|rule| format!("{}accept", traffic(rule))).collect();
            rules.extend((!task.host_ports.is_empty()).then(|| format!("{TRANSLATED} accept")));
            rules.push("drop".to_owned());
            write_chain(text, &format!("own_host_{}", task.link), &rules)?;
            jumps.push(format!("{:?} : goto own_host_{}", task.link, task.link));
        }
        if jumps.is_empty() {
            return Ok(());
        }
        let rules = [
            "type filter hook output priority filter - 5; policy accept;".to_owned(),
            // The resolver's responses are untracked.
            "ct state established,related,untracked accept".to_owned(),
            format!("meta mark {MARK} accept"),
            format!("oifname vmap {{ {} }}", jumps.join(", ")),
        ];
        write_chain(text, "own_host", &rules)
    }

    fn includes_host(&self, remote: &Remote) -> bool {
        let mut own = self.members(OWN_HOST_GROUP).iter();
        match remote {
            Remote::Addresses(block) => own.any(|address| block.contains(*address)),
            Remote::Group(id) => own.any(|address| self.members(id).contains(address)),
            Remote::Set(name) => name == HOSTS,
            Remote::Ipv6(_) => false,
        }
    }

    pub(super) fn members(&self, id: &str) -> &[Ipv4Addr] {
        self.groups.get(id).map(|group| group.members.as_slice()).unwrap_or_default()
    }
}
