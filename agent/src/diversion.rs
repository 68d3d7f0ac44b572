//! nftables rules that divert new TCP connections to a fallback server on this host while their usual server is down.

use std::net::Ipv4Addr;

use berth_types::servicediscovery::connect_network::PROXY;

use crate::program::run;

/// A fallback server to which connections can be diverted. It listens on [`PROXY`], an address that every task may
/// reach.
pub(crate) struct Diversion {
    /// The nftables table whose rules divert connections to the fallback server.
    pub(crate) table: &'static str,
    /// The port on which the fallback server listens.
    pub(crate) port: u16,
}

// === impl Diversion ===

impl Diversion {
    /// Atomically replaces the set of diverted destinations. An empty set removes the nftables table. Returns whether
    /// that succeeded.
    pub(crate) async fn set(&self, destinations: &[(Ipv4Addr, u16)]) -> bool {
        let Self { table, port } = self;
        let mut script = format!("table ip {table}\ndelete table ip {table}\n");
        if !destinations.is_empty() {
            let pairs: Vec<_> =
                destinations.iter().map(|(address, port)| format!("{address} . {port}")).collect();
            let rule = format!("ip daddr . tcp dport {{ {} }} dnat to {PROXY}:{port}", pairs.join(", "));
            // Priority -115 runs before the NAT rules of the task endpoint (-110) and of Docker (-100).
            let chain = |hook| format!("chain {hook} {{\ntype nat hook {hook} priority -115;\n{rule}\n}}\n");
            script += &format!("table ip {table} {{\n{}{}}}\n", chain("prerouting"), chain("output"));
        }
        run("nft", &["-f", "-"], &script).await.is_ok()
    }
}
