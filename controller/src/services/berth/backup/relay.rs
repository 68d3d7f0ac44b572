//! Serves a host's requests for the files of one repository. The host never gets the store's credentials.

use std::io;

use berth_backup::protocol::{self, CONCURRENT_READS, Job, Request};
use bytes::{Bytes, BytesMut};
use futures::stream::FuturesOrdered;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::vault::Vault;
use crate::services::berth::volume::access;
use crate::services::berth::volume::access::Failure;
use crate::store::backups::Store;

const MESSAGE_BYTES: usize = 256 << 10;

pub(super) struct Relay {
    store: Store,
    may_add: bool,
    from_host: access::Bytes,
    buffer: BytesMut,
    /// Holds the head and the body of the job, and of each response that the host may await.
    to_host: mpsc::Sender<[Bytes; 2]>,
}

// === impl Relay ===

impl Relay {
    /// `open` starts the host's volume tool with the given input.
    pub(super) fn start(
        vault: &Vault,
        job: &Job,
        open: impl FnOnce(access::Bytes) -> access::Bytes,
    ) -> Result<Self, Failure> {
        let (to_host, frames) = mpsc::channel::<[Bytes; 2]>(CONCURRENT_READS + 1);
        let messages = ReceiverStream::new(frames).flat_map(stream::iter).flat_map(|mut rest| {
            let next =
                move || (!rest.is_empty()).then(|| Ok(rest.split_to(rest.len().min(MESSAGE_BYTES)).to_vec()));
            stream::iter(std::iter::from_fn(next))
        });
        let (may_add, from_host) = (!matches!(job, Job::Restore { .. }), open(messages.boxed()));
        let relay = Self { store: vault.store.clone(), may_add, from_host, buffer: BytesMut::new(), to_host };
        relay.send(job, serde_json::to_vec(&vault.key).map_err(io::Error::from)?.into())?;
        Ok(relay)
    }

    /// Serves requests for files until the host asks for something else. `None` means that it has ended successfully.
    /// `served` gets the size of each file that the host reads.
    pub(super) async fn next(&mut self, served: &(dyn Fn(usize) + Sync)) -> Result<Option<Request>, Failure> {
        // The steps of a backup depend on each other.
        let concurrency = if self.may_add { 1 } else { CONCURRENT_READS };
        let (store, mut calls) = (self.store.clone(), FuturesOrdered::new());
        loop {
            while calls.len() < concurrency
                && let Some((request, body)) = protocol::take::<Request>(&mut self.buffer)?
            {
                if !request.is_allowed_for_host(&body, self.may_add) {
                    return if calls.is_empty() { Ok(Some(request)) } else { Err(out_of_turn()) };
                }
                calls.push_back(Box::pin(store.call(request, vec![body])));
            }
            let has_room = calls.len() < concurrency;
            tokio::select! {
                // Both are cancel-safe: the streams keep their progress.
                Some(response) = calls.next() => {
                    let response = response?;
                    served(response.as_ref().map_or(0, Bytes::len));
                    self.respond(response)?;
                }
                // The stream has its own timeout, and a host sends no request while it reads unchanged data.
                bytes = crate::background::without_timeout(self.from_host.try_next()), if has_room => match bytes? {
                    Some(bytes) => self.buffer.extend_from_slice(&bytes),
                    None => return Ok(None),
                },
            }
        }
    }

    /// The response is sent during the next call of [`Self::next`].
    pub(super) fn respond(&self, response: Option<Bytes>) -> Result<(), Failure> {
        self.send(&response.is_some(), response.unwrap_or_default())
    }

    /// Closes the host's input instead of responding, so that its volume tool fails.
    pub(super) fn end_input(&mut self) {
        self.to_host = mpsc::channel(1).0;
    }

    fn send(&self, head: &impl serde::Serialize, body: Bytes) -> Result<(), Failure> {
        self.to_host.try_send([protocol::head(head, body.len())?.into(), body]).map_err(|_| out_of_turn())
    }
}

pub(super) fn out_of_turn() -> Failure {
    Failure::Permanent("the host sent a request that is not allowed".to_owned())
}
