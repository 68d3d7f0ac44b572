//! Tests of holding requests while a service wakes, and of the activity that keeps it awake.

use futures::future::join_all;
use futures::poll;

use super::*;
use crate::http::fault::ProxyError;
use crate::limits::{HELD_REQUESTS, RELEASE_INTERVAL};

/// Builds a table in which only a held request can find a target ready: other proxies check it, and have no verdict.
fn holding(port: u16, targets: &[&Server]) -> wire::Table {
    let mut table = table(port, targets);
    let group = &mut table.target_groups[0];
    (group.holds_requests, group.is_checked_elsewhere) = (true, true);
    table
}

#[tokio::test(flavor = "multi_thread")]
async fn held_requests_and_connections_go_to_the_target_that_is_ready() {
    for stream_idle_timeout_s in [0, 60] {
        let (starting, ready) = (Server::raw(|_, _| ()), Server::start(ok));
        let table = |port: u16, targets: &[&Server]| {
            let mut table = holding(port, targets);
            table.listeners[0].stream_idle_timeout_s = stream_idle_timeout_s;
            table
        };
        let (traffic, port, _shutdown) = start_with(|port| table(port, &[])).await;
        let waking = async {
            until(|| traffic.waking() == [GROUP]).await;
            traffic.serve(&table(port, &[&starting]));
            until(|| starting.closed.load(Ordering::SeqCst) > 2).await;
            traffic.serve(&table(port, &[&starting, &ready]));
        };
        let (responses, ()) = tokio::join!(join_all((0..20).map(|_| send_all(port, &[POST]))), waking);
        assert!(responses.iter().all(|it| it[0].ends_with("buy!")), "{responses:?}");
        assert_eq!(ready.count(), 20);
        until(|| traffic.waking().is_empty()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_request_gets_503_when_the_service_is_stopped_or_too_slow() {
    let (traffic, port, _shutdown) = start_with(|port| holding(port, &[])).await;
    let stopping = async {
        until(|| traffic.waking() == [GROUP]).await;
        traffic.serve(&table(port, &[]));
    };
    let (stopped, ()) = tokio::join!(send_all(port, &[GET]), stopping);
    assert!(stopped[0].starts_with("HTTP/1.1 503") && !stopped[0].contains("in time"), "{stopped:?}");

    let mut impatient = holding(port, &[]);
    impatient.listeners[0].http = Some(wire::HttpSettings { idle_timeout_s: 1, ..Default::default() });
    traffic.serve(&impatient);
    let slow = send_all(port, &[GET]).await;
    assert!(slow[0].starts_with("HTTP/1.1 503") && slow[0].contains("ready in time"), "{slow:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_number_of_held_requests_is_limited() {
    let (traffic, _, _shutdown) = start_with(|port| holding(port, &[])).await;
    let (routes, deadline) = (traffic.routes(), Instant::now() + TEST_TIMEOUT);
    let hold = || Box::pin(traffic.hold(&routes.groups[GROUP], deadline));
    let mut held: Vec<_> = (0..HELD_REQUESTS.min(traffic.client_limit() / 2)).map(|_| hold()).collect();
    for request in &mut held {
        assert!(poll!(request).is_pending());
    }
    assert_eq!(hold().await, Err(ProxyError::TooManyHeld));
    held.clear();
    assert!(traffic.waking().is_empty());
    assert!(poll!(hold()).is_pending());
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_activity_until_they_end_and_health_checks_are_not() {
    let server = Server::start(ok);
    let checked = |port| {
        let mut table = table(port, &[&server]);
        table.target_groups[0].holds_requests = true;
        table
    };
    let (traffic, port, _shutdown) = start_with(checked).await;
    let idle_ms = || traffic.sample_activity().idle_ms.get(GROUP).copied();
    assert_eq!(idle_ms(), None);
    send_all(port, &[GET]).await;
    assert_eq!(idle_ms(), Some(0));
    until(|| idle_ms() > Some(50)).await;
    let _open = traffic.routes().groups[GROUP].targets()[0].begin_request();
    assert_eq!(idle_ms(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_request_waits_for_the_other_port_of_its_task() {
    let (own, starting, ready) = (Server::start(ok), Server::raw(|_, _| ()), Server::start(ok));
    let table = |port: u16, other: &Server| {
        let mut table = holding(port, &[&own]);
        table.target_groups[0].wakes_with = vec!["other".into()];
        table.target_groups.push(wire::TargetGroup {
            arn: "other".into(),
            ..holding(port, &[other]).target_groups.remove(0)
        });
        table
    };
    let (traffic, port, _shutdown) = start_with(|port| holding(port, &[])).await;
    let waking = async {
        traffic.serve(&table(port, &starting));
        until(|| starting.closed.load(Ordering::SeqCst) > 2).await;
        assert_eq!(own.count(), 0);
        traffic.serve(&table(port, &ready));
    };
    let (responses, ()) = tokio::join!(send_all(port, &[POST]), waking);
    assert!(responses[0].ends_with("buy!"), "{responses:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_responses_to_requests_that_were_not_held_count_for_the_version() {
    for stream_idle_timeout_s in [0, 60] {
        let server = Server::start(ok);
        let table = |port: u16, targets: &[&Server]| {
            let mut table = holding(port, targets);
            table.listeners[0].stream_idle_timeout_s = stream_idle_timeout_s;
            table.target_groups[0].verifies_targets = true;
            table
        };
        let (traffic, port, _shutdown) = start_with(|port| table(port, &[])).await;
        let starting = async {
            until(|| traffic.waking() == [GROUP]).await;
            traffic.serve(&table(port, &[&server]));
        };
        tokio::join!(send_all(port, &[POST, POST, POST]), starting);
        let target = &traffic.routes().groups[GROUP].targets()[0];
        assert_eq!(target.counters.take(target.address).unwrap().responses, 2, "{stream_idle_timeout_s}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tcp_port_drops_only_the_held_writes_of_clients_that_have_closed() {
    for (sent, is_relayed) in [(POST, false), (GET, true), ("SET other protocol\r\n\r\n", true)] {
        let server = Server::start(ok);
        let table = |port: u16, targets: &[&Server]| {
            let mut table = holding(port, targets);
            table.listeners[0].stream_idle_timeout_s = 60;
            table
        };
        let (traffic, port, _shutdown) = start_with(|port| table(port, &[])).await;
        let mut client = connect(port);
        client.write_all(sent.as_bytes()).unwrap();
        client.shutdown(std::net::Shutdown::Write).unwrap();
        until(|| traffic.waking() == [GROUP]).await;

        traffic.serve(&table(port, &[&server]));
        let _ = tokio::task::spawn_blocking(move || client.read_to_end(&mut Vec::new())).await.unwrap();
        assert_eq!(server.count(), usize::from(is_relayed), "{sent}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn held_requests_are_released_one_by_one() {
    let (traffic, port, _shutdown) = start_with(|port| holding(port, &[])).await;
    let (routes, deadline) = (traffic.routes(), Instant::now() + TEST_TIMEOUT);
    let mut held: Vec<_> = (0..20).map(|_| Box::pin(traffic.hold(&routes.groups[GROUP], deadline))).collect();
    for request in &mut held {
        assert!(poll!(request).is_pending());
    }

    let released_at = Instant::now();
    traffic.serve(&table(port, &[]));
    assert!(join_all(held).await.iter().all(Result::is_ok));
    assert!(released_at.elapsed() >= RELEASE_INTERVAL * 19);
}
