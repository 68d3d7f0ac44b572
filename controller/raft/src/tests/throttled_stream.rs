//! A TCP connection whose bandwidth is limited in the sending direction.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use berth_process::net::{BoxedIo, Connector};
use futures::FutureExt;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Interval;

/// A TCP stream that writes at most `bytes_per_tick` bytes per timer tick.
struct ThrottledStream {
    stream: TcpStream,
    ticker: Interval,
    bytes_per_tick: usize,
}

const PAUSE: Duration = Duration::from_millis(5);

/// Returns a connector whose connections send at most `bytes_per_second`.
pub(super) fn connector(bytes_per_second: usize) -> Connector {
    let bytes_per_tick = bytes_per_second / 200;
    Connector::custom(Arc::new(move |address| {
        async move {
            let stream = TcpStream::connect(address).await?;
            let ticker = tokio::time::interval(PAUSE);
            Ok(Box::new(ThrottledStream { stream, ticker, bytes_per_tick }) as BoxedIo)
        }
        .boxed()
    }))
}

// === impl ThrottledStream ===

impl AsyncRead for ThrottledStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for ThrottledStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let line = self.get_mut();
        ready!(line.ticker.poll_tick(context));
        let some = &bytes[..bytes.len().min(line.bytes_per_tick)];
        Pin::new(&mut line.stream).poll_write(context, some)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }
}
