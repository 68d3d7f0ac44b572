//! Tests of the API middleware (request ids, error reasons, concurrency limits, tracing), and of in-process calls.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::clusters_client::ClustersClient;
use berth_state::command::Command;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::ClusterName;
use berth_types::iam::access_key::Role;
use tonic::service::Routes;
use tonic::{Code, Request, Status};
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_types::StatusExt;
use tower::layer::layer_fn;

use super::controller::{Controller, code_and_retry, exception, exception_and_message};
use super::fixture::{small_definition, web_container};
use crate::api::auth::Principal;
use crate::api::chain::Next;
use crate::api::edge::{IsThrottled, RequestId};
use crate::api::{Consensus as _, ProposeError, concurrency, trace};
use crate::services;

#[tokio::test]
async fn every_response_has_a_unique_request_id() {
    let controller = Controller::start().await;
    let mut client = controller.clusters();
    let request = pb::ListClustersRequest::default;
    let answered = client.list_clusters(request()).await.unwrap();
    let refused = client.list_clusters(pb::ListClustersRequest { max_results: Some(0), ..request() }).await;
    let id = |metadata: &tonic::metadata::MetadataMap| {
        metadata.get("x-request-id").and_then(|id| id.to_str().ok().map(str::to_owned)).unwrap()
    };
    let (first, second) = (id(answered.metadata()), id(refused.unwrap_err().metadata()));
    assert_eq!((first.len(), first.matches('-').count()), (36, 4), "{first}");
    assert_ne!(first, second);
}

#[tokio::test]
async fn grpc_library_errors_get_aws_exception_names() {
    let controller = Controller::start().await;
    let mut unknown = tonic::client::Grpc::new(controller.signed_by(&controller.identity.admin_key));
    unknown.ready().await.unwrap();
    let codec = tonic_prost::ProstCodec::<pb::ListClustersRequest, pb::ListClustersResponse>::default();
    let path = "/berth.ecs.v1.Clusters/Steal".parse().unwrap();
    let response = unknown.unary(Request::new(pb::ListClustersRequest::default()), path, codec).await;
    assert_eq!(exception(response), "UnknownOperationException");

    let mut container = web_container();
    container.command = vec!["x".repeat(5 << 20)];
    let definition = pb::RegisterTaskDefinitionRequest {
        container_definitions: vec![container],
        ..small_definition("big")
    };
    let response = controller.task_definitions().register_task_definition(definition).await;
    assert_eq!(exception(response), "InvalidParameterException", "more than 4 MiB");

    let mut misread = tonic::client::Grpc::new(controller.signed_by(&controller.identity.admin_key));
    misread.ready().await.unwrap();
    let codec = tonic_prost::ProstCodec::<pb::Tag, pb::ListClustersResponse>::default();
    let path = "/berth.ecs.v1.Clusters/ListClusters".parse().unwrap();
    let tag = pb::Tag { key: Some("a".into()), value: Some("b".into()) };
    let response = misread.unary(Request::new(tag), path, codec).await;
    assert_eq!(exception(response), "SerializationException");
}

#[tokio::test]
async fn proposal_errors_map_to_status_codes_and_retry_hints() {
    let controller = Controller::start().await;
    let create = || pb::CreateClusterRequest { cluster_name: Some("new".into()), ..Default::default() };
    let mut client = controller.clusters();
    controller.consensus.fail(ProposeError::Unknown);
    let (reason, message) = exception_and_message(client.create_cluster(create()).await);
    assert_eq!(reason, "ServerException");
    assert!(message.contains("unknown") && message.contains("clientToken"), "{message}");
    let limited = ApiError::new(Exception::LimitExceeded, "At most one.");
    let rows = [
        (ProposeError::Unknown, (Code::DeadlineExceeded, false)),
        (ProposeError::NoLeader, (Code::Unavailable, true)),
        (ProposeError::ClockSetBack, (Code::Unavailable, true)),
        (ProposeError::Overloaded, (Code::ResourceExhausted, true)),
        (ProposeError::TooLarge { bytes: 2 }, (Code::InvalidArgument, false)),
        (ProposeError::Rejected(limited.into()), (Code::ResourceExhausted, false)),
        (
            ProposeError::Rejected(berth_state::command::Rejection::Malformed("odd".into())),
            (Code::Internal, false),
        ),
    ];
    for (error, expected) in rows {
        controller.consensus.fail(error.clone());
        assert_eq!(code_and_retry(client.create_cluster(create()).await), expected, "{error:?}");
    }
    client.create_cluster(create()).await.unwrap();
}

#[tokio::test]
async fn the_leader_needs_a_read_quorum_only_when_it_proposes_nothing() {
    let controller = Controller::start().await;
    let named =
        |name: &str| pb::CreateClusterRequest { cluster_name: Some(name.into()), ..Default::default() };
    let unknown = || pb::DeleteClusterRequest { cluster: Some("unknown".into()) };
    let mut client = controller.clusters();
    controller.consensus.lead(1, 2);
    client.create_cluster(named("after-another-term")).await.unwrap();
    assert_eq!(exception(client.delete_cluster(unknown()).await), "ClusterNotFoundException");
    controller.consensus.lose_leader();
    assert_eq!(code_and_retry(client.create_cluster(named("other")).await), (Code::Unavailable, true));
    controller.consensus.lead(2, 2);
    client.create_cluster(named("new")).await.unwrap();
    // Without a quorum, "not found" cannot be trusted: another leader may have created the cluster.
    assert_eq!(code_and_retry(client.delete_cluster(unknown()).await), (Code::Unavailable, true));
}

#[tokio::test]
async fn a_lagging_controller_revalidates_after_catching_up() {
    let controller = Controller::start().await;
    controller.consensus.lead(1, 1);
    let mut client = controller.clusters();
    let create = || pb::CreateClusterRequest { cluster_name: Some("new".into()), ..Default::default() };
    let delete = || pb::DeleteClusterRequest { cluster: Some("new".into()) };
    client.create_cluster(create()).await.unwrap();
    let creation = controller.consensus.proposed().pop().unwrap().command;
    client.delete_cluster(delete()).await.unwrap();
    let deletion = controller.consensus.proposed().pop().unwrap().command;
    let is_active = || controller.view().active_cluster(&ClusterName::new("new")).is_some();

    controller.consensus.lag(creation);
    client
        .delete_cluster(delete())
        .await
        .expect("the delete succeeds although the stale view lacks the cluster");
    assert!(!is_active());
    client.create_cluster(create()).await.unwrap();
    controller.consensus.lag(deletion);
    client.create_cluster(create()).await.unwrap();
    controller.consensus.linearized_view().await.unwrap();
    assert!(is_active(), "on the stale view there was nothing to create");
}

#[tokio::test]
async fn a_lagging_controller_rejects_an_administrator_key_that_was_deleted_elsewhere() {
    for is_write in [true, false] {
        let controller = Controller::start().await;
        controller.consensus.lead(1, 1);
        controller
            .consensus
            .lag(Command::DeleteAccessKey(controller.identity.admin_key.access_key_id.clone()));
        let mut client = controller.clusters();
        let create = pb::CreateClusterRequest { cluster_name: Some("new".into()), ..Default::default() };
        let response = match is_write {
            true => client.create_cluster(create).await.map(drop),
            false => client.list_clusters(pb::ListClustersRequest::default()).await.map(drop),
        };
        assert_eq!(response.unwrap_err().code(), Code::Unauthenticated);
        assert_eq!(controller.view().clusters().count(), 1);
    }
}

#[tokio::test]
async fn an_in_process_call_carries_its_principal_and_request_id() {
    let controller = Controller::start().await;
    let routes = services::routes(&controller.api, Routes::default());
    let mut client = ClustersClient::new(routes);
    let mut request = Request::new(pb::CreateClusterRequest {
        cluster_name: Some("new".into()),
        ..pb::CreateClusterRequest::default()
    });
    request.extensions_mut().insert(Principal::of_key("BKUHTTP", Role::Admin));
    request.extensions_mut().insert(RequestId::new(7));
    let response = client.create_cluster(request).await.unwrap();
    assert_eq!(response.metadata().get("x-request-id").unwrap(), "00000000-0000-0000-0000-000000000007");
    let response = client.list_clusters(pb::ListClustersRequest::default()).await;
    assert_eq!(exception(response), "MissingAuthenticationTokenException");
}

#[tokio::test]
async fn calls_and_streams_over_the_limit_are_throttled() {
    let load = concurrency::ConcurrencyLimits::bounded(1, 1);
    let held = load.open_stream().unwrap();
    let refused = load.open_stream().unwrap_err();
    assert_eq!(refused.get_details_error_info().unwrap().reason, "ThrottlingException");
    assert!(refused.get_details_retry_info().is_some());
    drop(held);
    drop(load.open_stream().unwrap());

    let none: (_, IsThrottled) = (concurrency::ConcurrencyLimits::bounded(0, 0), services::is_throttled);
    let router = axum::Router::new()
        .fallback(|| async { "answered" })
        .layer(layer_fn(move |route| Next::to(route).wrapped_in(none.clone(), concurrency::limit_calls)));
    for (path, expected) in [("/berth.ecs.v1.Tasks/RunTask", Some("8")), ("/berth.peer.v1.Peers/Vote", None)]
    {
        let request = http::Request::get(path).body(axum::body::Body::empty()).unwrap();
        let response = tower::ServiceExt::oneshot(router.clone(), request).await.unwrap();
        let code = response.headers().get("grpc-status").map(|code| code.to_str().unwrap());
        assert_eq!(code, expected, "{path}");
    }
}

#[tokio::test]
async fn a_panic_in_a_handler_fails_only_that_call() {
    let router = axum::Router::new()
        .fallback(|| async { panic!("a defect") as &str })
        .layer(layer_fn(|route| Next::to(route).wrapped_in((), trace::trace)));
    let request = http::Request::get("/berth.ecs.v1.Tasks/RunTask").body(axum::body::Body::empty()).unwrap();
    let response = tower::ServiceExt::oneshot(router, request).await.unwrap();
    let status = Status::from_header_map(response.headers()).unwrap();
    assert_eq!(
        (status.code(), status.get_details_error_info().unwrap().reason),
        (Code::Internal, "ServerException".into())
    );
}

#[tokio::test]
async fn the_callers_trace_id_is_recorded_in_the_raft_log() {
    let controller = Controller::start().await;
    let traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let mut request = Request::new(pb::CreateClusterRequest {
        cluster_name: Some("traced".into()),
        ..pb::CreateClusterRequest::default()
    });
    request.metadata_mut().insert("traceparent", traceparent.parse().unwrap());
    controller.clusters().create_cluster(request).await.unwrap();
    let envelope = controller.consensus.proposed().pop().unwrap();
    let carried = envelope.traceparent.expect("the log entry has a traceparent");
    assert_eq!(carried[3..35], traceparent[3..35], "the trace is the caller's");
    assert_ne!(carried, traceparent, "the span is the call's own");
    let line =
        controller.logged.lines().into_iter().find(|line| line.contains("cluster=\"traced\"")).unwrap();
    for field in ["rpc.method=\"CreateCluster\"", "request_id=", "principal=\"BKU"] {
        assert!(line.contains(field), "{field} is not in {line}");
    }
    assert_eq!(controller.logged.unexpected(&[]), Vec::<String>::new());
}

#[tokio::test]
async fn grpc_reflection_lists_the_services() {
    let controller = Controller::start().await;
    let mut client = ServerReflectionClient::new(controller.signed_by(&controller.identity.admin_key));
    let request = ServerReflectionRequest {
        host: String::new(),
        message_request: Some(MessageRequest::ListServices(String::new())),
    };
    let responses = client.server_reflection_info(tokio_stream::iter([request])).await.unwrap();
    let response = responses.into_inner().message().await.unwrap().unwrap();
    let Some(MessageResponse::ListServicesResponse(list)) = response.message_response else {
        panic!("not a list of services")
    };
    assert!(list.service.iter().any(|service| service.name == "berth.ecs.v1.Tasks"));
}
