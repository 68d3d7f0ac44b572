//! Tests of the nftables and `tc` steps that are planned for faults.

use super::*;

const TABLE: &str = "berth-fault-01234567-aa";

fn site() -> FaultTarget {
    FaultTarget { table: TABLE.to_owned(), interfaces: vec!["eth0".to_owned()], controllers: Vec::new() }
}

fn source(text: &str) -> Source {
    Source::of(text.parse().unwrap())
}

fn latency() -> Fault {
    Fault::Impairment(Impairment {
        effect: Effect::Latency { delay_ms: 200, jitter_ms: 10 },
        sources: vec![source("10.0.0.9"), source("fd00::9")],
        exempt: vec![source("10.0.0.1")],
        flows_percent: 30,
    })
}

fn blackhole_id(number: u16) -> FaultId {
    FaultId::Port(Port { traffic: Traffic::Egress, protocol: "tcp", number })
}

fn observed(chains: &[(&str, &[&str])], queues: &[(&str, bool)]) -> Observed {
    let names = |names: &&[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    Observed {
        chains: chains.iter().map(|(table, chains)| ((*table).to_owned(), names(chains))).collect(),
        qdiscs: queues.iter().map(|(name, is_impaired)| ((*name).to_owned(), *is_impaired)).collect(),
    }
}

fn delete(table: &str) -> Step {
    Step::Nft(format!("delete table inet {table}\n"))
}

fn unqueue(interface: &str) -> Step {
    Step::Tc(format!("qdisc del dev {interface} root handle be17:\n"))
}

#[test]
fn a_blackhole_is_a_chain_that_exempts_the_task_endpoint() {
    let port = Port { traffic: Traffic::Ingress, protocol: "tcp", number: 80 };
    let fault = Fault::BlackholePort { port, spared: vec![source("10.0.0.1")] };
    let expected = "\
table inet berth-fault-01234567-aa {
	chain ingress-tcp-80 {
		type filter hook input priority filter; policy accept;
		ip saddr 169.254.170.2 accept
		ip daddr 169.254.170.2 accept
		ip saddr 10.0.0.1/32 accept
		tcp dport 80 drop
	}
}
";
    assert_eq!(begin(&fault, &site(), &Observed::default()), [Step::Nft(expected.to_owned())]);
}

#[test]
fn latency_adds_a_chain_and_then_a_qdisc() {
    let controllers = vec!["10.0.0.7:7400".parse().unwrap()];
    let steps = begin(&latency(), &FaultTarget { controllers, ..site() }, &Observed::default());
    let rules = "\
table inet berth-fault-01234567-aa {
	chain network-latency {
		type filter hook postrouting priority filter; policy accept;
		ip saddr 169.254.170.2 accept
		ip daddr 169.254.170.2 accept
		ip daddr 10.0.0.7 tcp dport 7400 accept
		ip saddr 10.0.0.7 tcp sport 7400 accept
		oifname != { \"eth0\" } accept
		ip daddr 10.0.0.1/32 accept
		ip daddr 10.0.0.9/32 symhash mod 100 < 30 meta priority set be17:2 accept
		ip6 daddr fd00::9/128 symhash mod 100 < 30 meta priority set be17:2 accept
	}
}
";
    let queues = "\
qdisc add dev eth0 root handle be17: prio bands 2 priomap 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0
qdisc add dev eth0 parent be17:2 handle be18: netem limit 100000 delay 200ms 10ms
";
    assert_eq!(steps, [Step::Nft(rules.to_owned()), Step::Tc(queues.to_owned())]);
}

#[test]
fn a_fault_counts_as_running_only_when_fully_installed() {
    let whole = observed(&[(TABLE, &["network-latency", "egress-tcp-80"])], &[("eth0", true)]);
    assert!(whole.is_running(FaultId::Latency) && whole.is_running(blackhole_id(80)));
    assert!(!whole.is_running(FaultId::PacketLoss) && !whole.is_running(blackhole_id(81)));
    for half in
        [observed(&[(TABLE, &["network-latency"])], &[("eth0", false)]), observed(&[], &[("eth0", true)])]
    {
        assert!(!half.is_running(FaultId::Latency), "{half:?}");
    }
}

#[test]
fn leftovers_of_a_failed_attempt_are_removed_before_the_next() {
    let left = observed(&[(TABLE, &["network-packet-loss"])], &[("eth0", false)]);
    let steps = begin(&latency(), &site(), &left);
    assert_eq!(steps[..2], [unqueue("eth0"), delete(TABLE)]);
    assert_eq!(steps.len(), 4);
}

#[test]
fn only_the_requested_fault_is_stopped() {
    let both = observed(&[(TABLE, &["network-latency", "egress-tcp-80"])], &[("eth0", true)]);
    assert_eq!(end(FaultId::PacketLoss, &both), []);
    assert_eq!(end(blackhole_id(81), &both), []);
    let remove = |name: &str| {
        Step::Nft(format!("flush chain inet {TABLE} {name}\ndelete chain inet {TABLE} {name}\n"))
    };
    assert_eq!(end(blackhole_id(80), &both), [remove("egress-tcp-80")]);
    assert_eq!(end(FaultId::Latency, &both), [unqueue("eth0"), remove("network-latency")]);
    let last = observed(&[(TABLE, &["egress-tcp-80"])], &[]);
    assert_eq!(end(blackhole_id(80), &last), [delete(TABLE)]);
}

#[test]
fn sweep_removes_only_the_faults_of_stopped_tasks() {
    let (gone, there) = ("berth-fault-01234567-aa", "berth-fault-01234567-bb");
    let is_wanted = |table: &str| table == there;
    let late = observed(&[(gone, &["network-latency"]), (there, &["egress-tcp-80"])], &[("eth0", true)]);
    assert_eq!(sweep(&late, is_wanted), [unqueue("eth0"), delete(gone)]);
    let late = observed(&[(gone, &["egress-tcp-80"]), (there, &["network-latency"])], &[("eth0", true)]);
    assert_eq!(sweep(&late, is_wanted), [delete(gone)]);
    // Another process flushed all nftables rules, which left only the qdisc.
    assert_eq!(sweep(&observed(&[], &[("eth0", true)]), is_wanted), [unqueue("eth0")]);
    assert_eq!(sweep(&observed(&[(there, &["egress-tcp-80"])], &[]), is_wanted), []);
}
