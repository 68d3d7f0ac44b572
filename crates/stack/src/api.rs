//! The interface through which resource types call the AWS API: JSON calls, made as the stack's principal.

use async_trait::async_trait;
use serde_json::Value;

/// The AWS API of one region.
#[async_trait]
pub trait Api: Send + Sync {
    /// Calls an operation. `service` is botocore's name, such as `ecs` or `application-autoscaling`.
    ///
    /// Field names in `input` match without regard to case, and map keys are left alone. Scalars are converted to the
    /// field's type, an object or list becomes JSON text where the field is a string, and nulls are dropped. An unknown
    /// field is an error. The response has botocore's field names, and times in seconds since the epoch. Berth's own
    /// fields are available in both directions.
    async fn call(&self, service: &str, operation: &str, input: Value) -> Result<Value, Failure>;

    /// Returns the problems that [`Self::call`] would find in the field names of `input`, one sentence each. Values are
    /// not checked.
    fn unknown_fields(&self, service: &str, operation: &str, input: &Value) -> Vec<String>;

    /// Returns the field names of an operation's request, or `None` if the operation is not served.
    fn request_fields(&self, service: &str, operation: &str) -> Option<Vec<String>>;

    /// Returns whether the installation accepts KMS keys and bucket versioning without effect.
    fn ignores_hardening(&self) -> bool {
        false
    }

    /// Returns the last lines that a container wrote, whatever its log driver. Empty if they are not available.
    async fn last_log_lines(&self, task_arn: &str, container: &str, count: u32) -> Vec<String>;
}

/// Why a call or a step failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// AWS's error code, such as `ClusterNotFoundException`. Empty if no call failed.
    pub code: String,
    /// The error message for the user, as a full sentence.
    pub message: String,
    /// Whether the call may succeed if retried: it was throttled or timed out, or there was no leader. The failed call
    /// may still have taken effect.
    pub is_transient: bool,
}

/// A kind of failure for which AWS, and therefore Berth's API, has no error code of its own. Only the message tells it from
/// others with the same code, and [`Failure::is`] is the one place that reads it.
#[derive(Clone, Copy)]
pub(crate) enum Refusal {
    /// Any resource does not exist.
    Missing,
    AlreadyExists,
    /// The DNS record to delete has other values.
    RecordDiffers,
    StackMissing,
    StackUnchanged,
    /// A stack cannot be updated during another operation.
    UpdateMustWait,
    /// A stack cannot be deleted during another operation.
    DeletionMustWait,
}

// === impl Failure ===

impl Failure {
    /// Creates a permanent failure that did not come from an API call.
    pub fn new(message: impl Into<String>) -> Self {
        Self { code: String::new(), message: message.into(), is_transient: false }
    }

    pub(crate) fn is(&self, refusal: Refusal) -> bool {
        const MISSING: [&str; 4] =
            ["not found", "does not exist", "could not be found", "Unable to describe"];
        let message = &self.message;
        match refusal {
            Refusal::Missing => MISSING.iter().any(|phrase| message.contains(phrase)),
            Refusal::AlreadyExists => message.contains("already exists"),
            Refusal::RecordDiffers => self.code == "InvalidChangeBatch" && message.contains("do not match"),
            Refusal::StackMissing => message.ends_with("does not exist"),
            Refusal::StackUnchanged => message == "No updates are to be performed.",
            Refusal::UpdateMustWait => message.contains("_IN_PROGRESS state"),
            Refusal::DeletionMustWait => message.contains("_IN_PROGRESS"),
        }
    }
}
