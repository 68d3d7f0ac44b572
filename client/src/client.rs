//! The gRPC client. Any controller can serve a call, so the client fails over to the next controller when one
//! does not respond.
//!
//! A request that certainly was not sent is always retried on another controller. A request that may have been received
//! is retried only if it is idempotent. Otherwise the caller gets an error that says the outcome is unknown.

use std::any::Any;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::net::Connector;
use berth_process::token::Signer;
use berth_proto::admin::v1::admin_client::AdminClient;
use berth_proto::admin::v1::{ConduitRequest, ConduitStart, conduit_request};
use berth_proto::agent::v1::conduit_target::Target;
use berth_proto::agent::v1::{ConduitOutput, ConduitTarget};
use berth_proto::rpc;
use berth_proto::volume::v1::volumes_client::VolumesClient;
use berth_proto::volume::v1::{RestoreVolumeRequest, VolumesResponse};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

pub(crate) use self::destination::Destination;
use self::failover::Patience;
use self::idempotency::retry_safety;
use crate::credentials::{OwnCredentials, is_deploying};
use crate::failure::{Failure, from_status};
use crate::profile::Connection;
use crate::report::Reporter;

mod destination;
mod dry_run;
mod failover;
mod idempotency;
mod outcome;

pub use berth_proto::operation::{Operation, StreamOperation};

/// A channel on which every call is signed.
pub(crate) type SignedChannel = InterceptedService<Channel, SigningInterceptor>;

/// The timeout of an ordinary call. On a healthy controller, only calls that deliberately wait for something take
/// longer.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout of a transfer, long enough to upload part of an image layer on a slow link or to replicate a large
/// layer. Keep-alives detect a dead peer sooner.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The maximum accepted response size. A full description of 100 tasks is far smaller.
pub(crate) const MAX_RESPONSE_BYTES: usize = 64 * 1024 * 1024;

/// The number of outgoing chunks buffered for an exec stream or a volume restore. The sender waits when the buffer is
/// full.
const STREAM_BUFFER_CHUNKS: usize = 16;

/// Whether a request is idempotent, and so safe to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetrySafety {
    Safe,
    Unsafe,
}

/// A client for all controllers of a profile.
#[derive(Clone)]
pub struct Client {
    controllers: Arc<[Controller]>,
    /// The index of the controller that last responded successfully. It is tried first.
    preferred: Arc<AtomicUsize>,
    /// Opens a dedicated connection to a controller.
    connect: Connect,
    embedded: Option<Arc<dyn Embedded>>,
    patience: Patience,
    /// Whether the client may ask the controllers which of them works. Without a key, that would be audited as a failure.
    may_probe: bool,
    call_timeout: Duration,
    dry_run: Option<Arc<dry_run::DryRun>>,
    reporter: Reporter,
    credentials: Option<Arc<OwnCredentials>>,
    metadata: MetadataMap,
    destination: Option<Destination>,
}

/// Carries the unary calls of a client that runs inside a controller.
#[doc(hidden)]
pub trait Embedded: Send + Sync {
    fn send(
        &self,
        path: &'static str,
        request: Request<Vec<u8>>,
    ) -> futures::future::BoxFuture<'_, Result<tonic::Response<Vec<u8>>, Status>>;
}

type Connect = Arc<dyn Fn(&str) -> SignedChannel + Send + Sync>;

#[derive(Clone)]
struct Controller {
    address: String,
    channel: SignedChannel,
}

/// An interceptor that adds a signed token to each call, if the profile has an access key.
#[derive(Clone)]
pub(crate) struct SigningInterceptor(Option<Signer>);

/// A call in flight, with its response type erased.
type PendingCall = Pin<Box<dyn Future<Output = Result<Box<dyn Any + Send>, Status>> + Send>>;

// === impl SigningInterceptor ===

impl Interceptor for SigningInterceptor {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        match &mut self.0 {
            Some(signer) => signer.call(request),
            None => Ok(request),
        }
    }
}

// === impl Client ===

impl Client {
    /// Creates a client. It does not connect until the first call.
    pub fn new(connection: &Connection, clock: &Clock) -> Self {
        Self::with_connector(Connector::tcp(connection.ca_pem.clone()), connection, clock)
    }

    /// Creates a client that connects through `connector`, which is responsible for verifying the controllers.
    pub fn with_connector(connector: Connector, connection: &Connection, clock: &Clock) -> Self {
        let signature = SigningInterceptor(
            connection
                .access_key
                .as_ref()
                .map(|(id, secret)| Signer::new(id.clone(), secret.clone(), clock.clone()))
                .map(|signer| signer.with_session_token(connection.session_token.as_deref()))
                .map(|signer| signer.in_region(connection.region.as_deref())),
        );
        let connect: Connect =
            Arc::new(move |address| InterceptedService::new(connector.channel(address), signature.clone()));
        let controllers = connection
            .endpoints
            .iter()
            .map(|address| Controller { address: address.clone(), channel: connect(address) });
        Self {
            controllers: controllers.collect(),
            preferred: Arc::default(),
            connect,
            embedded: None,
            patience: Patience::Election,
            may_probe: connection.access_key.is_some() && connection.endpoints.len() > 1,
            call_timeout: CALL_TIMEOUT,
            dry_run: None,
            reporter: Reporter::default(),
            credentials: None,
            metadata: MetadataMap::new(),
            destination: None,
        }
    }

    #[doc(hidden)]
    pub fn embedded(transport: Arc<dyn Embedded>, reporter: Reporter) -> Self {
        Self {
            controllers: Arc::new([]),
            preferred: Arc::default(),
            connect: Arc::new(|_| unreachable!("there is no controller to connect to")),
            embedded: Some(transport),
            patience: Patience::Election,
            may_probe: false,
            call_timeout: CALL_TIMEOUT,
            dry_run: None,
            reporter,
            credentials: None,
            metadata: MetadataMap::new(),
            destination: None,
        }
    }

    pub(crate) fn is_embedded(&self) -> bool {
        self.embedded.is_some()
    }

    /// Returns a client for calls whose duration follows the size of their request.
    pub(crate) fn for_long_calls(&self) -> Self {
        Self { call_timeout: TRANSFER_TIMEOUT, ..self.clone() }
    }

    /// Returns a copy of this client that keeps retrying while the controllers are briefly unreachable. Used by
    /// commands that wait for a result.
    pub fn for_waits(&self) -> Self {
        let patience = if self.patience == Patience::Election { Patience::Restart } else { self.patience };
        Self { patience, ..self.clone() }
    }

    /// Returns a copy of this client that gives each call this much time, for all its attempts together. For a stream,
    /// it limits only the opening.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { patience: Patience::Timeout(timeout), ..self.clone() }
    }

    /// Returns a copy of this client that retries until the controllers are back.
    pub(crate) fn for_outages(&self) -> Self {
        Self { patience: Patience::Endless, ..self.clone() }
    }

    /// Returns whether the controllers are reached through a loopback address, as those of `berth dev` are.
    pub fn is_local(&self) -> bool {
        let is_loopback =
            |address: &str| ["127.", "localhost:", "[::1]:"].iter().any(|start| address.starts_with(start));
        self.controllers.iter().all(|controller| is_loopback(&controller.address))
    }

    /// Returns a client for large requests. It has separate connections, so that transfers delay no other call.
    pub fn for_transfers(&self) -> Self {
        let own = |one: &Controller| Controller {
            address: one.address.clone(),
            channel: (self.connect)(&one.address),
        };
        Self {
            controllers: self.controllers.iter().map(own).collect(),
            call_timeout: TRANSFER_TIMEOUT,
            ..self.clone()
        }
    }

    /// Returns a client that reports the warnings which controllers attach to responses.
    pub(crate) fn reporting_to(self, reporter: Reporter) -> Self {
        Self { reporter, ..self }
    }

    /// Returns a client that refuses to deploy these credentials.
    pub(crate) fn guarding(self, credentials: OwnCredentials) -> Self {
        Self { credentials: Some(Arc::new(credentials)), ..self }
    }

    /// Returns a client that sends this metadata with unary calls, except in a dry run.
    pub(crate) fn with_metadata(&self, metadata: MetadataMap) -> Self {
        Self { metadata, ..self.clone() }
    }

    /// Makes the next call start at another controller.
    pub(crate) fn rotate_controller(&self) {
        self.preferred.fetch_add(1, Ordering::Relaxed);
    }

    /// Calls any unary operation, with retries and failover between controllers.
    pub async fn call<R: Operation>(&self, mut request: R) -> Result<R::Response, Failure> {
        if let Some(token) = request.client_token_mut().filter(|_| !self.is_embedded()) {
            token.get_or_insert_with(client_token);
        }
        self.announce_if_change(R::PATH, &request);
        let safety = retry_safety(&request, R::IS_IDEMPOTENT);
        let response = Box::pin(self.call_encoded(R::NAME, R::PATH, request.written(), safety)).await?;
        rpc::Portable::read(&response).map_err(unreadable)
    }

    async fn call_encoded(
        &self,
        name: &str,
        path: &'static str,
        request: Vec<u8>,
        safety: RetrySafety,
    ) -> Result<Vec<u8>, Failure> {
        if let Some(embedded) = &self.embedded {
            let request = Request::from_parts(self.metadata.clone(), Default::default(), request);
            return embedded
                .send(path, request)
                .await
                .map(|it| self.unpack(it))
                .map_err(|it| from_status(&it));
        }
        if let Some(credentials) = self.credentials.as_ref().filter(|_| is_deploying(path)) {
            // Protobuf encodes strings as they are, so a search of the encoded request covers every field.
            credentials.check("the request", &String::from_utf8_lossy(&request))?;
        }
        if let Some(dry_run) = &self.dry_run
            && let Some(response) = dry_run.call(name, request.clone()).await?
        {
            return Ok(response);
        }
        let response = self.call_with_failover(safety, |controller| {
            let (mut client, mut request) = (untyped(controller), Request::new(request.clone()));
            request.metadata_mut().clone_from(&self.metadata);
            async move { client.send_encoded(request, path).await }
        });
        Ok(self.unpack(response.await?).into())
    }

    /// Opens a response stream. The caller must handle the stream ending; it is not reopened.
    pub async fn open<R: StreamOperation>(&self, request: R) -> Result<tonic::Streaming<R::Item>, Failure> {
        let response = self.call_with_failover(RetrySafety::Safe, |controller| {
            let (mut client, request) = (untyped(controller), Request::new(request.clone()));
            async move { client.server_streaming(request, R::PATH).await }
        });
        Ok(self.unpack(response.await?))
    }

    fn unpack<T>(&self, response: tonic::Response<T>) -> T {
        if let Some(text) = response.metadata().get("berth-warning").and_then(|text| text.to_str().ok()) {
            self.reporter.warn(text);
        }
        response.into_inner()
    }

    /// Opens an exec stream into a container, and returns its input and output. It uses a dedicated connection, so that
    /// a slow reader blocks no other stream. A retry does not open a second stream, because it reuses the id in
    /// `start`.
    pub async fn open_exec_stream(
        &self,
        start: ConduitStart,
    ) -> Result<(mpsc::Sender<ConduitRequest>, tonic::Streaming<ConduitOutput>), Failure> {
        if let Some(ConduitTarget { target: Some(Target::WriteFiles(_)) }) = &start.target {
            self.announce(None);
        }
        self.call_with_failover(RetrySafety::Safe, |controller| {
            let channel = (self.connect)(&controller.address);
            let start = start.clone();
            async move {
                let (sender, requests) = mpsc::channel(STREAM_BUFFER_CHUNKS);
                let first = ConduitRequest { message: Some(conduit_request::Message::Start(start)) };
                // The channel is empty, so this cannot fail.
                let _ = sender.try_send(first);
                let mut client = AdminClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
                let outputs = client.open_conduit(ReceiverStream::new(requests)).await?.into_inner();
                Ok((sender, outputs))
            }
        })
        .await
    }

    /// Starts restoring a volume. The caller writes the backup archive to the returned sender, and drops the sender to
    /// end it.
    pub async fn restore_volume(
        &self,
        first: RestoreVolumeRequest,
    ) -> Result<(mpsc::Sender<RestoreVolumeRequest>, tonic::Streaming<VolumesResponse>), Failure> {
        self.announce(None);
        self.call_with_failover(RetrySafety::Safe, |controller| {
            let mut client = VolumesClient::new((self.connect)(&controller.address));
            let (sender, requests) = mpsc::channel(STREAM_BUFFER_CHUNKS);
            // The channel is empty, so this cannot fail.
            let _ = sender.try_send(first.clone());
            async move { Ok((sender, client.restore_volume(ReceiverStream::new(requests)).await?.into_inner())) }
        })
        .await
    }

    async fn call_with_failover<T, F>(
        &self,
        retry_safety: RetrySafety,
        send: impl Fn(&Controller) -> F + Sync,
    ) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Status>> + Send + 'static,
    {
        let send = |controller: &Controller| -> PendingCall {
            let sent = send(controller);
            Box::pin(async { sent.await.map(|response| Box::new(response) as Box<dyn Any + Send>) })
        };
        let response = self.attempt(retry_safety, &send).await?;
        Ok(*response.downcast().expect("the response has the type that `send` boxed"))
    }
}

fn untyped(controller: &Controller) -> rpc::client::Client<SignedChannel, ()> {
    rpc::client::Client::new(controller.channel.clone()).max_decoding_message_size(MAX_RESPONSE_BYTES)
}

fn unreadable(error: prost::DecodeError) -> Failure {
    Failure::rejected(format!("the controller's response is not readable: {error}"))
}

/// Returns a random client token, which makes retries of a request idempotent.
pub fn client_token() -> String {
    format!("{:032x}", Entropy::system().u128())
}
