//! What the leader does for the clients of a follower: it accepts their proposals, and confirms their reads.

use berth_proto::peer::v1::{ProposeRequest, ProposeResponse, ReadIndexRequest, ReadIndexResponse};
use bytes::Bytes;
use futures::future::join_all;
use futures::stream::{self, BoxStream, StreamExt as _};
use tokio::time::Instant;
use tonic::{Extensions, Request, Response, Status, Streaming};

use super::{PeerService, malformed, not_proposed};
use crate::consensus::ReadError;
use crate::limits::{FORWARD_COMMANDS, PROPOSAL_BYTES};
use crate::network::{decode, encode};
use crate::proposal_queue::{ProposalResult, SubmitError};
use crate::read_index::Index;

pub(super) type Responses<T> = BoxStream<'static, Result<T, Status>>;

// === impl PeerService ===

impl PeerService {
    /// Serves the messages of a stream in turn, and checks the stream's token for each.
    pub(super) fn serve_each<M: Send + 'static, T: Send + 'static, F>(
        &self,
        request: Request<Streaming<M>>,
        serve: fn(Self, M) -> F,
    ) -> Result<Response<Responses<T>>, Status>
    where
        F: Future<Output = Result<T, Status>> + Send + 'static,
    {
        let (service, metadata) = (self.clone(), request.metadata().clone());
        // The server waits for all open calls at shutdown. A message that has been read still gets its response, so the
        // follower may repeat the next one.
        let messages = self.verify(request)?.take_until(self.consensus.ending().clone().cancelled_owned());
        let end = stream::iter([Err(not_proposed(Status::unavailable("this controller is stopping")))]);
        let responses = messages.chain(end).then(move |message| {
            let verified = service.verify(Request::from_parts(metadata.clone(), Extensions::new(), message));
            let service = service.clone();
            async move { serve(service, verified??).await }
        });
        Ok(Response::new(responses.boxed()))
    }

    /// Accepts proposals that a follower forwards. Only the leader does, because forwarding them again could loop.
    pub(super) async fn accept_proposals(self, request: ProposeRequest) -> Result<ProposeResponse, Status> {
        let ProposeRequest { envelope: envelopes, terms } = request;
        self.require_leader()?;
        let envelopes: Vec<Bytes> = decode(&envelopes).map_err(|error| not_proposed(malformed(&error)))?;
        let bytes: usize = envelopes.iter().map(Bytes::len).sum();
        if bytes > PROPOSAL_BYTES || envelopes.len() > FORWARD_COMMANDS {
            return Err(not_proposed(Status::invalid_argument("too many proposals in one request")));
        }
        let terms = terms.into_iter().map(|term| Some(term).filter(|term| *term != 0));
        let submissions = envelopes.into_iter().zip(terms.chain(std::iter::repeat(None)));
        let responses = join_all(submissions.map(|(envelope, term)| self.submit(envelope, term))).await;
        Ok(ProposeResponse { reply: encode(&responses), commit_notice: self.consensus.commit_notice() })
    }

    pub(super) async fn confirm_read(self, request: ReadIndexRequest) -> Result<ReadIndexResponse, Status> {
        self.require_leader()?;
        if request.is_for_change
            && let Some(Index { revision, term }) = self.consensus.change_index().await
        {
            return Ok(ReadIndexResponse { index: revision, term: term.unwrap_or_default() });
        }
        let deadline = Instant::now() + self.consensus.config().unreachable_timeout();
        let index = self.consensus.read_revision(deadline).await.map_err(|error| match error {
            ReadError::Overloaded => Status::resource_exhausted(error.to_string()),
            ReadError::NoLeader(_) | ReadError::Behind(_) | ReadError::Stopping => {
                Status::unavailable(error.to_string())
            }
        })?;
        Ok(ReadIndexResponse { index, term: 0 })
    }

    async fn submit(&self, envelope: Bytes, term: Option<u64>) -> ProposalResult {
        let submitter = self.consensus.submitter();
        let admitted = submitter.try_acquire().ok_or(SubmitError::Overloaded)?;
        let span = crate::proposer::forwarded_span(&envelope);
        let result = submitter.submit(envelope, term, admitted).await;
        crate::proposer::end_span(span, &result);
        result
    }
}
