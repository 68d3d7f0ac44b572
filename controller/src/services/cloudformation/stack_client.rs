//! Calls Berth's API on behalf of a stack's principal.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_stack::{Api, Failure};
use serde_json::{Value, json};

use crate::client::{Caller, Client};

/// The service principal that assumes the role of a stack.
pub(super) const SERVICE_PRINCIPAL: &str = "cloudformation.amazonaws.com";

/// An API client that makes calls as a stack's principal.
#[derive(Clone)]
pub(super) struct StackClient {
    pub(super) client: Client,
    pub(super) caller: Caller,
}

#[tonic::async_trait]
impl Api for StackClient {
    async fn call(&self, service: &str, operation: &str, input: Value) -> Result<Value, Failure> {
        self.client.call(&self.caller, service, operation, &input).await
    }

    fn unknown_fields(&self, service: &str, operation: &str, input: &Value) -> Vec<String> {
        self.client.schema().unknown_fields(service, operation, input)
    }

    fn request_fields(&self, service: &str, operation: &str) -> Option<Vec<String>> {
        self.client.schema().field_names(service, operation)
    }

    async fn last_log_lines(&self, task_arn: &str, container: &str, count: u32) -> Vec<String> {
        let cluster = task_arn.split('/').nth(1).unwrap_or_default();
        let request = json!({"cluster": cluster, "task": task_arn, "container": container, "tail": count});
        let chunks = self.call("admin", "ReadLogs", request).await.unwrap_or_default();
        let chunks = chunks.as_array().into_iter().flatten();
        let bytes: Vec<u8> =
            chunks.filter_map(|chunk| STANDARD.decode(chunk["bytes"].as_str()?).ok()).flatten().collect();
        String::from_utf8_lossy(&bytes).lines().map(str::to_owned).collect()
    }
}
