//! Relays exec streams (conduits) between a client and an agent, with backpressure. Only a few chunks are buffered in
//! each direction.

use std::sync::Arc;
use std::time::Duration;

use berth_proto::agent::v1::{ConduitInput, ConduitOutput};
use berth_raft::sessions::Outputs;
use futures::FutureExt;
use futures::stream::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Status;

/// Forwards `inputs` to `sender`, and returns `outputs`. Both directions end with the final output message. If
/// `idle_max` is set, the stream also ends after that long without traffic.
pub(crate) fn relay(
    inputs: impl Stream<Item = ConduitInput> + Send + 'static,
    sender: mpsc::Sender<ConduitInput>,
    mut outputs: Outputs,
    idle_max: Option<Duration>,
) -> Outputs {
    let carried_at = Arc::new(Mutex::new(Instant::now()));
    let fed_at = Arc::clone(&carried_at);
    let feed = async move {
        let mut inputs = std::pin::pin!(inputs);
        while let Some(input) = inputs.next().await {
            // The agent accepts no more input, but its remaining output is still delivered.
            if sender.send(input).await.is_err() {
                break;
            }
            *fed_at.lock() = Instant::now();
        }
    };
    let joined = async_stream::stream! {
        let mut feed = std::pin::pin!(feed.fuse());
        loop {
            let output = tokio::select! {
                // Cancel-safe: an output message that was not returned stays in the stream.
                output = outputs.next() => output,
                // Cancel-safe: the future is pinned outside the loop, so it is not dropped.
                () = &mut feed => continue,
                // Cancel-safe: the time of the last traffic is stored outside the future.
                () = wait_until_idle(idle_max, &carried_at) => {
                    let minutes = idle_max.unwrap_or_default().as_secs() / 60;
                    Some(Ok(error_output(format!("The session was idle for {minutes} minutes."))))
                }
            };
            *carried_at.lock() = Instant::now();
            let Some(output) = output else { break };
            let is_last = is_last(&output);
            yield output;
            if is_last {
                break;
            }
        }
    };
    joined.boxed()
}

/// Returns whether `output` ends the stream, with an exit code or an error.
pub(crate) fn is_last(output: &Result<ConduitOutput, Status>) -> bool {
    output.as_ref().map_or(true, |output| output.exit_code.is_some() || !output.error.is_empty())
}

/// Returns a final output message that ends the stream with an error.
pub(crate) fn error_output(error: impl Into<String>) -> ConduitOutput {
    ConduitOutput { error: error.into(), ..ConduitOutput::default() }
}

async fn wait_until_idle(idle_max: Option<Duration>, since: &Mutex<Instant>) {
    let Some(idle_max) = idle_max else { return std::future::pending().await };
    loop {
        let until = *since.lock() + idle_max;
        if until <= Instant::now() {
            return;
        }
        tokio::time::sleep_until(until).await;
    }
}

#[cfg(test)]
mod tests {
    use berth_proto::agent::v1::conduit_input::Input;

    use super::*;

    fn input(byte: u8) -> ConduitInput {
        ConduitInput { input: Some(Input::Bytes(vec![byte])) }
    }

    #[tokio::test]
    async fn input_is_read_only_as_fast_as_the_agent_accepts_it() {
        let taken = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let count = std::sync::Arc::clone(&taken);
        let inputs = futures::stream::iter(0..200_u8).map(move |byte| {
            count.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            input(byte)
        });
        let (sender, mut receiver) = mpsc::channel(4);
        let outputs = futures::stream::pending().boxed();
        let mut joined = relay(inputs, sender, outputs, None);
        assert!(futures::poll!(joined.next()).is_pending());
        assert_eq!(
            taken.load(std::sync::atomic::Ordering::Relaxed),
            5,
            "four in the channel, and one in hand"
        );
        assert_eq!(receiver.recv().await, Some(input(0)));
        assert!(futures::poll!(joined.next()).is_pending());
        assert_eq!(taken.load(std::sync::atomic::Ordering::Relaxed), 6);
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_stream_ends_and_traffic_resets_the_timeout() {
        let (sender, _receiver) = mpsc::channel(4);
        let began = Instant::now();
        let minute = Duration::from_secs(60);
        let outputs = futures::stream::once(async move {
            tokio::time::sleep(minute).await;
            Ok(ConduitOutput { bytes: vec![1], ..ConduitOutput::default() })
        });
        let outputs = outputs.chain(futures::stream::pending()).boxed();
        let mut joined = relay(futures::stream::pending(), sender, outputs, Some(2 * minute));
        assert_eq!(joined.next().await.unwrap().unwrap().bytes, [1]);
        let last = joined.next().await.unwrap().unwrap();
        assert_eq!(last.error, "The session was idle for 2 minutes.");
        assert_eq!(began.elapsed(), 3 * minute);
        assert!(joined.next().await.is_none());
    }
}
