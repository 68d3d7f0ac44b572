//! Serves a host's requests for the files of one repository. The host never gets the store's credentials.

use std::io;

use berth_backup::protocol::{self, Job, Request};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::vault::Vault;
use crate::services::volume::access::{self, Failure};
use crate::store::backups::Store;

const MESSAGE_BYTES: usize = 256 << 10;

pub(super) struct Relay {
    store: Store,
    may_add: bool,
    from_host: access::Bytes,
    buffer: BytesMut,
    /// Holds the head and the body of one response, and of the job.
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
        let (to_host, frames) = mpsc::channel::<[Bytes; 2]>(2);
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
        loop {
            let Some((request, body)) = protocol::take::<Request>(&mut self.buffer)? else {
                // The stream has its own timeout, and a host sends no request while it reads unchanged data.
                match crate::job::without_timeout(self.from_host.try_next()).await? {
                    Some(bytes) => self.buffer.extend_from_slice(&bytes),
                    None => return Ok(None),
                }
                continue;
            };
            if !request.is_allowed_for_host(&body, self.may_add) {
                return Ok(Some(request));
            }
            let response = self.store.call(request, vec![body]).await?;
            served(response.as_ref().map_or(0, Bytes::len));
            self.respond(response)?;
        }
    }

    /// The response is sent during the next call of [`Self::next`].
    pub(super) fn respond(&self, response: Option<Bytes>) -> Result<(), Failure> {
        self.send(&response.is_some(), response.unwrap_or_default())
    }

    fn send(&self, head: &impl serde::Serialize, body: Bytes) -> Result<(), Failure> {
        self.to_host.try_send([protocol::head(head, body.len())?.into(), body]).map_err(|_| out_of_turn())
    }
}

pub(super) fn out_of_turn() -> Failure {
    Failure::Permanent("the host sent a request that is not allowed".to_owned())
}
