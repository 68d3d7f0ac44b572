//! Runs the streams of an HTTP/2 client, and resets one whose client has stopped reading for the idle timeout.
//!
//! hyper does not poll a response body while the stream's window is closed, so the body cannot enforce that timeout itself.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use hyper::rt::Executor;

use crate::http::upstream::Spawner;
use crate::transport::timeout::Pace;

/// See the module.
#[derive(Clone, Debug)]
pub(crate) struct Streams(pub(crate) Spawner);

tokio::task_local! {
    static RESPONSE: Cell<Option<Pace>>;
}

/// Applies a response's timeouts to the current stream. Has no effect for HTTP/1 clients.
pub(crate) fn limit(pace: &Pace) {
    let _ = RESPONSE.try_with(|response| response.set(Some(pace.clone())));
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Streams {
    fn execute(&self, stream: F) {
        self.0.execute(RESPONSE.scope(Cell::new(None), async move {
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
        }));
    }
}
