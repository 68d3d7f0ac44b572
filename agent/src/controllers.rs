//! Shares the session's controller connection with the parts of the agent that make calls on behalf of a task.
//!
//! The session chooses the controller. While it is disconnected, no client is available.

use std::net::SocketAddr;
use std::time::Duration;

use berth_process::token::Signer;
use berth_proto::agent::v1::task_endpoints_client::TaskEndpointsClient;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// The timeout of a call to a controller.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for resolving a controller's host name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// A gRPC client for calling a controller on behalf of a task.
pub type Client = TaskEndpointsClient<InterceptedService<Channel, Signer>>;

/// The connection to the current controller, and the addresses of all controllers.
#[derive(Debug)]
pub struct Controllers {
    current: watch::Sender<Option<(Channel, Signer)>>,
    /// The `host:port` of every controller that the session knows about.
    known: Mutex<Vec<String>>,
}

/// A guard that keeps the session's connection available in [`Controllers`] until it is dropped.
pub struct ConnectionGuard<'a>(&'a Controllers);

// === impl Controllers ===

impl Default for Controllers {
    fn default() -> Self {
        Self { current: watch::Sender::new(None), known: Mutex::default() }
    }
}

impl Controllers {
    /// Returns a client for the current controller, or `None` while there is no session.
    #[must_use]
    pub fn client(&self) -> Option<Client> {
        self.current.borrow().clone().map(|(channel, signer)| Client::with_interceptor(channel, signer))
    }

    /// Waits until there is a session, and returns a client for its controller.
    pub async fn connected(&self) -> Client {
        let (channel, signer) = self.session().await;
        Client::with_interceptor(channel, signer)
    }

    /// Waits until there is a session, and returns its connection and request signer.
    pub(crate) async fn session(&self) -> (Channel, Signer) {
        let mut current = self.current.subscribe();
        loop {
            if let Some(session) = current.borrow_and_update().clone() {
                return session;
            }
            if current.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Replaces the list of controller addresses.
    pub(crate) fn set_addresses(&self, addresses: Vec<String>) {
        *self.known.lock() = addresses;
    }

    /// Returns the `host:port` of every known controller.
    pub(crate) fn names(&self) -> Vec<String> {
        self.known.lock().clone()
    }

    /// Resolves the socket addresses of all known controllers, skipping names that fail to resolve.
    pub(crate) async fn addresses(&self) -> Vec<SocketAddr> {
        let known = self.names();
        let look_up = async |name: String| {
            let found = timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(name)).await;
            found.ok().and_then(Result::ok).into_iter().flatten().collect::<Vec<_>>()
        };
        join_all(known.into_iter().map(look_up)).await.concat()
    }

    /// Makes the session's `channel` available to other callers until the returned guard is dropped.
    pub(crate) fn connect(&self, channel: Channel, signer: Signer) -> ConnectionGuard<'_> {
        self.current.send_replace(Some((channel, signer)));
        ConnectionGuard(self)
    }
}

// === impl ConnectionGuard ===

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        self.0.current.send_replace(None);
    }
}

/// The delay between retries of a call to the controllers.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Calls the current controller, retrying on transient errors. Returns `None` if `timeout` expires first.
pub(crate) async fn call_with_retries<T, F>(
    controllers: &Controllers,
    timeout: Duration,
    ask: impl Fn(Client) -> F,
) -> Option<Result<T, Status>>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let asking = async {
        loop {
            match ask(controllers.connected().await).await {
                Err(status) if is_transient(status.code()) => tokio::time::sleep(RETRY_DELAY).await,
                answer => return answer.map(Response::into_inner),
            }
        }
    };
    tokio::time::timeout(timeout, asking).await.ok()
}

/// Returns whether the error is transient, so that a retry on this or another controller may succeed.
fn is_transient(code: Code) -> bool {
    matches!(
        code,
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown | Code::Aborted
    )
}

/// Wraps `message` in a gRPC request that times out after [`REQUEST_TIMEOUT`].
pub fn request<M>(message: M) -> tonic::Request<M> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(REQUEST_TIMEOUT);
    request
}
