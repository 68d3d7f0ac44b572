//! Works out whether the host's firewall drops the first packet of a connection, from the rules of iptables and
//! nftables. That covers ufw and firewalld, which write such rules.
//!
//! A condition that is not understood counts in the packet's favour, so a reported drop is certain.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde_json::Value;

/// The maximum number of firewall rules that are evaluated for one simulated packet. Beyond it the packet counts as
/// accepted, so that no drop is reported without proof.
const STEPS_MAX: usize = 100_000;
/// The deepest nesting of chains. The kernel's limit for nftables is 16.
const DEPTH_MAX: usize = 32;

/// The protocols of which a packet has at most one, if it is IPv4.
const PROTOCOLS: [&str; 9] = ["tcp", "udp", "icmp", "igmp", "sctp", "esp", "ah", "ip6", "icmpv6"];

/// The host's rules. Each is absent if it could not be read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rules {
    /// `iptables -S`.
    pub(crate) filter: Option<String>,
    /// `iptables -t nat -S`.
    pub(crate) nat: Option<String>,
    /// `nft -j list ruleset`.
    pub(crate) nftables: Option<Value>,
}

/// The first packet of a connection to this host.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Packet<'a> {
    pub(crate) link: &'a str,
    pub(crate) source: Ipv4Addr,
    pub(crate) destination: Ipv4Addr,
    pub(crate) protocol: &'a str,
    pub(crate) port: u16,
}

/// Where a packet is dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dropped {
    /// The family and name of the nftables table. Absent for iptables.
    pub(crate) table: Option<(String, String)>,
    /// The chain at which the packet entered the table.
    pub(crate) entry: String,
    /// The chain whose rule drops the packet because of its source, if that is the reason.
    pub(crate) for_source_in: Option<String>,
}

/// A rule, as it concerns one packet.
#[derive(Default)]
struct Rule {
    differs: bool,
    is_uncertain: bool,
    names_source: bool,
    action: Action,
}

#[derive(Default)]
enum Action {
    #[default]
    Continue,
    Accept,
    Drop,
    Return,
    Jump(String),
    Goto(String),
}

enum Verdict {
    Accept,
    Drop(Option<String>),
}

type Chains = BTreeMap<String, Vec<Rule>>;

// === impl Rules ===

impl Rules {
    /// Returns every place that drops `packet`. An accept in one table does not protect it from another.
    pub(crate) fn drops(&self, packet: &Packet<'_>) -> Vec<Dropped> {
        let mut drops = Vec::new();
        if let Some(text) = &self.filter {
            let mut chains = Chains::new();
            for (chain, rule) in text.lines().filter_map(|line| iptables_rule(line, packet)) {
                chains.entry(chain).or_default().push(rule);
            }
            drops.extend(dropped(&chains, None, "INPUT", text.lines().any(|line| line == "-P INPUT DROP")));
        }
        for base in self.objects("chain").filter(|chain| chain["hook"] == "input") {
            let (family, table, name) = (text(&base["family"]), text(&base["table"]), text(&base["name"]));
            // iptables shows its own rules in full, while nft shows some conditions only by name.
            let is_of_iptables = self.filter.is_some() && (family, table, name) == ("ip", "filter", "INPUT");
            // The agent keeps its own tables right.
            if is_of_iptables || table.starts_with("berth") || !["ip", "inet"].contains(&family) {
                continue;
            }
            let mut chains = Chains::new();
            for rule in self.objects("rule").filter(|rule| rule["family"] == family && rule["table"] == table)
            {
                chains.entry(text(&rule["chain"]).to_owned()).or_default().push(nftables_rule(rule, packet));
            }
            let table = Some((family.to_owned(), table.to_owned()));
            drops.extend(dropped(&chains, table, name, base["policy"] == "drop"));
        }
        drops
    }

    /// Returns the nftables objects of one kind, such as `table`.
    pub(crate) fn objects(&self, kind: &'static str) -> impl Iterator<Item = &Value> {
        let all = self.nftables.as_ref().and_then(|ruleset| ruleset["nftables"].as_array());
        all.into_iter().flatten().filter_map(move |object| object.get(kind))
    }
}

// === impl Rule ===

impl Rule {
    /// Adds a condition. `holds` is absent if it is not understood.
    fn require(&mut self, holds: Option<bool>, is_negated: bool) {
        self.differs |= holds == Some(is_negated);
        self.is_uncertain |= holds.is_none();
    }
}

fn dropped(
    chains: &Chains,
    table: Option<(String, String)>,
    entry: &str,
    by_default: bool,
) -> Option<Dropped> {
    let for_source_in = match walk(chains, entry, 0, &mut 0) {
        Some(Verdict::Drop(chain)) => chain,
        None if by_default => None,
        Some(Verdict::Accept) | None => return None,
    };
    Some(Dropped { table, entry: entry.to_owned(), for_source_in })
}

/// Follows a packet through `chain`. Returns `None` if it goes back to the calling chain.
fn walk(chains: &Chains, chain: &str, depth: usize, steps: &mut usize) -> Option<Verdict> {
    for rule in chains.get(chain)? {
        *steps += 1;
        if depth > DEPTH_MAX || *steps > STEPS_MAX {
            return Some(Verdict::Accept);
        }
        match &rule.action {
            _ if rule.differs => {}
            Action::Accept => return Some(Verdict::Accept),
            Action::Drop if !rule.is_uncertain => {
                return Some(Verdict::Drop(rule.names_source.then(|| chain.to_owned())));
            }
            Action::Continue | Action::Drop => {}
            Action::Return => return None,
            Action::Jump(target) | Action::Goto(target) => match walk(chains, target, depth + 1, steps) {
                Some(Verdict::Accept) => return Some(Verdict::Accept),
                _ if rule.is_uncertain => {}
                None if matches!(rule.action, Action::Jump(_)) => {}
                verdict => return verdict,
            },
        }
    }
    None
}

/// Reads a line of `iptables -S`, and returns its chain and its rule.
fn iptables_rule(line: &str, packet: &Packet<'_>) -> Option<(String, Rule)> {
    let words = shlex::split(line.strip_prefix("-A ")?)?;
    let mut words = words.iter().map(String::as_str);
    let (chain, mut rule, mut is_negated) = (words.next()?, Rule::default(), false);
    while let Some(option) = words.next() {
        let mut value = || words.next().unwrap_or_default();
        let holds = match option {
            "!" => {
                is_negated = true;
                continue;
            }
            "-j" | "-g" => {
                rule.action = match value() {
                    "ACCEPT" => Action::Accept,
                    "DROP" | "REJECT" => Action::Drop,
                    "RETURN" => Action::Return,
                    target if option == "-g" => Action::Goto(target.to_owned()),
                    target => Action::Jump(target.to_owned()),
                };
                break;
            }
            "-m" | "--comment" => {
                value();
                continue;
            }
            "-s" => {
                rule.names_source = !is_negated;
                contains(value(), packet.source)
            }
            "-d" => contains(value(), packet.destination),
            "-i" => Some(is_link(value(), '+', packet.link)),
            "-p" => Some(value() == packet.protocol),
            "--dport" | "--dports" => any(value().split(',').map(|range| {
                let (low, high) = range.split_once(':').unwrap_or((range, range));
                Some((low.parse::<u16>().ok()?..=high.parse().ok()?).contains(&packet.port))
            })),
            // A client's port is not one that a rule names.
            "--sport" | "--sports" => (!value().contains(':')).then_some(false),
            "--ctstate" | "--state" => Some(value().split(',').any(|state| state == "NEW")),
            "--dst-type" => Some(value().split(',').any(|kind| kind == "LOCAL")),
            _ => None,
        };
        rule.require(holds, std::mem::take(&mut is_negated));
    }
    Some((chain.to_owned(), rule))
}

fn nftables_rule(json: &Value, packet: &Packet<'_>) -> Rule {
    let mut rule = Rule::default();
    let statements = json["expr"].as_array().into_iter().flatten().filter_map(Value::as_object).flatten();
    for (kind, body) in statements {
        match kind.as_str() {
            "match" => {
                let is_known = ["==", "!=", "in"].contains(&text(&body["op"]));
                let holds = nftables_match(&body["left"], &body["right"], packet).filter(|_| is_known);
                // A rule about another protocol never applies, even with a negated condition.
                let protocol = text(&body["left"]["payload"]["protocol"]);
                rule.differs |= PROTOCOLS.contains(&protocol) && protocol != packet.protocol;
                rule.names_source |= body["left"]["payload"]["field"] == "saddr" && body["op"] != "!=";
                rule.require(holds, body["op"] == "!=");
            }
            "accept" | "queue" => rule.action = Action::Accept,
            "drop" | "reject" => rule.action = Action::Drop,
            "return" => rule.action = Action::Return,
            "jump" => rule.action = Action::Jump(text(&body["target"]).to_owned()),
            "goto" => rule.action = Action::Goto(text(&body["target"]).to_owned()),
            "vmap" => rule.action = mapped(body, packet),
            "counter" | "log" => {}
            _ => rule.is_uncertain = true,
        }
    }
    rule
}

/// Returns the action that a verdict map has for the packet.
fn mapped(map: &Value, packet: &Packet<'_>) -> Action {
    let Some(entries) = map["data"]["set"].as_array() else { return Action::Accept };
    for entry in entries {
        match nftables_match(&map["key"], &entry[0], packet) {
            Some(true) => return nftables_rule(&serde_json::json!({ "expr": [entry[1]] }), packet).action,
            Some(false) => {}
            None => return Action::Accept,
        }
    }
    Action::Continue
}

fn nftables_match(left: &Value, right: &Value, packet: &Packet<'_>) -> Option<bool> {
    if let Some(members) = right.get("set").unwrap_or(right).as_array() {
        return any(members.iter().map(|member| nftables_match(left, member, packet)));
    }
    // A named set.
    if text(right).starts_with('@') {
        return None;
    }
    let address = |address| match right.get("prefix") {
        Some(prefix) => contains(&format!("{}/{}", text(&prefix["addr"]), prefix["len"]), address),
        None => contains(right.as_str()?, address),
    };
    match (text(&left["payload"]["field"]), text(&left["meta"]["key"]), text(&left["ct"]["key"])) {
        ("saddr", ..) => address(packet.source),
        ("daddr", ..) => address(packet.destination),
        ("dport", ..) => {
            let (low, high) = right.get("range").map_or((right, right), |range| (&range[0], &range[1]));
            Some((low.as_u64()?..=high.as_u64()?).contains(&u64::from(packet.port)))
        }
        ("sport", ..) => right.as_u64().map(|_| false),
        ("protocol", ..) | (_, "l4proto", _) => Some(right.as_str()? == packet.protocol),
        (_, "iif" | "iifname", _) => Some(is_link(right.as_str()?, '*', packet.link)),
        (_, "nfproto", _) => Some(right.as_str()? == "ipv4"),
        (_, "protocol", _) => Some(right.as_str()? == "ip"),
        (.., "state") => Some(right.as_str()? == "new"),
        (.., "status") => Some(false),
        _ => None,
    }
}

/// Whether any alternative holds. Absent if none is known to, and one is not understood.
fn any(alternatives: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    let all: Vec<Option<bool>> = alternatives.collect();
    if all.contains(&Some(true)) { Some(true) } else { (!all.contains(&None)).then_some(false) }
}

fn contains(network: &str, address: Ipv4Addr) -> Option<bool> {
    match network.parse::<Ipv4Net>() {
        Ok(network) => Some(network.contains(&address)),
        Err(_) => network.parse::<Ipv4Addr>().ok().map(|one| one == address),
    }
}

fn is_link(pattern: &str, wildcard: char, link: &str) -> bool {
    pattern == link || pattern.strip_suffix(wildcard).is_some_and(|prefix| link.starts_with(prefix))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    const VXLAN: Packet<'static> = Packet {
        link: "eth0",
        source: Ipv4Addr::new(10, 0, 0, 2),
        destination: Ipv4Addr::new(10, 0, 0, 1),
        protocol: "udp",
        port: 4789,
    };

    fn iptables_drops(text: &str) -> bool {
        !Rules { filter: Some(text.to_owned()), ..Rules::default() }.drops(&VXLAN).is_empty()
    }

    #[test]
    fn follows_a_packet_through_iptables() {
        let closed = "-P INPUT DROP\n-A INPUT -j user\n-A user -i lo -j ACCEPT\n\
                      -A user -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT\n\
                      -A user -p udp -m udp --sport 67 --dport 68 -j ACCEPT\n\
                      -A user -m limit --limit 3/min -j LOG --log-prefix \"[UFW BLOCK] \"\n";
        for (rule, is_dropped) in [
            ("", true),
            ("-A user -s 10.0.0.0/24 -p udp -m udp --dport 4789 -j ACCEPT", false),
            ("-A user -s 10.0.1.0/24 -p udp -m udp --dport 4789 -j ACCEPT", true),
            ("-A user -p tcp -m tcp --dport 4789 -j ACCEPT", true),
            ("-A user -p udp -m multiport --dports 53,4000:5000 -j ACCEPT", false),
            ("-A user ! -i eth+ -j ACCEPT", true),
            ("-A user -j RETURN\n-A user -j ACCEPT", true),
            ("-A user -m set --match-set hosts src -j ACCEPT", false),
            ("-A user -m recent --update -j DROP\n-A user -j ACCEPT", false),
        ] {
            assert_eq!(iptables_drops(&format!("{closed}{rule}")), is_dropped, "{rule}");
        }
    }

    #[test]
    fn follows_a_packet_through_nftables() {
        let is = |left: Value, right: Value| json!({"match": {"op": "==", "left": left, "right": right}});
        let field = |protocol: &str, field: &str| json!({"payload": {"protocol": protocol, "field": field}});
        let states =
            json!({"key": {"ct": {"key": "state"}}, "data": {"set": [["established", {"accept": null}]]}});
        for (statement, is_dropped) in [
            (is(field("udp", "dport"), json!({"set": [53, {"range": [4000, 5000]}]})), false),
            (is(field("tcp", "dport"), json!(4789)), true),
            (is(field("ip", "saddr"), json!({"prefix": {"addr": "10.0.0.0", "len": 8}})), false),
            (is(field("ip", "saddr"), json!("10.0.0.3")), true),
            (is(field("ip", "saddr"), json!("@hosts")), false),
            (is(field("icmpv6", "type"), json!("nd-router-advert")), true),
            (is(json!({"ct": {"key": "state"}}), json!(["established", "related"])), true),
            (is(json!({"meta": {"key": "iifname"}}), json!("eth*")), false),
            (json!({"vmap": states}), true),
        ] {
            let expr = json!([{"accept": null}, statement]);
            let nftables = Some(json!({"nftables": [
                {"chain": {"family": "inet", "table": "t", "name": "in", "hook": "input", "policy": "drop"}},
                {"rule": {"family": "inet", "table": "t", "chain": "in", "expr": expr}},
            ]}));
            let drops = Rules { nftables, ..Rules::default() }.drops(&VXLAN);
            assert_eq!(!drops.is_empty(), is_dropped, "{expr}");
        }
    }

    proptest! {
        #[test]
        fn any_rules_end_and_a_leading_accept_wins(
            text in "(-A (INPUT|a|b)( (!|-s|-p|udp|--dport|1:|10.0.0.2/32|\"|-i)){0,4} -[jg] (INPUT|a|b|DROP|RETURN)\n){0,12}",
        ) {
            iptables_drops(&text);
            let accepting = format!("-P INPUT DROP\n-A INPUT -j ACCEPT\n{text}");
            prop_assert!(!iptables_drops(&accepting));
        }
    }
}
