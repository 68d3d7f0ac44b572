//! Queries for a task's resource usage. The controller sends a query to the task's agent, which responds on its
//! session.
//!
//! Each query has a random id. A response is dropped if its caller has stopped waiting.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_proto::agent::v1 as pb;
use berth_types::core::id::InstanceId;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::registry::Registry;
use crate::limits::USAGE_QUERIES;

/// How long an agent may take to respond to a usage query.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long an agent or a controller may take to measure its disks.
pub(crate) const DISK_TIMEOUT: Duration = Duration::from_secs(25);

/// Why a usage query failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    #[error("the instance's agent is not connected to this controller")]
    AgentNotConnected,
    #[error("the limit of {USAGE_QUERIES} concurrent usage requests is reached")]
    TooMany,
    #[error("the instance's agent did not respond in time")]
    Timeout,
}

/// The pending usage queries to this controller's agents. Cheap to clone.
#[derive(Clone, Debug)]
pub struct UsageQueries {
    registry: Registry,
    entropy: Entropy,
    waiting: Arc<Mutex<BTreeMap<String, oneshot::Sender<pb::Usage>>>>,
}

/// A guard that removes a pending query when its caller stops waiting.
struct QueryGuard<'a> {
    queries: &'a UsageQueries,
    id: String,
}

// === impl UsageQueries ===

impl UsageQueries {
    pub(super) fn new(registry: Registry, entropy: Entropy) -> Self {
        Self { registry, entropy, waiting: Arc::default() }
    }

    /// Sends a usage query to an instance's agent and waits for the response. Assigns the query's id.
    pub async fn query(
        &self,
        instance: InstanceId,
        question: pb::ReadUsage,
    ) -> Result<pb::Usage, QueryError> {
        let entry = self.registry.get(instance).ok_or(QueryError::AgentNotConnected)?;
        let guard = QueryGuard { queries: self, id: format!("{:032x}", self.entropy.u128()) };
        let (sender, response) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            if waiting.len() >= USAGE_QUERIES {
                return Err(QueryError::TooMany);
            }
            waiting.insert(guard.id.clone(), sender);
        }

        let patience = if question.disks.is_some() { DISK_TIMEOUT } else { RESPONSE_TIMEOUT };
        let question = pb::ReadUsage { request_id: guard.id.clone(), ..question };
        let message = pb::controller_message::Message::ReadUsage(question);
        let message = pb::ControllerMessage { message: Some(message) };
        entry.outbound.try_send(message).map_err(|_| QueryError::AgentNotConnected)?;
        match tokio::time::timeout(patience, response).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(_)) | Err(_) => Err(QueryError::Timeout),
        }
    }

    /// Passes an agent's response to the caller that is waiting for it.
    pub(super) fn deliver_response(&self, response: pb::Usage) {
        if let Some(waiting) = self.waiting.lock().remove(&response.request_id) {
            let _ = waiting.send(response);
        }
    }
}

impl Drop for QueryGuard<'_> {
    fn drop(&mut self) {
        self.queries.waiting.lock().remove(&self.id);
    }
}
