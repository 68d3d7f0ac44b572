//! The daily refresh of the pull-through cache, which needs a clock that the test controls.

use std::sync::Arc;

use berth_proto::ecr::v1::CreatePullThroughCacheRuleRequest;
use berth_proto::ecr::v1::registries_client::RegistriesClient;
use berth_types::core::digest::Algorithm;
use berth_types::ecr::Reference;
use berth_types::ecr::limits::CACHE_FRESHNESS;
use berth_types::ecr::manifest::OCI_IMAGE;
use http::{Method, StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::json;

use super::controller::Controller;
use crate::config::region::SelectedRegion;
use crate::services::aws::ecr::content::{Content, digest_of};

/// A registry with one tag, whose image has one blob.
struct Upstream {
    blob: &'static str,
    blob_status: StatusCode,
    manifest_requests: Vec<Method>,
}

fn digest(text: &str) -> String {
    digest_of(Algorithm::Sha256, text.as_bytes()).to_string()
}

fn manifest(blob: &str) -> String {
    let config = json!({"mediaType": "application/json", "digest": digest(blob), "size": blob.len()});
    json!({"schemaVersion": 2, "mediaType": OCI_IMAGE, "config": config, "layers": []}).to_string()
}

#[tokio::test]
async fn a_tag_is_checked_with_head_and_moves_only_when_its_content_is_stored() {
    let upstream = Arc::new(Mutex::new(Upstream {
        blob: "old",
        blob_status: StatusCode::OK,
        manifest_requests: Vec::new(),
    }));
    let served = Arc::clone(&upstream);
    let routes = axum::Router::new().fallback(move |method: Method, uri: Uri| {
        let mut upstream = served.lock();
        let (status, body) = if uri.path().contains("/blobs/") {
            (upstream.blob_status, upstream.blob.to_owned())
        } else {
            upstream.manifest_requests.push(method);
            (StatusCode::OK, manifest(upstream.blob))
        };
        let headers = [("content-type", OCI_IMAGE.to_owned()), ("docker-content-digest", digest(&body))];
        std::future::ready((status, headers, body))
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let rule = CreatePullThroughCacheRuleRequest {
        ecr_repository_prefix: Some("hub".into()),
        upstream_registry_url: Some(format!("http://{}", listener.local_addr().unwrap())),
        ..Default::default()
    };
    let mut server = tokio::task::JoinSet::new();
    server.spawn(axum::serve(listener, routes).into_future());
    let controller = Controller::start().await;
    RegistriesClient::new(controller.signed()).create_pull_through_cache_rule(rule).await.unwrap();
    let (content, tag) = (Content::of(controller.api.handlers()), Reference::Tag("1".into()));
    let pull = async || content.manifest(&SelectedRegion(None), "hub/app", &tag).await.unwrap().bytes;

    pull().await;
    controller.manual_clock.advance(CACHE_FRESHNESS);
    pull().await;
    assert_eq!(upstream.lock().manifest_requests, [Method::GET, Method::HEAD]);

    controller.manual_clock.advance(CACHE_FRESHNESS);
    upstream.lock().blob = "new";
    upstream.lock().blob_status = StatusCode::BAD_GATEWAY;
    assert_eq!(pull().await, manifest("old"));
    upstream.lock().blob_status = StatusCode::OK;
    // A pull waits only briefly for a refresh, so a slow disk may need several.
    for _ in 0..10 {
        pull().await;
    }
    assert_eq!(pull().await, manifest("new"));
}
