//! A TCP connection that fails when the peer's host is unreachable, but not when the peer only stops reading.
//!
//! TCP keepalive covers an idle connection. While sent data is unacknowledged the kernel sends no keepalives, and `TCP_USER_TIMEOUT` would also
//! end a connection under back-pressure. So during that time the kernel's statistics are sampled instead.

use std::fmt::Debug;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use nix::sys::socket::sockopt::{KeepAlive, TcpKeepCount, TcpKeepIdle, TcpKeepInterval};
use nix::sys::socket::{getsockopt, setsockopt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

use crate::limits::SOCKET_SAMPLE;

/// A TCP stream that fails when the peer's host becomes unreachable.
#[derive(Debug)]
pub(crate) struct Socket {
    pub(crate) stream: TcpStream,
    /// How long the peer's host may be unreachable. With `None`, only the kernel's own timeouts apply.
    timeout: Option<Duration>,
    /// The timer for the next sample of TCP statistics. Set while written data may be unacknowledged.
    next_sample: Option<Pin<Box<Sleep>>>,
}

/// One end of a TCP connection, with or without TLS.
pub(crate) trait HasSocket: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// Returns the underlying TCP socket.
    fn socket(&self) -> &TcpStream;
}

/// A connection that carries HTTP, with or without TLS.
pub(crate) type Stream = Box<dyn Duplex>;

/// A bidirectional byte stream. [`Stream`] is its boxed form.
pub(crate) trait Duplex: AsyncRead + AsyncWrite + Debug + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Debug + Unpin + Send> Duplex for T {}

/// The fields of `struct tcp_info` (linux/tcp.h) that the proxy uses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Statistics {
    retransmits: u8,
    unanswered_probes: u8,
    has_pending_output: bool,
    since_sent: Duration,
    since_received: Duration,
    /// The number of TCP segments received, including keepalive probes.
    pub(crate) segments_received: u32,
}

#[allow(unreachable_pub, reason = "the macro declares a public type")]
mod option {
    use nix::{getsockopt_impl, libc, sockopt_impl};

    sockopt_impl!(
        /// `struct tcp_info` up to `tcpi_notsent_bytes`, which Linux has had since 4.6.
        TcpStatistics,
        GetOnly,
        libc::IPPROTO_TCP,
        libc::TCP_INFO,
        [u8; 148]
    );
}

/// The time allowed for the acknowledgement of a retransmission to arrive.
const ROUND_TRIP: Duration = Duration::from_millis(200);

// === impl Socket ===

impl Socket {
    pub(crate) fn new(stream: TcpStream, timeout: Option<Duration>) -> io::Result<Self> {
        if let Some(timeout) = timeout {
            let quarter_s = u32::try_from(timeout.as_secs() / 4).map_err(io::Error::other)?.max(1);
            setsockopt(&stream, KeepAlive, &true)?;
            setsockopt(&stream, TcpKeepIdle, &(quarter_s * 2))?;
            setsockopt(&stream, TcpKeepInterval, &quarter_s)?;
            setsockopt(&stream, TcpKeepCount, &2)?;
        }
        Ok(Self { stream, timeout, next_sample: None })
    }

    /// Starts sampling the TCP statistics, to detect an unreachable peer. Call it before every write to the stream.
    pub(crate) fn before_write(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        self.check_peer(context)?;
        if self.timeout.is_some() && self.next_sample.is_none() {
            self.next_sample = Some(Box::pin(sleep(SOCKET_SAMPLE)));
            self.check_peer(context)?;
        }
        Ok(())
    }

    /// Fails if the peer's host is unreachable; otherwise wakes the task for the next sample.
    pub(crate) fn check_peer(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        while let (Some(timer), Some(timeout)) = (&mut self.next_sample, self.timeout)
            && timer.as_mut().poll(context).is_ready()
        {
            let statistics = Statistics::of(&self.stream)?;
            if statistics.is_unreachable(timeout) {
                // Discard the queued data. It must not reach the peer later, when the request may have been retried
                // elsewhere.
                self.stream.set_zero_linger()?;
                return Err(io::Error::new(io::ErrorKind::TimedOut, "the peer's host is unreachable"));
            }
            if statistics.has_pending_output {
                timer.as_mut().reset(Instant::now() + SOCKET_SAMPLE);
            } else {
                self.next_sample = None;
            }
        }
        Ok(())
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_peer(context)?;
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.before_write(context)?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.before_write(context)?;
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.before_write(context)?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

// === impl HasSocket ===

impl HasSocket for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }
}

impl HasSocket for Socket {
    fn socket(&self) -> &TcpStream {
        &self.stream
    }
}

impl<E: HasSocket> HasSocket for tokio_rustls::client::TlsStream<E> {
    fn socket(&self) -> &TcpStream {
        self.get_ref().0.socket()
    }
}

impl<E: HasSocket> HasSocket for tokio_rustls::server::TlsStream<E> {
    fn socket(&self) -> &TcpStream {
        self.get_ref().0.socket()
    }
}

// === impl Statistics ===

impl Statistics {
    pub(crate) fn of(stream: &TcpStream) -> io::Result<Self> {
        let bytes = getsockopt(stream, option::TcpStatistics)?;
        let [unacked, last_sent, last_received, last_ack, segments_received, not_sent] =
            [24, 44, 52, 56, 140, 144]
                .map(|at| u32::from_ne_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]));
        Ok(Self {
            retransmits: bytes[2],
            unanswered_probes: bytes[3],
            has_pending_output: unacked > 0 || not_sent > 0,
            since_sent: crate::millis(last_sent),
            since_received: crate::millis(last_received.min(last_ack)),
            segments_received,
        })
    }

    /// Whether the peer has been silent for `timeout` and ignores retransmissions or probes. Silence alone proves
    /// nothing: the kernel probes a closed window at intervals that grow to two minutes.
    fn is_unreachable(self, timeout: Duration) -> bool {
        let is_unanswered =
            self.retransmits > 0 && (ROUND_TRIP..self.since_received).contains(&self.since_sent);
        self.since_received >= timeout && (is_unanswered || self.unanswered_probes > 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unanswered_packets_make_a_peer_unreachable() {
        let rows = [
            ("retransmissions are lost", 4, 0, 1, 4, true),
            ("not for long enough", 3, 0, 1, 3, false),
            ("the last retransmission was answered", 6, 0, 9, 9, false),
            ("a retransmission is in flight", 6, 0, 0, 9, false),
            ("the window is closed", 0, 0, 90, 50, false),
            ("a window probe is in flight", 0, 1, 90, 50, false),
            ("window probes are lost", 0, 3, 90, 50, true),
        ];
        for (case, retransmits, unanswered_probes, sent_s, received_s, expected) in rows {
            let (since_sent, since_received) = (Duration::from_secs(sent_s), Duration::from_secs(received_s));
            let statistics = Statistics {
                retransmits,
                unanswered_probes,
                since_sent,
                since_received,
                ..Statistics::default()
            };
            assert_eq!(statistics.is_unreachable(Duration::from_secs(4)), expected, "{case}");
        }
    }
}
