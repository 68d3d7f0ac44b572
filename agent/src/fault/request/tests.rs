//! Table-driven tests of parsing fault injection requests.

use super::*;

fn refusal(kind: &str, body: &str) -> String {
    parse(kind, "start", body.as_bytes()).expect_err(body)
}

#[test]
fn invalid_blackhole_requests_get_ecs_error_messages() {
    let rows = [
        ("", "required request body is missing"),
        ("{}", "required parameter Port is missing"),
        (r#"{"Port":80}"#, "required parameter Protocol is missing"),
        (r#"{"Port":80,"Protocol":""}"#, "required parameter Protocol is missing"),
        (r#"{"Port":80,"Protocol":"tcp"}"#, "required parameter TrafficType is missing"),
        (
            r#"{"Port":80,"Protocol":"icmp","TrafficType":"egress"}"#,
            "invalid value icmp for parameter Protocol",
        ),
        (r#"{"Port":80,"Protocol":"tcp","TrafficType":"up"}"#, "invalid value up for parameter TrafficType"),
        (
            r#"{"Port":80,"Protocol":"tcp","TrafficType":"egress","SourcesToFilter":["10.0.0.1/33"]}"#,
            "invalid value 10.0.0.1/33 for parameter SourcesToFilter",
        ),
    ];
    for (body, expected) in rows {
        assert_eq!(refusal(BLACKHOLE_PORT, body), expected, "{body}");
    }
    assert!(refusal(BLACKHOLE_PORT, r#"{"Port":65536}"#).contains("65536"));
}

#[test]
fn invalid_latency_and_loss_requests_get_ecs_error_messages() {
    let latency =
        |rest: &str| refusal(LATENCY, &format!(r#"{{"DelayMilliseconds":1,"JitterMilliseconds":0{rest}}}"#));
    assert_eq!(refusal(LATENCY, "{}"), "required parameter DelayMilliseconds is missing");
    assert_eq!(
        refusal(LATENCY, r#"{"DelayMilliseconds":0,"JitterMilliseconds":0}"#),
        "required either DelayMilliseconds or JitterMilliseconds to be non-zero"
    );
    assert_eq!(
        refusal(LATENCY, r#"{"DelayMilliseconds":3600001,"JitterMilliseconds":0}"#),
        "invalid value 3600001 for parameter DelayMilliseconds"
    );
    assert_eq!(latency(""), "required parameter Sources is missing");
    assert_eq!(latency(r#","Sources":[]"#), "required parameter Sources is missing");
    assert_eq!(latency(r#","Sources":["db"]"#), "invalid value db for parameter Sources");
    assert_eq!(
        latency(r#","Sources":["::/0"],"FlowsPercent":0"#),
        "invalid value 0 for parameter flowsPercent"
    );
    for percent in ["0", "101"] {
        let body = format!(r#"{{"LossPercent":{percent},"Sources":["::/0"]}}"#);
        assert_eq!(refusal(PACKET_LOSS, &body), format!("invalid value {percent} for parameter LossPercent"));
    }
    let many = vec!["10.0.0.1"; FAULT_SOURCES + 1];
    assert!(latency(&format!(r#","Sources":{}"#, serde_json::json!(many))).contains("; the limit is"));
}

#[test]
fn valid_requests_are_parsed() {
    let port = Port { traffic: Traffic::Ingress, protocol: "udp", number: 53 };
    let body = br#"{"Port":53,"Protocol":"udp","TrafficType":"ingress","SourcesToFilter":["10.0.0.0/8"]}"#;
    let spared = vec![Source("10.0.0.0/8".parse().unwrap())];
    assert_eq!(
        parse(BLACKHOLE_PORT, "start", body),
        Ok(FaultRequest::Start(Fault::BlackholePort { port, spared }))
    );
    assert_eq!(parse(BLACKHOLE_PORT, "stop", body), Ok(FaultRequest::Stop(FaultId::Port(port))));
    assert!(parse(BLACKHOLE_PORT, "status", b"{}").is_err(), "which port?");
    assert_eq!(parse(LATENCY, "status", b""), Ok(FaultRequest::Status(FaultId::Latency)));
    assert_eq!(parse(PACKET_LOSS, "stop", b"?"), Ok(FaultRequest::Stop(FaultId::PacketLoss)));
    let body = br#"{"LossPercent":7,"Sources":["10.0.0.1"],"FlowsPercent":30,"Unknown":1}"#;
    let lost = Impairment {
        effect: Effect::PacketLoss { percent: 7 },
        sources: vec![Source::of([10, 0, 0, 1].into())],
        exempt: Vec::new(),
        flows_percent: 30,
    };
    assert_eq!(parse(PACKET_LOSS, "start", body), Ok(FaultRequest::Start(Fault::Impairment(lost))));
}

#[test]
fn only_valid_ecs_paths_have_a_title() {
    assert_eq!(title(LATENCY, "status").as_deref(), Some("check status network-latency"));
    assert_eq!(title(BLACKHOLE_PORT, "start").as_deref(), Some("start network-blackhole-port"));
    assert_eq!((title("network-fire", "start"), title(LATENCY, "pause")), (None, None));
}
