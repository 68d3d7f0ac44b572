//! The trait through which the controller calls its own API. The protocol layer implements it, and [`crate::api::client`]
//! uses it.

use berth_stack::Failure;
use serde_json::Value;

use super::auth::Principal;
use crate::config::region::SelectedRegion;

/// Makes in-process API calls with JSON, through the routes and all their middleware. `service` is the service's name
/// in botocore.
#[tonic::async_trait]
pub(crate) trait Transport: Send + Sync {
    /// Calls an operation. For a streaming operation, the response is a list of its messages.
    async fn call(
        &self,
        caller: (Principal, SelectedRegion),
        service: &str,
        operation: &str,
        input: &Value,
    ) -> Result<Value, Failure>;

    /// Returns the routes, for calls with protobuf messages.
    fn routes(&self) -> tonic::service::Routes;

    /// Returns an error message for each field of `input` that the operation does not have or does not accept.
    fn unknown_fields(&self, service: &str, operation: &str, input: &Value) -> Vec<String>;

    /// Returns the field names of an operation's request, or `None` if the operation is not served.
    fn field_names(&self, service: &str, operation: &str) -> Option<Vec<String>>;

    /// Converts an encoded message such as `berth.ecs.v1.Task` to the JSON used in events: AWS's field names, with
    /// times in RFC 3339.
    fn json(&self, message: &str, encoded: &[u8]) -> Value;
}
