//! Reads a whole table of the kernel over netlink.

use futures::{Stream, TryStreamExt as _};
use rtnetlink::Error;
use rustix::io::Errno;

use super::kernel::is_any;
use crate::limits::{NETLINK_DUMP_ATTEMPTS, NETLINK_DUMP_PAUSE};

/// Returns all entries of the dump that `request` starts. The kernel interrupts a dump if its table changes, as it does
/// whenever Docker starts a container, so the request is repeated.
pub(super) async fn read_all<T, S>(request: impl Fn() -> S) -> Result<Vec<T>, Error>
where
    S: Stream<Item = Result<T, Error>>,
{
    for _ in 1..NETLINK_DUMP_ATTEMPTS {
        match request().try_collect().await {
            // The socket is busy until the rest of an interrupted dump has been read.
            Err(error) if matches!(error, Error::IncompleteDump) || is_any(&error, &[Errno::BUSY]) => {}
            other => return other,
        }
        tokio::time::sleep(NETLINK_DUMP_PAUSE).await;
    }
    request().try_collect().await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::stream;

    use super::*;

    async fn read_with_interruptions(interruptions: u32) -> Result<Vec<u32>, Error> {
        let attempts = Cell::new(0);
        read_all(|| {
            attempts.set(attempts.get() + 1);
            let last = if attempts.get() > interruptions { Ok(2) } else { Err(Error::IncompleteDump) };
            stream::iter([Ok(1), last])
        })
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn an_interrupted_dump_is_repeated_a_limited_number_of_times() {
        assert_eq!(read_with_interruptions(NETLINK_DUMP_ATTEMPTS - 1).await.unwrap(), [1, 2]);
        assert!(matches!(read_with_interruptions(NETLINK_DUMP_ATTEMPTS).await, Err(Error::IncompleteDump)));
    }
}
