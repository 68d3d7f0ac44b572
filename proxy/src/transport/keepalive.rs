//! The idle timeout of a relayed TCP connection. On a network load balancer, TCP keepalive packets from either side
//! restart the timeout, as in AWS.
//!
//! The kernel answers those packets itself, so they show only in the socket's count of received segments.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

use crate::transport::socket::Statistics;
use crate::transport::timeout::IdleTimeout;

/// The kind of traffic that restarts the idle timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    /// Only payload data restarts the timeout. Used for Service Connect, where the proxy sends its own keepalives.
    Payload,
    /// Any received packet restarts the timeout.
    Packets,
}

/// The idle timer of a relayed TCP connection.
#[derive(Debug)]
pub(crate) struct IdleTimer {
    pub(crate) timeout: IdleTimeout,
    activity: Activity,
    interval: Duration,
    timer: Pin<Box<Sleep>>,
    segments: [u32; 2],
}

/// How many times the sockets are sampled per idle timeout. An idle connection may outlast its timeout by up to one
/// sampling interval.
const SAMPLES: u32 = 16;

// === impl IdleTimer ===

impl IdleTimer {
    pub(crate) fn new(timeout: Duration, activity: Activity) -> Self {
        let interval = timeout / SAMPLES;
        Self {
            timeout: IdleTimeout::new(timeout),
            activity,
            interval,
            timer: Box::pin(sleep(interval)),
            segments: [0; 2],
        }
    }

    /// Ready when the connection between these sockets has timed out.
    pub(crate) fn poll_expired(&mut self, context: &mut Context<'_>, sockets: [&TcpStream; 2]) -> Poll<()> {
        loop {
            ready!(self.timer.as_mut().poll(context));
            if self.activity == Activity::Packets {
                let segments =
                    sockets.map(|socket| Statistics::of(socket).map_or(0, |it| it.segments_received));
                if std::mem::replace(&mut self.segments, segments) != segments {
                    self.timeout.record_activity();
                }
            }
            let (now, until) = (Instant::now(), self.timeout.deadline());
            if until <= now {
                return Poll::Ready(());
            }
            self.timer.as_mut().reset(until.min(now + self.interval));
        }
    }
}
