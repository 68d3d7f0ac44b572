//! Plans which proxy holds each virtual IP of a load balancer.
//!
//! An address stays with its proxy as long as that proxy is live, because moving it breaks connections. If the proxy is
//! lost or its host drains, the address moves to the proxy that holds the fewest addresses.

// `Ipv4Addr` is imported from `core`, not `std::net`, because the model does no I/O.
use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};

use berth_state::command::Command;
use berth_state::state::State;
use berth_types::elbv2;
use berth_types::elbv2::address::Holder;

use crate::Plan;

/// A proxy that is currently live.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveProxy {
    /// The proxy's id.
    pub proxy: String,
    /// The name of the proxy's host.
    pub host: String,
    /// The id that the proxy had before it was restarted.
    pub predecessor: String,
    /// Whether the proxy is allowed to add virtual IPs to its host.
    pub can_hold: bool,
}

/// Plans the assignment of a region's virtual IPs to the live `proxies`.
pub fn plan(view: &State, proxies: &[LiveProxy]) -> Plan {
    let withdrawn: BTreeSet<&str> =
        view.instances().filter(|it| it.connected && it.is_withdrawn()).map(|it| it.host_name()).collect();
    let staying: Vec<LiveProxy> = proxies
        .iter()
        .filter(|live| live.can_hold && !withdrawn.contains(live.host.as_str()))
        .cloned()
        .collect();
    let proxies = if staying.is_empty() { proxies } else { &staying };
    let mut plan = Plan::default();
    let mut held: BTreeMap<&str, usize> = BTreeMap::new();
    let (mut moves, mut lost) = (Vec::new(), Vec::new());
    for address in view.elb().addresses() {
        let holder = view.elb().holder(address).map(|holder| holder.proxy.as_str()).unwrap_or_default();
        let is_it = |live: &&LiveProxy| [&live.proxy, &live.predecessor].into_iter().any(|id| id == holder);
        let Some(live) = proxies.iter().filter(|live| live.can_hold && !holder.is_empty()).find(is_it) else {
            lost.push(address);
            continue;
        };
        *held.entry(&live.proxy).or_default() += 1;
        if live.proxy != holder {
            moves.push((address, live.holder()));
        }
    }
    for address in lost {
        let count = |live: &&LiveProxy| held.get(live.proxy.as_str()).copied().unwrap_or(0);
        let Some(live) = proxies.iter().filter(|live| live.can_hold).min_by_key(count) else { break };
        *held.entry(&live.proxy).or_default() += 1;
        moves.push((address, live.holder()));
    }
    if !moves.is_empty() {
        let reported =
            |(address, holder): &(Ipv4Addr, Holder)| format!("{address} is assigned to {}", holder.host);
        plan.notes.extend(moves.iter().map(reported));
        plan.commands.push(Command::Elb(elbv2::Command::HoldAddresses(moves)));
    }
    plan
}

// === impl LiveProxy ===

impl LiveProxy {
    fn holder(&self) -> Holder {
        Holder { proxy: self.proxy.clone(), host: self.host.clone() }
    }
}

#[cfg(test)]
mod tests {
    use berth_state::command::Envelope;
    use berth_state::state::Installation;
    use berth_types::core::time::Timestamp;
    use berth_types::elbv2::LoadBalancer;

    use super::*;

    fn live(id: &str) -> LiveProxy {
        LiveProxy { proxy: id.to_owned(), host: format!("host-{id}"), can_hold: true, ..LiveProxy::default() }
    }

    fn apply(state: &mut Installation, command: Command) {
        let entry = Envelope { command, issued_at: Timestamp::default(), traceparent: None };
        state.apply(state.revision() + 1, &entry).reply.expect("the command is accepted");
    }

    /// Applies planned commands until the plan is empty. Returns the last octet of each address with the id of the
    /// proxy that holds it.
    fn settled(state: &mut Installation, proxies: &[LiveProxy]) -> Vec<(u8, String)> {
        for _ in 0..3 {
            for command in plan(state, proxies).commands {
                apply(state, command);
            }
        }
        assert!(plan(state, proxies).commands.is_empty(), "it comes to rest");
        let last = |address: Ipv4Addr| address.octets()[3];
        state.elb().holders.iter().map(|(address, holder)| (last(*address), holder.proxy.clone())).collect()
    }

    #[test]
    fn a_virtual_ip_stays_with_its_proxy_until_the_proxy_is_lost() {
        let mut state = Installation::default();
        for last in 1..=4 {
            let balancer = LoadBalancer {
                name: last.to_string(),
                generation: 1,
                address: Some(Ipv4Addr::new(10, 0, 0, last)),
                ..LoadBalancer::default()
            };
            apply(&mut state, Command::Elb(elbv2::Command::PutBalancer(Box::new(balancer))));
        }
        let held = |pairs: [&str; 4]| (1..).zip(pairs.map(str::to_owned)).collect::<Vec<(u8, String)>>();
        assert_eq!(settled(&mut state, &[live("a"), live("b")]), held(["a", "b", "a", "b"]));
        assert_eq!(settled(&mut state, &[live("a"), live("b"), live("c")]), held(["a", "b", "a", "b"]));
        assert_eq!(settled(&mut state, &[]), held(["a", "b", "a", "b"]), "nobody else is there");
        let bare = LiveProxy { can_hold: false, ..live("d") };
        assert_eq!(settled(&mut state, &[bare, live("b"), live("c")]), held(["c", "b", "c", "b"]));
        let again = LiveProxy { predecessor: "b".to_owned(), ..live("e") };
        assert_eq!(settled(&mut state, &[live("c"), again]), held(["c", "e", "c", "e"]));
        apply(&mut state, Command::Elb(elbv2::Command::DeleteBalancer("1".to_owned())));
        assert_eq!(state.elb().holders.len(), 3);
    }
}
