//! Lets heartbeats overlap, so that a distant follower hears from the leader as often as a near one.
//!
//! openraft sends the next message only after the last has returned. So a heartbeat that is not answered in time stays
//! in flight, and its response answers a later one. That response must not confirm a read, which needs a message
//! sent after the read began. openraft opens a new connection for each confirmation, so it never does.

use std::collections::VecDeque;
use std::time::Duration;

use berth_proto::peer::v1::RaftMessage;
use futures::FutureExt as _;
use tonic::{Response, Status};

use super::pending::Call;
use crate::{LogId, Vote};

/// Enough for round trips of a second.
const IN_FLIGHT: usize = 8;

/// The unanswered heartbeats of one connection.
#[derive(Default)]
pub(super) struct Heartbeats {
    /// The vote and the log position that all of `calls` have.
    position: Option<(Vote, Option<LogId>)>,
    calls: VecDeque<Call>,
}

impl Heartbeats {
    /// Waits up to `limit` for the response to `call`. After that, returns the response to an earlier heartbeat with
    /// the same `position`, if one has arrived.
    pub(super) async fn send(
        &mut self,
        position: (Vote, Option<LogId>),
        mut call: Call,
        limit: Duration,
    ) -> Option<Result<Response<RaftMessage>, Status>> {
        if self.position.replace(position) != Some(position) {
            self.calls.clear();
        }
        if let Ok(response) = tokio::time::timeout(limit, &mut call).await {
            self.calls.clear();
            return Some(response);
        }
        let mut newest = None;
        self.calls
            .retain_mut(|earlier| earlier.now_or_never().map(|response| newest = Some(response)).is_none());
        if self.calls.len() == IN_FLIGHT {
            self.calls.pop_front();
        }
        self.calls.push_back(call);
        newest
    }
}
