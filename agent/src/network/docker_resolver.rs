//! Answers at the address of Docker's resolver, which many nginx and HAProxy files name.
//!
//! Like Docker, this translates addresses inside the task's namespace. A socket there would take port 53 from the task.

use super::kernel::TASK_INTERFACE;
use super::namespace::Namespace;
use crate::endpoint::ADDRESS;
use crate::program::run;

const DOCKER_RESOLVER: &str = "127.0.0.11";

/// Sends the DNS queries of the process's network namespace on to the host's resolver.
pub(super) async fn redirect(pid: u32) -> Result<(), String> {
    let work = || async {
        run("nft", &["-f", "-"], &script()).await?;
        // Without this setting, a packet from a loopback address cannot leave. The script keeps others' packets out.
        let setting = format!("/proc/sys/net/ipv4/conf/{TASK_INTERFACE}/route_localnet");
        std::fs::write(&setting, "1").map_err(|error| format!("write {setting}: {error}"))
    };
    Namespace::OfProcess(pid).run(work).await
}

fn script() -> String {
    format!(
        r#"table ip berth-resolver
flush table ip berth-resolver
table ip berth-resolver {{
  chain output {{
    type nat hook output priority -100
    ip daddr {DOCKER_RESOLVER} meta l4proto {{ tcp, udp }} th dport 53 dnat to {ADDRESS}
  }}
  chain postrouting {{
    type nat hook postrouting priority 100
    ip saddr 127.0.0.0/8 ip daddr {ADDRESS} masquerade
  }}
  chain prerouting {{
    type filter hook prerouting priority -300
    iifname "{TASK_INTERFACE}" ip daddr 127.0.0.0/8 drop
  }}
}}
"#
    )
}
