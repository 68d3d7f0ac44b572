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

use berth_process::backoff::Backoff;
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::net::Connector;
use berth_process::token::Signer;
use berth_proto::admin::v1::admin_client::AdminClient;
use berth_proto::admin::v1::{ConduitRequest, ConduitStart, conduit_request};
use berth_proto::agent::v1::ConduitOutput;
use berth_proto::rpc;
use berth_proto::volume::v1::volumes_client::VolumesClient;
use berth_proto::volume::v1::{RestoreVolumeRequest, VolumesResponse};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use self::idempotency::retry_safety;
use crate::credentials::{OwnCredentials, is_deploying};
use crate::failure::{Failure, from_status, was_not_sent};
use crate::profile::Connection;

mod idempotency;
use crate::report::Reporter;

pub(crate) mod dry_run;

pub use berth_proto::operation::{Operation, StreamOperation};

/// A channel on which every call is signed.
pub(crate) type SignedChannel = InterceptedService<Channel, SigningInterceptor>;

/// The timeout of an ordinary call. On a healthy controller, only calls that deliberately wait for something take
/// longer.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout of a transfer, long enough to upload part of an image layer on a slow link or to replicate a large
/// layer. Keep-alives detect a dead peer sooner.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// How long a call is retried while controllers respond that they are unavailable, as during an election.
const ELECTION_RETRY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a command that waits for a result keeps retrying while no controller responds. Long enough to survive a
/// restart of all controllers.
const WAIT_RETRY_TIMEOUT: Duration = Duration::from_secs(30);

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
    for_waits: bool,
    call_timeout: Duration,
    dry_run: Option<Arc<dry_run::DryRun>>,
    reporter: Reporter,
    credentials: Option<Arc<OwnCredentials>>,
    metadata: MetadataMap,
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

/// The reason why a call to one controller failed.
enum CallError {
    /// The call may succeed on another controller.
    TryNext {
        reason: String,
        unreachable: bool,
    },
    /// The controller does not know whether an idempotent request took effect, as when the leader stops during a write.
    UnknownOutcome(Failure),
    Fatal(Failure),
}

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
            for_waits: false,
            call_timeout: CALL_TIMEOUT,
            dry_run: None,
            reporter: Reporter::default(),
            credentials: None,
            metadata: MetadataMap::new(),
        }
    }

    /// Returns a copy of this client that keeps retrying while the controllers are briefly unreachable. Used by
    /// commands that wait for a result.
    pub fn for_waits(&self) -> Self {
        Self { for_waits: true, ..self.clone() }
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
        if let Some(token) = request.client_token_mut() {
            token.get_or_insert_with(client_token);
        }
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
        if let Some(credentials) = self.credentials.as_ref().filter(|_| is_deploying(path)) {
            // Protobuf leaves strings as they are, so this covers every field.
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

    /// Runs the retry and failover loop. The call is type-erased, so that the loop is compiled once for all operations.
    async fn attempt(
        &self,
        retry_safety: RetrySafety,
        send: &(dyn Fn(&Controller) -> PendingCall + Sync),
    ) -> Result<Box<dyn Any + Send>, Failure> {
        let started = Instant::now();
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1), Entropy::system());
        let mut unknown_outcome = None;
        loop {
            let mut refusals = Vec::new();
            let mut any_reached = false;
            let first = self.preferred.load(Ordering::Relaxed);
            for step in 0..self.controllers.len() {
                let index = (first + step) % self.controllers.len();
                let controller = &self.controllers[index];
                match outcome(
                    retry_safety,
                    self.call_timeout,
                    timeout(self.call_timeout, send(controller)).await,
                ) {
                    Ok(response) => {
                        self.preferred.store(index, Ordering::Relaxed);
                        return Ok(response);
                    }
                    Err(CallError::Fatal(failure)) => return Err(failure),
                    Err(CallError::UnknownOutcome(failure)) => {
                        any_reached = true;
                        unknown_outcome = Some(failure);
                    }
                    Err(CallError::TryNext { reason, unreachable }) => {
                        any_reached |= !unreachable;
                        refusals.push((controller.address.as_str(), reason));
                    }
                }
            }
            let patience = match (self.for_waits, any_reached) {
                (true, _) => WAIT_RETRY_TIMEOUT,
                (false, true) => ELECTION_RETRY_TIMEOUT,
                (false, false) => Duration::ZERO,
            };
            if started.elapsed() >= patience {
                // That the request may have taken effect matters more to the user than why later attempts failed.
                return Err(unknown_outcome.unwrap_or_else(|| all_controllers_failed(&refusals, any_reached)));
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }
}

fn untyped(controller: &Controller) -> rpc::client::Client<SignedChannel, ()> {
    rpc::client::Client::new(controller.channel.clone()).max_decoding_message_size(MAX_RESPONSE_BYTES)
}

fn unreadable(error: prost::DecodeError) -> Failure {
    Failure::rejected(format!("the controller's response is not readable: {error}"))
}

/// Builds the error for a call that failed on every controller.
fn all_controllers_failed(refusals: &[(&str, String)], any_reached: bool) -> Failure {
    let detail = format_errors(refusals);
    if any_reached {
        return Failure::unreachable(format!("no controller can serve the request now: {detail}"))
            .hint("is a quorum of controllers running? Check with `berth controller list`");
    }
    if CLOCK_SKEW_PHRASES.iter().any(|word| detail.contains(word)) {
        return Failure::unreachable(format!(
            "this host's clock differs too much from the controllers': {detail}"
        ))
        .hint(
            "compare `date` on this host and the controllers: clocks may differ by at most a minute. The \
             access key is not the cause",
        );
    }
    let failure = Failure::unreachable(format!("cannot reach any controller at {detail}"));
    if detail.to_lowercase().contains("certificate") {
        return failure.hint(
            "the server's certificate is not signed by this profile's CA: `berth profile show` shows the \
             expected CA",
        );
    }
    failure.hint("is it running? try `berth dev`, or choose another cluster with `--profile`")
}

/// Formats the errors of several controllers: `a:7400, b:7400: connection refused` if all are equal, otherwise
/// `a:7400 (…), b:7400 (…)`.
fn format_errors(refusals: &[(&str, String)]) -> String {
    let all_same = refusals.windows(2).all(|pair| pair[0].1 == pair[1].1);
    if let (true, Some((_, reason))) = (all_same, refusals.first()) {
        let addresses: Vec<&str> = refusals.iter().map(|(address, _)| *address).collect();
        return format!("{}: {reason}", addresses.join(", "));
    }
    refusals.iter().map(|(address, reason)| format!("{address} ({reason})")).collect::<Vec<_>>().join(", ")
}

fn outcome<T>(
    retry_safety: RetrySafety,
    limit: Duration,
    response: Result<Result<T, Status>, tokio::time::error::Elapsed>,
) -> Result<T, CallError> {
    match response {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(status)) if was_not_sent(&status) => {
            Err(CallError::TryNext { reason: cause(&status), unreachable: true })
        }
        Ok(Err(status)) if retry_safety == RetrySafety::Safe && is_transient(&status) => {
            Err(CallError::TryNext { reason: cause(&status), unreachable: false })
        }
        Ok(Err(status)) if retry_safety == RetrySafety::Safe && status.code() == Code::DeadlineExceeded => {
            Err(CallError::UnknownOutcome(from_status(&status)))
        }
        // The token was rejected because of clock skew. Try another controller, whose clock may be closer to this
        // host's.
        Ok(Err(status)) if is_clock_skew(&status) => {
            Err(CallError::TryNext { reason: cause(&status), unreachable: true })
        }
        Ok(Err(status)) => Err(CallError::Fatal(from_status(&status))),
        Err(_) if retry_safety == RetrySafety::Safe => {
            Err(CallError::TryNext { reason: format!("no response in {limit:?}"), unreachable: true })
        }
        Err(_) => Err(CallError::Fatal(
            Failure::timed_out(format!("the controller did not respond within {limit:?}"))
                .hint("the request may have taken effect: check before you retry it"),
        )),
    }
}

/// Returns whether a controller rejected the token as expired or not yet valid, which indicates clock skew.
fn is_clock_skew(status: &Status) -> bool {
    status.code() == Code::Unauthenticated
        && CLOCK_SKEW_PHRASES.iter().any(|word| status.message().contains(word))
}

/// Phrases in a controller's error message that indicate clock skew.
const CLOCK_SKEW_PHRASES: [&str; 2] = ["token expired", "check the clocks"];

/// Returns whether an error is transient, so that a retry may succeed: a broken connection, or an unavailable
/// controller. A `Status` has a source error only if this client created it for a broken connection.
fn is_transient(status: &Status) -> bool {
    status.code() == Code::Unavailable || std::error::Error::source(status).is_some()
}

/// Returns the root cause of an error as lowercase text, without the address and the OS error number.
fn cause(status: &Status) -> String {
    let mut text = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        text = error.to_string();
        source = error.source();
    }
    if let Some((_, rest)) = text.strip_prefix("cannot connect to ").and_then(|rest| rest.split_once(": ")) {
        text = rest.to_owned();
    }
    text.split(" (os error").next().unwrap_or_default().to_lowercase()
}

/// Returns a random client token, which makes retries of a request idempotent.
pub fn client_token() -> String {
    format!("{:032x}", Entropy::system().u128())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identical_controller_errors_are_reported_once() {
        let rejection = |address, reason: &str| (address, reason.to_owned());
        let same = [rejection("a:1", "connection refused"), rejection("b:1", "connection refused")];
        assert_eq!(format_errors(&same), "a:1, b:1: connection refused");
        let different = [rejection("a:1", "connection refused"), rejection("b:1", "timed out")];
        assert_eq!(format_errors(&different), "a:1 (connection refused), b:1 (timed out)");
    }
}
