//! Tests that generated clients and servers interoperate, and return the standard gRPC status codes for errors.
#![forbid(unsafe_code)]

use berth_proto::traffic::v1::proxies_client::ProxiesClient;
use berth_proto::traffic::v1::proxies_server::{Proxies, ProxiesServer};
use berth_proto::traffic::v1::{
    AuthenticateUserRequest, AuthenticateUserResponse, KeepAccessLogRequest, KeepAccessLogResponse, Report,
    Table,
};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use tonic::{Code, Request, Response, Status, Streaming};

/// A test gRPC service that responds to each proxy report with a routing table, and rejects access log lines that name
/// no load balancer.
struct Echo;

impl Proxies for Echo {
    type SessionStream = BoxStream<'static, Result<Table, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<Report>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        Ok(Response::new(request.into_inner().map_ok(|_| Table::default()).boxed()))
    }

    async fn authenticate_user(
        &self,
        _: Request<AuthenticateUserRequest>,
    ) -> Result<Response<AuthenticateUserResponse>, Status> {
        Err(Status::unimplemented("no logins"))
    }

    async fn keep_access_log(
        &self,
        request: Request<KeepAccessLogRequest>,
    ) -> Result<Response<KeepAccessLogResponse>, Status> {
        if request.get_ref().load_balancer.is_empty() {
            return Err(Status::not_found(format!("{:?}", request.metadata().get("of"))));
        }
        Ok(Response::new(KeepAccessLogResponse {}))
    }
}

fn lines(load_balancer: &str) -> KeepAccessLogRequest {
    KeepAccessLogRequest { load_balancer: load_balancer.to_owned(), ..KeepAccessLogRequest::default() }
}

#[tokio::test]
async fn calls_carry_messages_metadata_and_errors() {
    let mut client = ProxiesClient::new(ProxiesServer::new(Echo));
    client.keep_access_log(lines("one")).await.expect("the call succeeds");
    let mut none = Request::new(lines(""));
    none.metadata_mut().insert("of", "nobody".parse().expect("the value is ASCII"));
    let refused =
        client.keep_access_log(none).await.expect_err("a request without a load balancer is rejected");
    assert_eq!((refused.code(), refused.message()), (Code::NotFound, "Some(\"nobody\")"));

    let reports = stream::iter([Report::default(), Report::default()]);
    let tables: Vec<Table> = client
        .session(reports)
        .await
        .expect("the session opens")
        .into_inner()
        .try_collect()
        .await
        .expect("the stream ends without an error");
    assert_eq!(tables.len(), 2);
}

#[tokio::test]
async fn oversized_messages_are_rejected_by_server_and_client() {
    let mut client = ProxiesClient::new(ProxiesServer::new(Echo).max_decoding_message_size(64));
    client.keep_access_log(lines("short")).await.expect("a short request is accepted");
    let refused = client
        .keep_access_log(lines(&"long".repeat(64)))
        .await
        .expect_err("the server rejects the oversized request");
    assert_eq!(refused.code(), Code::OutOfRange, "{refused}");
    let mut client = client.max_encoding_message_size(8);
    let refused = client
        .keep_access_log(lines("longer than eight"))
        .await
        .expect_err("the client rejects the oversized request");
    assert_eq!(refused.code(), Code::OutOfRange, "{refused}");
}

#[tokio::test]
async fn unknown_methods_are_unimplemented_and_malformed_requests_fail() {
    use tonic::codegen::http::uri::PathAndQuery;
    let ask = async |path: &'static str| {
        let mut grpc = tonic::client::Grpc::new(ProxiesServer::new(Echo));
        // The wrong message type: field 1 of `KeepAccessLogRequest` is a string, but here it is a number.
        let table = berth_proto::traffic::v1::AccessLogLine { at_ms: 1, ..Default::default() };
        let codec = tonic_prost::ProstCodec::<_, KeepAccessLogResponse>::default();
        grpc.unary(Request::new(table), PathAndQuery::from_static(path), codec).await.map(|_| ()).unwrap_err()
    };
    assert_eq!(ask("/berth.traffic.v1.Proxies/KeepNothing").await.code(), Code::Unimplemented);
    let unreadable = ask("/berth.traffic.v1.Proxies/KeepAccessLog").await;
    assert_eq!(unreadable.code(), Code::Internal);
    assert!(unreadable.message().contains("load_balancer"), "{unreadable}");
}
