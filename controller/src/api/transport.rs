//! How the controller calls its own API. The protocol layer implements this, and [`crate::client`] uses it.

use berth_stack::Failure;
use serde_json::Value;

use super::auth::Principal;
use crate::region::Chosen;

/// Calls in JSON through the routes and all their middleware. `service` is botocore's name.
#[tonic::async_trait]
pub(crate) trait Transport: Send + Sync {
    /// Calls an operation. The response of a streaming one is a list of its messages.
    async fn call(
        &self,
        caller: (Principal, Chosen),
        service: &str,
        operation: &str,
        input: &Value,
    ) -> Result<Value, Failure>;

    /// One sentence for each member of `input` that the operation does not have or rejects.
    fn unknown_members(&self, service: &str, operation: &str, input: &Value) -> Vec<String>;

    /// The members of an operation's request, if it is served.
    fn members(&self, service: &str, operation: &str) -> Option<Vec<String>>;

    /// An encoded message such as `berth.ecs.v1.Task` as events have it: AWS's fields, with times in RFC 3339.
    fn json(&self, message: &str, encoded: &[u8]) -> Value;
}
