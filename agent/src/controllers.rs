//! The controller that the session is with, for whoever has something to ask on behalf of a task.
//!
//! Nobody here chooses a controller: the session does, and while it has none there is nobody to ask.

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

/// How long a controller may take to answer.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the address behind a controller's name is looked for.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Asks a controller on behalf of a task.
pub type Client = TaskEndpointsClient<InterceptedService<Channel, Signer>>;

/// Whoever can be asked now.
#[derive(Debug)]
pub struct Controllers {
    current: watch::Sender<Option<(Channel, Signer)>>,
    /// Where all of them are, `host:port`, as far as the session knows.
    known: Mutex<Vec<String>>,
}

/// A controller can be asked for as long as this lives.
pub struct Connected<'a>(&'a Controllers);

// === impl Controllers ===

impl Default for Controllers {
    fn default() -> Self {
        Self { current: watch::Sender::new(None), known: Mutex::default() }
    }
}

impl Controllers {
    /// Whoever can be asked now.
    #[must_use]
    pub fn client(&self) -> Option<Client> {
        self.current.borrow().clone().map(|(channel, signer)| Client::with_interceptor(channel, signer))
    }

    /// Whoever can be asked, as soon as there is somebody.
    pub async fn connected(&self) -> Client {
        let (channel, signer) = self.session().await;
        Client::with_interceptor(channel, signer)
    }

    /// The connection of the session, as soon as there is one.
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

    /// Notes where they are.
    pub(crate) fn know(&self, addresses: Vec<String>) {
        *self.known.lock() = addresses;
    }

    /// Where they are, as `host:port`.
    pub(crate) fn names(&self) -> Vec<String> {
        self.known.lock().clone()
    }

    /// Where they are, without those whose names nobody knows now.
    pub(crate) async fn addresses(&self) -> Vec<SocketAddr> {
        let known = self.names();
        let look_up = async |name: String| {
            let found = timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(name)).await;
            found.ok().and_then(Result::ok).into_iter().flatten().collect::<Vec<_>>()
        };
        join_all(known.into_iter().map(look_up)).await.concat()
    }

    /// There is a session over this channel.
    pub(crate) fn connect(&self, channel: Channel, signer: Signer) -> Connected<'_> {
        self.current.send_replace(Some((channel, signer)));
        Connected(self)
    }
}

// === impl Connected ===

impl Drop for Connected<'_> {
    fn drop(&mut self) {
        self.0.current.send_replace(None);
    }
}

/// Between two attempts while controllers cannot answer.
const PAUSE: Duration = Duration::from_millis(500);

/// Asks whichever controller can be asked until one answers, for so long; none when none did.
pub(crate) async fn patiently<T, F>(
    controllers: &Controllers,
    patience: Duration,
    ask: impl Fn(Client) -> F,
) -> Option<Result<T, Status>>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let asking = async {
        loop {
            match ask(controllers.connected().await).await {
                Err(status) if is_passing(status.code()) => tokio::time::sleep(PAUSE).await,
                answer => return answer.map(Response::into_inner),
            }
        }
    };
    tokio::time::timeout(patience, asking).await.ok()
}

/// Whether another controller, or the same one later, may answer.
fn is_passing(code: Code) -> bool {
    matches!(
        code,
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown | Code::Aborted
    )
}

/// A request that is given up when nobody answers.
pub fn request<M>(message: M) -> tonic::Request<M> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(ANSWER_TIMEOUT);
    request
}
