//! Runs the streams of an HTTP/2 client in the task of its connection. A stream is reset if the client has not read
//! from it for the idle timeout.
//!
//! hyper does not poll a response body while the stream's window is closed, so the body cannot enforce that timeout
//! itself.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use hyper::rt::Executor;
use parking_lot::Mutex;

use crate::transport::timeout::IdleTimeout;

/// The HTTP/2 streams that the connection has accepted during its current poll. Clones share the list.
#[derive(Clone, Default)]
pub(crate) struct Streams(Arc<Mutex<Vec<Part>>>);

/// The future of one HTTP/2 stream or of the whole connection. A stream yields `None`, and the connection yields its
/// result.
type Part = BoxFuture<'static, Option<io::Result<()>>>;

tokio::task_local! {
    static RESPONSE: Cell<Option<IdleTimeout>>;
}

/// Applies a response's timeouts to the current stream. Has no effect for HTTP/1 clients.
pub(crate) fn limit(idle_timeout: &IdleTimeout) {
    let _ = RESPONSE.try_with(|response| response.set(Some(idle_timeout.clone())));
}

// === impl Streams ===

impl Streams {
    /// Runs a connection and its streams. Streams that are still running when the connection ends are cancelled.
    pub(crate) async fn run(self, connection: BoxFuture<'static, io::Result<()>>) -> io::Result<()> {
        // The connection is polled after the streams that are ready, so that it writes their responses together.
        let mut parts = FuturesUnordered::from_iter([connection.map(Some).boxed()]);
        poll_fn(|context| {
            loop {
                let polled = parts.poll_next_unpin(context);
                let mut accepted = self.0.lock();
                match polled {
                    Poll::Ready(Some(Some(ended))) => return Poll::Ready(ended),
                    Poll::Ready(None) => return Poll::Ready(Ok(())),
                    Poll::Pending if accepted.is_empty() => return Poll::Pending,
                    Poll::Pending | Poll::Ready(Some(None)) => parts.extend(accepted.drain(..)),
                }
            }
        })
        .await
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Streams {
    fn execute(&self, stream: F) {
        self.0.lock().push(Box::pin(RESPONSE.scope(Cell::new(None), async move {
            let mut stream = pin!(stream);
            let responding = poll_fn(|context| match stream.as_mut().poll(context) {
                Poll::Ready(()) => Poll::Ready(None),
                Poll::Pending => {
                    RESPONSE.with(Cell::take).map_or(Poll::Pending, |pace| Poll::Ready(Some(pace)))
                }
            });
            if let Some(pace) = responding.await {
                pace.unless_idle(stream).await;
            }
            None
        })));
    }
}
