//! Tests of the proxy behind a load balancer or a CDN.

use super::*;
use crate::transport::proxy_protocol::{LOCAL, proxy_header};

const FORWARDED: &str = "GET /a HTTP/1.1\r\nHost: shop\r\nX-Forwarded-For: 10.0.0.6, 192.0.2.7\r\nX-Forwarded-For: 10.0.0.3\r\nX-Forwarded-Proto: https\r\n\r\n";

fn echo() -> Server {
    Server::start(|request| ok(&request.to_lowercase()))
}

fn ranges() -> Vec<String> {
    vec!["127.0.0.1/32".to_owned(), "10.0.0.0/8".to_owned()]
}

#[track_caller]
fn assert_has(response: &str, lines: &[&str]) {
    assert!(lines.iter().all(|line| response.contains(&format!("{line}\r\n"))), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_headers_count_only_from_trusted_ranges() {
    let server = echo();
    let (traffic, port, _shutdown) = start(&[&server]).await;
    assert_has(&send(port, FORWARDED), &["10.0.0.3, 127.0.0.1", "x-forwarded-proto: http"]);
    traffic.serve(&wire::Table { forwarded_from: ranges(), ..table(port, &[&server]) });
    let lines = ["x-forwarded-for: 10.0.0.6, 192.0.2.7", "x-forwarded-proto: https", "x-forwarded-port: 443"];
    assert_has(&send(port, FORWARDED), &lines);
    assert_has(&send(port, GET), &["x-forwarded-for: 127.0.0.1", "x-forwarded-proto: http"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_was_https_is_not_redirected_to_https() {
    let server = echo();
    let (traffic, secure_port, _shutdown) = start(&[&server]).await;
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let redirect = wire::Redirect {
        status: 301,
        protocol: "HTTPS".to_owned(),
        host: "#{host}".to_owned(),
        port: secure_port.to_string(),
        path: "/#{path}".to_owned(),
        query: "#{query}".to_owned(),
    };
    let rules =
        vec![wire::Rule { action: Some(wire::rule::Action::Redirect(redirect)), ..Default::default() }];
    let mut table = table(secure_port, &[&server]);
    table.listeners[0].tls = Some(wire::Tls { has_tls13: true, ..Default::default() });
    table.listeners.push(wire::Listener { port: port.into(), rules, ..Default::default() });
    traffic.serve(&table);
    until(|| TcpStream::connect(("127.0.0.1", port)).is_ok()).await;
    assert!(send(port, FORWARDED).starts_with("HTTP/1.1 301"));
    traffic.serve(&wire::Table { forwarded_from: ranges(), ..table });
    assert_has(&send(port, FORWARDED), &["200 OK", "x-forwarded-proto: https"]);
    assert!(send(port, GET).starts_with("HTTP/1.1 301"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_header_is_required_from_its_ranges_and_refused_from_others() {
    let server = echo();
    let (traffic, port, _shutdown) = start(&[&server]).await;
    let first = "PROXY TCP4 192.0.2.8 192.0.2.1 5000 80\r\n";
    assert!(send(port, &format!("{first}{GET}")).starts_with("HTTP/1.1 400"));
    traffic.serve(&wire::Table { proxy_protocol_from: ranges(), ..table(port, &[&server]) });
    assert_eq!(send(port, GET), "");
    let second = proxy_header("[2001:db8::8]:5000".parse().unwrap(), "[2001:db8::1]:80".parse().unwrap());
    for (header, client) in [(first.as_bytes(), "192.0.2.8"), (&second, "2001:db8::8"), (LOCAL, "127.0.0.1")]
    {
        for split in 0..header.len() {
            let mut stream = connect(port);
            stream.write_all(&header[..split]).unwrap();
            std::thread::park_timeout(Duration::from_millis(2));
            stream.write_all(&[&header[split..], FORWARDED.as_bytes()].concat()).unwrap();
            assert_has(
                &read(&mut stream).unwrap(),
                &[&format!("10.0.0.3, {client}"), "x-forwarded-proto: http"],
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_health_path_fails_while_requests_are_still_served() {
    let server = echo();
    let (traffic, port, _shutdown) = start(&[&server]).await;
    let health = || send(port, "GET /.well-known/berth/ready HTTP/1.0\r\n\r\n");
    assert_has(&health(), &["503 Service Unavailable"]);
    traffic.set_has_session(true);
    assert_has(&health(), &["200 OK"]);
    traffic.serve(&wire::Table { is_withdrawn: true, ..table(port, &[&server]) });
    assert_has(&health(), &["503 Service Unavailable"]);
    assert_has(&send(port, GET), &["200 OK"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_front_brings_no_client_from_the_internet_to_an_internal_listener() {
    let server = echo();
    let (traffic, port, _shutdown) = start(&[&server]).await;
    let mut table = wire::Table { own_networks: vec!["192.0.2.1/32".to_owned()], ..table(port, &[&server]) };
    table.listeners[0].is_internal = true;
    traffic.serve(&wire::Table { forwarded_from: ranges(), ..table.clone() });
    for (clients, status) in [
        ("192.168.0.7", "200 OK"),
        ("192.0.2.1", "200 OK"),
        ("192.168.0.7, 192.0.2.7", "403 Forbidden"),
        ("2001:db8::7", "403 Forbidden"),
    ] {
        let request = format!("GET / HTTP/1.1\r\nHost: shop\r\nX-Forwarded-For: {clients}\r\n\r\n");
        assert_has(&send(port, &request), &[status]);
    }
    // First as an HTTP listener, and then as a TCP listener.
    for stream_idle_timeout_s in [0, 60] {
        table.listeners[0].stream_idle_timeout_s = stream_idle_timeout_s;
        traffic.serve(&wire::Table { proxy_protocol_from: ranges(), ..table.clone() });
        let from = |client| send(port, &format!("PROXY TCP4 {client} 10.0.0.1 5000 80\r\n{GET}"));
        assert_has(&from("192.168.0.7"), &["200 OK"]);
        assert_eq!(from("192.0.2.7"), "");
    }
}
