//! Sets up the AWS SDK for Rust as usual, except for its HTTP connector: test endpoints have no TLS, and the SDK's own
//! connectors add a TLS library or change the Cargo features of shared dependencies.

use aws_sdk_ecs::Client;
use aws_sdk_ecs::config::{BehaviorVersion, Config, Credentials, Region, SharedHttpClient};
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;
use aws_smithy_types::body::SdkBody;
use berth_tests::harness::fleet::Fleet;
use http_body_util::BodyExt as _;
use hyper_util::client::legacy::Client as HttpClient;
use hyper_util::client::legacy::connect::HttpConnector as Tcp;
use hyper_util::rt::TokioExecutor;

/// Returns an ECS client for a test fleet, with the administrator's access key.
pub(super) fn client(fleet: &Fleet) -> Client {
    let key = fleet.admin_key();
    let credentials =
        Credentials::new(key.access_key_id.as_str(), key.secret_access_key.as_str(), None, None, "test");
    let config = Config::builder()
        .behavior_version(BehaviorVersion::v2026_12_14())
        .region(Region::new("us-east-1"))
        .endpoint_url(format!("http://{}", fleet.aws_address()))
        .credentials_provider(credentials)
        .http_client(plain())
        .build();
    Client::from_conf(config)
}

fn plain() -> SharedHttpClient {
    let connector =
        SharedHttpConnector::new(PlainConnector(HttpClient::builder(TokioExecutor::new()).build_http()));
    http_client_fn(move |_, _| connector.clone())
}

/// An SDK connector for HTTP without TLS.
#[derive(Clone, Debug)]
struct PlainConnector(HttpClient<Tcp, SdkBody>);

// === impl PlainConnector ===

impl PlainConnector {
    async fn send(self, request: HttpRequest) -> Result<HttpResponse, ConnectorError> {
        let request = request.try_into_http1x().map_err(|error| ConnectorError::user(error.into()))?;
        let reply = self.0.request(request).await.map_err(|error| ConnectorError::io(error.into()))?;
        let (head, body) = reply.into_parts();
        let body = body.collect().await.map_err(|error| ConnectorError::io(error.into()))?.to_bytes();
        let reply = HttpResponse::try_from(http::Response::from_parts(head, SdkBody::from(body)));
        reply.map_err(|error| ConnectorError::other(error.into(), None))
    }
}

impl HttpConnector for PlainConnector {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        HttpConnectorFuture::new(self.clone().send(request))
    }
}
