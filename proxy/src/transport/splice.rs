//! Copies bytes between two sockets inside the kernel, with splice(2).
//!
//! A connection holds a pipe only while bytes are in it, so an idle connection needs no descriptors besides its two sockets.

use std::cell::RefCell;
use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustix::net::{RecvFlags, recv};
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};
use tokio::io::{AsyncWrite as _, Interest};

use crate::limits::{PIPE_BYTES, SPARE_PIPES, STATUS_BYTES};
use crate::transport::socket::Socket;
use crate::transport::timeout::IdleTimeout;

/// Follows the turns of a connection, without affecting its bytes.
pub(crate) trait Observer {
    /// Returns whether the target's next bytes are wanted. Spliced bytes stay in the kernel unless they are.
    fn wants_reply(&self) -> bool;

    /// Records that the client has sent something.
    fn record_request(&mut self);

    /// Records the start of a read from the target.
    fn record_reply(&mut self, bytes: &[u8]);
}

/// The end of a connection from which bytes are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Client,
    Target,
}

/// The state of copying one direction of a connection.
#[derive(Debug)]
pub(crate) struct Direction {
    source: Source,
    /// A pipe and the number of bytes in it.
    pending: Option<(Pipe, usize)>,
    is_finished: bool,
}

#[derive(Debug)]
struct Pipe {
    reader: OwnedFd,
    writer: OwnedFd,
}

thread_local! {
    /// This thread's pool of spare pipes. They must be empty: leftover bytes would reach another client.
    static SPARE: RefCell<Vec<Pipe>> = const { RefCell::new(Vec::new()) };
}

// === impl Direction ===

impl Direction {
    pub(crate) const fn new(source: Source) -> Self {
        Self { source, pending: None, is_finished: false }
    }

    /// Ready once `from` has closed its side and all its bytes have been written.
    pub(crate) fn poll_copy(
        &mut self,
        context: &mut Context<'_>,
        from: &Socket,
        to: &mut Socket,
        idle_timeout: &IdleTimeout,
        observer: &mut impl Observer,
    ) -> Poll<io::Result<()>> {
        to.check_peer(context)?;
        while !self.is_finished {
            let step = if self.pending.is_some() {
                to.before_write(context)?;
                ready!(to.stream.poll_write_ready(context))?;
                self.drain(to)
            } else {
                ready!(from.stream.poll_read_ready(context))?;
                self.fill(from, observer)
            };
            match step {
                Ok(0) => {
                    ready!(Pin::new(&mut *to).poll_shutdown(context))?;
                    self.is_finished = true;
                }
                Ok(_) => idle_timeout.record_activity(),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn fill(&mut self, from: &Socket, observer: &mut impl Observer) -> io::Result<usize> {
        if self.source == Source::Target && observer.wants_reply() {
            let mut start = [0; STATUS_BYTES];
            let peek = || Ok(recv(&from.stream, &mut start, RecvFlags::PEEK | RecvFlags::DONTWAIT)?);
            // An error must be returned, because the kernel reports a reset only once, and splice would see a normal end.
            let (length, _) = from.stream.try_io(Interest::READABLE, peek)?;
            observer.record_reply(&start[..length]);
        }
        let pipe = Pipe::acquire()?;
        let read = || Ok(splice(&from.stream, None, &pipe.writer, None, PIPE_BYTES, SpliceFlags::NONBLOCK)?);
        let result = from.stream.try_io(Interest::READABLE, read);
        match result {
            Ok(length @ 1..) => self.pending = Some((pipe, length)),
            Ok(0) | Err(_) => pipe.release(),
        }
        if self.source == Source::Client && self.pending.is_some() {
            observer.record_request();
        }
        result
    }

    fn drain(&mut self, to: &Socket) -> io::Result<usize> {
        let Some((pipe, left)) = &mut self.pending else { return Err(io::ErrorKind::WouldBlock.into()) };
        let write = || Ok(splice(&pipe.reader, None, &to.stream, None, *left, SpliceFlags::NONBLOCK)?);
        let written = to.stream.try_io(Interest::WRITABLE, write)?;
        *left -= written;
        if let Some((pipe, _)) = self.pending.take_if(|(_, left)| *left == 0) {
            pipe.release();
        }
        Ok(written)
    }
}

// === impl Pipe ===

impl Pipe {
    fn acquire() -> io::Result<Self> {
        if let Some(pipe) = SPARE.with_borrow_mut(Vec::pop) {
            return Ok(pipe);
        }
        let (reader, writer) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
        // Resizing fails once the user's pipe quota is used up. The pipe then keeps its default size, which only costs
        // more system calls.
        let _ = fcntl_setpipe_size(&writer, PIPE_BYTES);
        Ok(Self { reader, writer })
    }

    fn release(self) {
        SPARE.with_borrow_mut(|spare| {
            if spare.len() < SPARE_PIPES {
                spare.push(self);
            }
        });
    }
}
