//! The events of a service, as planners propose them and as the state stores them.

use serde::{Deserialize, Serialize};

use crate::core::id::Revision;
use crate::core::time::Timestamp;

/// The lowest feature level at which the Raft log may contain [`NewEvent::Action`].
pub const ACTION_LEVEL: u32 = 18;

/// A recorded event of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceEvent {
    /// The state revision that recorded the event, and the event's position among the events of that revision.
    pub id: (Revision, u32),
    /// When the event was recorded.
    pub created_at: Timestamp,
    /// The event's message, in ECS's wording.
    pub message: String,
    /// Set if the event is also an "ECS Service Action" for EventBridge, and was recorded at feature level
    /// [`ACTION_LEVEL`] or higher.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<ServiceAction>,
}

/// A service event that a planner proposes. The enum is untagged, because log entries from before [`ACTION_LEVEL`] hold
/// only the message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum NewEvent {
    /// An event that only `DescribeServices` shows.
    Text(String),
    /// An event that EventBridge also delivers, as an "ECS Service Action".
    Action {
        /// The kind of service action, which determines the `eventName` in EventBridge.
        action: ServiceAction,
        /// The event's message, in ECS's wording.
        message: String,
    },
}

/// The kinds of "ECS Service Action" events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceAction {
    /// The service has its desired count of healthy tasks, and one deployment.
    SteadyState,
    /// Tasks keep failing to start.
    TaskStartImpaired,
    /// A task fits on no instance, or has waited too long for capacity.
    TaskPlacementFailure,
    /// An outage has begun. ECS has neither this kind nor the following ones. Their messages are one sentence and then
    /// the reason.
    Down,
    /// An outage has ended, because the service works again.
    Recovered,
    /// An outage has ended, because the service was stopped or deleted.
    OutageClosed,
    /// Some tasks keep failing or were given up on, but the service has others.
    Degraded,
}

// === impl NewEvent ===

impl NewEvent {
    /// The text that `DescribeServices` shows.
    pub fn message(&self) -> &str {
        let (Self::Text(message) | Self::Action { message, .. }) = self;
        message
    }

    /// Returns the kind of service action, or `None` if the event is only a message.
    pub fn action(&self) -> Option<ServiceAction> {
        match self {
            Self::Text(_) => None,
            Self::Action { action, .. } => Some(*action),
        }
    }
}

impl From<String> for NewEvent {
    fn from(message: String) -> Self {
        Self::Text(message)
    }
}

// === impl ServiceAction ===

impl ServiceAction {
    /// Creates an event of this kind with the given message.
    pub fn with(self, message: String) -> NewEvent {
        NewEvent::Action { action: self, message }
    }

    /// The `eventName` in EventBridge.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::SteadyState => "SERVICE_STEADY_STATE",
            Self::TaskStartImpaired => "SERVICE_TASK_START_IMPAIRED",
            Self::TaskPlacementFailure => "SERVICE_TASK_PLACEMENT_FAILURE",
            Self::Down => "SERVICE_DOWN",
            Self::Recovered => "SERVICE_RECOVERED",
            Self::OutageClosed => "SERVICE_OUTAGE_CLOSED",
            Self::Degraded => "SERVICE_DEGRADED",
        }
    }

    /// Derives the kind of service action from the message of an event that was logged below feature level
    /// [`ACTION_LEVEL`]. Those log entries depend on these texts, so the texts must never change.
    pub fn of_old_text(message: &str) -> Option<Self> {
        let (_, text) = message.split_once(") ")?;
        let prefixes = [
            ("has reached a steady state", Self::SteadyState),
            ("is unable to consistently start tasks", Self::TaskStartImpaired),
            ("was unable to place a task", Self::TaskPlacementFailure),
            ("has stopped tasks that waited", Self::TaskPlacementFailure),
        ];
        prefixes.into_iter().find_map(|(prefix, action)| text.starts_with(prefix).then_some(action))
    }
}
