//! Reads a task's network counters when Docker does not report them. This happens when its containers share another
//! container's network, because Docker counts only the interfaces that it connected itself.

use serde_json::{Map, Value, json};

/// Adds network interface counters to a container's Docker stats. They are read from process `holder`, which holds the
/// task's network namespace. Returns false if the stats already have counters, or if none can be read.
pub(crate) fn add(stats: &mut Value, holder: Option<u32>) -> bool {
    let has_own = stats["networks"].as_object().is_some_and(|networks| !networks.is_empty());
    let Some(pid) = holder.filter(|_| !has_own) else { return false };
    let Ok(table) = std::fs::read_to_string(format!("/proc/{pid}/net/dev")) else { return false };
    let networks = parse(&table);
    let is_read = !networks.is_empty();
    if let Some(members) = stats.as_object_mut().filter(|_| is_read) {
        members.insert("networks".to_owned(), Value::Object(networks));
    }
    is_read
}

/// Parses `/proc/PID/net/dev` into the format of Docker's stats. Source: proc(5).
fn parse(table: &str) -> Map<String, Value> {
    let interface = |line: &str| {
        let (name, counters) = line.split_once(':')?;
        let counters: Vec<u64> = counters.split_whitespace().map_while(|text| text.parse().ok()).collect();
        let reported = match counters[..] {
            [
                rx_bytes,
                rx_packets,
                rx_errors,
                rx_dropped,
                _,
                _,
                _,
                _,
                tx_bytes,
                tx_packets,
                tx_errors,
                tx_dropped,
                ..,
            ] => {
                json!({
                    "rx_bytes": rx_bytes, "rx_packets": rx_packets, "rx_errors": rx_errors, "rx_dropped": rx_dropped,
                    "tx_bytes": tx_bytes, "tx_packets": tx_packets, "tx_errors": tx_errors, "tx_dropped": tx_dropped,
                })
            }
            _ => return None,
        };
        Some((name.trim().to_owned(), reported)).filter(|(name, _)| name != "lo")
    };
    table.lines().filter_map(interface).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "\
Inter-|   Receive                                                |  Transmit
 face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo colls carrier compressed
    lo:     100       2    0    0    0     0          0         0      100       2    0    0    0     0       0          0
  eth0:    5000      50    1    2    0     0          0         0     7000      70    3    4    0     0       0          0
";

    #[test]
    fn parses_interface_counters_and_skips_loopback() {
        let expected = json!({"eth0": {
            "rx_bytes": 5000, "rx_packets": 50, "rx_errors": 1, "rx_dropped": 2,
            "tx_bytes": 7000, "tx_packets": 70, "tx_errors": 3, "tx_dropped": 4,
        }});
        assert_eq!(Value::Object(parse(TABLE)), expected);
    }

    #[test]
    fn dockers_own_network_counters_are_not_replaced() {
        let mut stats = json!({"networks": {"eth0": {"rx_bytes": 1}}});
        assert!(!add(&mut stats, Some(std::process::id())));
        assert_eq!(stats["networks"]["eth0"]["rx_bytes"], 1);
        assert!(!add(&mut json!({}), None));
    }
}
