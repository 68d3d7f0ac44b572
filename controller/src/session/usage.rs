//! Queries for a task's resource usage. The controller sends a query to the task's agent, which responds on its
//! session.
//!
//! Each query has a random id. A response is dropped if its caller has stopped waiting.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_model::core::id::InstanceId;
use berth_process::entropy::Entropy;
use berth_proto::agent::v1 as pb;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::registry::Registry;
use crate::limits::USAGE_QUESTIONS;

/// How long an agent may take to respond to a usage query.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a usage query failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    #[error("the instance's agent is not connected to this controller")]
    NotHere,
    #[error("the limit of {USAGE_QUESTIONS} concurrent usage requests is reached")]
    TooMany,
    #[error("the instance's agent did not respond within {} s", ANSWER_TIMEOUT.as_secs())]
    Silent,
}

/// The pending usage queries to this controller's agents. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Questions {
    registry: Registry,
    entropy: Entropy,
    waiting: Arc<Mutex<BTreeMap<String, oneshot::Sender<pb::Usage>>>>,
}

/// A guard that removes a pending query when its caller stops waiting.
struct Asked<'a> {
    questions: &'a Questions,
    id: String,
}

// === impl Questions ===

impl Questions {
    pub(super) fn new(registry: Registry, entropy: Entropy) -> Self {
        Self { registry, entropy, waiting: Arc::default() }
    }

    /// Sends a usage query to an instance's agent and waits for the response. Assigns the query's id.
    pub async fn ask(&self, instance: InstanceId, question: pb::ReadUsage) -> Result<pb::Usage, AskError> {
        let entry = self.registry.get(instance).ok_or(AskError::NotHere)?;
        let asked = Asked { questions: self, id: format!("{:032x}", self.entropy.u128()) };
        let (sender, answer) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            if waiting.len() >= USAGE_QUESTIONS {
                return Err(AskError::TooMany);
            }
            waiting.insert(asked.id.clone(), sender);
        }
        let question = pb::ReadUsage { request_id: asked.id.clone(), ..question };
        let message = pb::controller_message::Message::ReadUsage(question);
        let message = pb::ControllerMessage { message: Some(message) };
        entry.outbound.try_send(message).map_err(|_| AskError::NotHere)?;
        match tokio::time::timeout(ANSWER_TIMEOUT, answer).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(_)) | Err(_) => Err(AskError::Silent),
        }
    }

    /// Passes an agent's response to the caller that is waiting for it.
    pub(super) fn answered(&self, answer: pb::Usage) {
        if let Some(waiting) = self.waiting.lock().remove(&answer.request_id) {
            let _ = waiting.send(answer);
        }
    }
}

impl Drop for Asked<'_> {
    fn drop(&mut self) {
        self.questions.waiting.lock().remove(&self.id);
    }
}
