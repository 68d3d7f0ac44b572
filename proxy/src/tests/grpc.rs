//! Tests of gRPC calls through the proxy: TLS from the client to the proxy, and cleartext HTTP/2 from the proxy to the
//! target.

use std::net::{SocketAddr, TcpListener};

use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::traffic::v1 as wire;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::Code;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Server};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use wire::{Protocol, TargetHealth};

use super::{TEST_TIMEOUT, until};
use crate::threads::Threads;
use crate::tls::server::tests::made;
use crate::traffic::Traffic;
use crate::transport::socket_store::Sockets;

const HOST: &str = "calls.example";

/// Starts a gRPC health server that reports the service `shop` as serving.
async fn serve(scope: &Shutdown) -> SocketAddr {
    let (reporter, service) = tonic_health::server::health_reporter();
    reporter.set_service_status("shop", tonic_health::ServingStatus::Serving).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a loopback port is free");
    let address = listener.local_addr().expect("the listener is bound");
    let end = scope.token().clone().cancelled_owned();
    let server = Server::builder()
        .add_service(service)
        .serve_with_incoming_shutdown(TcpListenerStream::new(listener), end);
    scope.spawn("server", OnError::Log, server);
    address
}

fn table(port: u16, target: SocketAddr, certificate: wire::Certificate) -> wire::Table {
    let check = wire::HealthCheck {
        // The server does not implement this path, so a live target responds with UNIMPLEMENTED (12), the expected
        // code.
        path: "/AWS.ALB/healthcheck".to_owned(),
        interval_ms: 100,
        timeout_ms: 1_000,
        healthy_threshold: 2,
        unhealthy_threshold: 2,
        expected: vec![wire::StatusCodes { first: 12, last: 12 }],
        protocol: Protocol::Grpc.into(),
        ..wire::HealthCheck::default()
    };
    let group = wire::TargetGroup {
        arn: "calls".to_owned(),
        targets: vec![target.to_string()],
        health_check: Some(check),
        protocol: Protocol::Grpc.into(),
        ..wire::TargetGroup::default()
    };
    let tls = wire::Tls {
        certificates: vec![certificate.arn.clone()],
        has_tls12: true,
        has_tls13: true,
        has_http2: true,
        ..wire::Tls::default()
    };
    let shares = vec![wire::Share { target_group: "calls".to_owned(), weight: 1 }];
    let listener = wire::Listener { port: port.into(), shares, tls: Some(tls), ..wire::Listener::default() };
    wire::Table {
        listeners: vec![listener],
        target_groups: vec![group],
        certificates: vec![certificate],
        ..wire::Table::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_statuses_and_streams_pass_through_the_proxy() {
    let shutdown = Shutdown::new();
    let target = serve(&shutdown).await;
    let port = TcpListener::bind("127.0.0.1:0")
        .and_then(|free| free.local_addr())
        .expect("a loopback port is free")
        .port();
    let certificate = made("a", &[HOST]);
    let traffic = Traffic::new(shutdown.child(), Threads::default(), Sockets::default());
    traffic.serve(&table(port, target, certificate.clone()));
    until(|| {
        traffic.report().iter().all(|report| report.health() == TargetHealth::Healthy)
            && std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()
    })
    .await;
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(&certificate.chain_pem))
        .domain_name(HOST);
    let channel = Channel::from_shared(format!("https://127.0.0.1:{port}")).expect("the URL is valid");
    let channel = channel
        .tls_config(tls)
        .expect("the TLS configuration is valid")
        .connect()
        .await
        .expect("the client connects");
    let mut client = HealthClient::new(channel);
    let ask = |service: &str| HealthCheckRequest { service: service.to_owned() };

    let response = client.check(ask("shop")).await.expect("the call succeeds").into_inner();
    assert_eq!(response.status(), ServingStatus::Serving);
    // A gRPC error is a response with trailers and no body.
    assert_eq!(client.check(ask("other")).await.expect_err("the service is unknown").code(), Code::NotFound);
    // An open stream survives a change of the routing table.
    let mut stream = client.watch(ask("shop")).await.expect("the stream opens").into_inner();
    assert_eq!(
        stream.message().await.expect("the stream does not fail").expect("the stream has a message").status(),
        ServingStatus::Serving
    );
    traffic.serve(&table(port, serve(&shutdown).await, certificate));
    assert!(
        tokio::time::timeout(std::time::Duration::from_millis(200), stream.message()).await.is_err(),
        "it is still open"
    );
    drop(stream);
    drop(client);
    shutdown.drain(TEST_TIMEOUT).await.expect("all tasks stop before the deadline");
}
