//! Tests of the agent's loopback endpoint for image pulls, against controllers that misbehave.

use std::net::Ipv4Addr;

use base64::Engine as _;
use berth_process::clock::Clock;
use berth_process::net::{self, Connector, Listen as _};
use berth_process::shutdown::OnError;
use berth_proto::agent::v1::image_pulls_server::{ImagePulls, ImagePullsServer};
use futures::stream::{self, BoxStream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::service::Routes;
use tonic::{Request, Response};

use super::*;

const LAYER: &str = "0123456789";
const MANIFEST: &str = r#"{"layers": [{"digest": "sha256:1", "size": 10}]}"#;

/// How a mock controller responds to a request for the layer.
#[derive(Clone, Copy)]
enum Mock {
    /// Sends a heartbeat and two bytes, and ends the call.
    Busy,
    /// Sends three bytes and an error.
    Breaks,
    Denies,
}

impl ImagePulls for Mock {
    type GetImageBlobStream = BoxStream<'static, Result<wire::ImageBlobChunk, Status>>;
    type GetArchiveStream = BoxStream<'static, Result<wire::ImageBlobChunk, Status>>;

    async fn get_archive(
        &self,
        _: Request<wire::GetArchiveRequest>,
    ) -> Result<Response<Self::GetArchiveStream>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn get_registry_login(
        &self,
        _: Request<wire::ImageUse>,
    ) -> Result<Response<wire::RegistryCredentials>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn get_image_digest(
        &self,
        _: Request<wire::GetImageDigestRequest>,
    ) -> Result<Response<wire::GetImageDigestResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn get_image_manifest(
        &self,
        _: Request<wire::GetImageManifestRequest>,
    ) -> Result<Response<wire::GetImageManifestResponse>, Status> {
        let media_type = "application/vnd.oci.image.manifest.v1+json".to_owned();
        Ok(Response::new(wire::GetImageManifestResponse { media_type, content: MANIFEST.into() }))
    }

    async fn get_image_blob(
        &self,
        request: Request<wire::GetImageBlobRequest>,
    ) -> Result<Response<Self::GetImageBlobStream>, Status> {
        let offset = usize::try_from(request.get_ref().offset).unwrap();
        let chunk =
            |bytes| Ok(wire::ImageBlobChunk { content: LAYER.bytes().skip(offset).take(bytes).collect() });
        let chunks = match self {
            Self::Busy => vec![chunk(0), chunk(2)],
            Self::Breaks => vec![chunk(3), Err(Status::unavailable("it broke"))],
            Self::Denies => return Err(Status::permission_denied("not for you")),
        };
        Ok(Response::new(stream::iter(chunks).boxed()))
    }
}

/// Opens an endpoint for the manifest `sha256:0`. A `None` in `controllers` stands for a controller that is too old to
/// serve image pulls.
fn endpoint(controllers: &[Option<Mock>], shutdown: &Shutdown) -> Endpoint {
    let serve =
        |mock: &Option<Mock>| {
            let listen = net::bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
            let (address, scope) = (listen.local_addr().unwrap().to_string(), shutdown.clone());
            let routes = mock.map(|mock| Routes::new(ImagePullsServer::new(mock))).unwrap_or_default();
            shutdown.spawn("controller", OnError::Log, async move {
                net::serve(routes, listen, None, &scope).await
            });
            Connector::tcp(None).channel(&address)
        };
    let (signer, entropy) = (Signer::new("BKA", "secret", Clock::system()), Entropy::seeded(1));
    let source =
        Source::new(controllers.iter().map(serve), &signer, wire::ImageUse::default(), entropy.clone());
    Endpoint::open(source, "sha256:0", &entropy, shutdown).unwrap()
}

/// Sends an HTTP request to the endpoint and returns the whole response.
async fn send(endpoint: &Endpoint, request: &str, password: &str) -> String {
    let repository = endpoint.repository();
    let mut connection = tokio::net::TcpStream::connect(repository.trim_end_matches("/image")).await.unwrap();
    let login = base64::engine::general_purpose::STANDARD.encode(format!("berth:{password}"));
    let head =
        format!("{request} HTTP/1.1\r\nHost: a\r\nConnection: close\r\nAuthorization: Basic {login}\r\n\r\n");
    connection.write_all(head.as_bytes()).await.unwrap();
    let mut response = String::new();
    // Ignore read errors, because an aborted download resets the connection.
    let _ = connection.read_to_string(&mut response).await;
    response
}

#[tokio::test]
async fn the_endpoint_serves_one_image_and_requires_the_password() {
    let endpoint = endpoint(&[Some(Mock::Busy)], &Shutdown::new());
    let password = &endpoint.credentials().password;
    let rows = [
        ("GET /v2/", "wrong", "401"),
        ("GET /v2/image/manifests/sha256:0", "", "401"),
        ("GET /v2/", password, "200"),
        ("GET /v2/image/blobs/sha256:1", password, "404"),
        ("GET /v2/image/manifests/sha256:2", password, "404"),
        ("PUT /v2/image/manifests/sha256:0", password, "405"),
        ("GET /v2/image/manifests/sha256:0", password, "200"),
        ("GET /v2/image/blobs/sha256:1", "wrong", "401"),
        ("HEAD /v2/image/blobs/sha256:1", password, "200"),
        ("GET /v2/image/blobs/sha256:2", password, "404"),
    ];
    for (request, password, status) in rows {
        let response = send(&endpoint, request, password).await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{request}: {response}");
    }
}

#[tokio::test]
async fn a_layer_is_resumed_at_its_offset_on_whichever_controller_works() {
    let controllers = [Some(Mock::Breaks), None, Some(Mock::Busy)];
    for first in 0..controllers.len() {
        let mut order = controllers;
        order.rotate_left(first);
        let endpoint = endpoint(&order, &Shutdown::new());
        let password = &endpoint.credentials().password;
        assert!(send(&endpoint, "GET /v2/image/manifests/sha256:0", password).await.ends_with(MANIFEST));
        let response = send(&endpoint, "GET /v2/image/blobs/sha256:1", password).await;
        assert_eq!(response.split_once("\r\n\r\n").unwrap().1, LAYER);
        assert_eq!(endpoint.failure(), None);
    }
}

#[tokio::test]
async fn a_denial_aborts_the_pull_with_its_cause() {
    let endpoint = endpoint(&[Some(Mock::Denies)], &Shutdown::new());
    for request in ["GET /v2/image/manifests/sha256:0", "GET /v2/image/blobs/sha256:1"] {
        send(&endpoint, request, &endpoint.credentials().password).await;
    }
    endpoint.aborted().await;
    assert_eq!(endpoint.failure().as_deref(), Some("not for you"));
}

#[tokio::test(start_paused = true)]
async fn without_a_controller_an_image_is_unresolved_but_not_denied() {
    let registry = Registry {
        instance_id: "i".to_owned(),
        controllers: Arc::default(),
        channels: Arc::new(Channels::new(Connector::tcp(None))),
        signer: Signer::new("BKA", "secret", Clock::system()),
        entropy: Entropy::seeded(1),
        shutdown: Shutdown::new(),
    };
    let image_use = registry.image_use("host/web:1", Workload::TaskId("t".to_owned()));
    let Err(ResolveError::Failed(error)) = registry.resolve(&image_use, true, Duration::from_secs(20)).await
    else {
        panic!("it must fail");
    };
    assert_eq!(error.to_string(), "failed to resolve ref host/web:1: no controller responded in 20 seconds");
}
