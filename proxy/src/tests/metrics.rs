//! Tests of the proxy's `/metrics` output after real requests.

use berth_proto::traffic::v1 as wire;
use prometheus_client::encoding::text::encode;

use super::{GET, Server, connect, ok, send, start, table, until};
use crate::metrics::registry;

#[tokio::test(flavor = "multi_thread")]
async fn counters_survive_table_updates_until_their_listener_is_removed() {
    let server = Server::start(|_| ok(""));
    let (traffic, port, _shutdown) = start(&[&server]).await;
    let registry = registry(traffic.clone());
    let scrape = || {
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        text.replace(&format!("listener=\"0.0.0.0:{port}\",load_balancer=\"\""), "L")
    };
    let _open = connect(port);
    send(port, GET);
    send(port, GET);
    traffic.serve(&table(port, &[]));
    send(port, GET);
    until(|| scrape().contains("berth_proxy_active_connections 1\n")).await;
    let expected = [
        // The count includes the connection that `start` opened to check the port.
        "connections_total{L} 5",
        r#"requests_total{L,code="2xx"} 2"#,
        r#"requests_total{L,code="5xx"} 1"#,
        r#"request_errors_total{L,reason="no_target"} 1"#,
        r#"target_responses_total{target_group="group",code="2xx"} 2"#,
        r#"target_response_seconds_count{target_group="group"} 2"#,
        r#"healthy_targets{target_group="group"} 0"#,
    ];
    for line in expected {
        assert!(scrape().contains(&format!("berth_proxy_{line}\n")), "{line} is not in {}", scrape());
    }
    traffic.serve(&wire::Table::default());
    assert!(!scrape().contains('{'), "{}", scrape());
}
