//! Calls Berth's API on behalf of a stack's principal.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_stack::{Api, Failure};
use serde_json::{Value, json};

use super::fellows::Fellows;
use crate::api::audit::secrets::CallerSecrets;
use crate::api::client::{Caller, Client};

/// The service principal that assumes the role of a stack.
pub(super) const SERVICE_PRINCIPAL: &str = "cloudformation.amazonaws.com";

/// An API client that makes calls as a stack's principal.
#[derive(Clone)]
pub(super) struct StackClient {
    client: Client,
    pub(super) caller: Caller,
    secrets: Arc<CallerSecrets>,
    fellows: Option<Arc<Fellows>>,
}

// === impl StackClient ===

impl StackClient {
    pub(super) fn new(client: Client, caller: Caller) -> Self {
        Self { client, caller, secrets: CallerSecrets::current().unwrap_or_default(), fellows: None }
    }

    /// Returns a client that declares the fellow writers of the service that it deploys.
    pub(super) fn declaring(self, fellows: Option<Fellows>) -> Self {
        Self { fellows: fellows.map(Arc::new), ..self }
    }

    /// Returns a client whose calls hide these values from the audit trail and from nested stacks' descriptions.
    pub(super) fn hiding(&self, secrets: &CallerSecrets) -> Self {
        Self { secrets: Arc::new(secrets.clone()), ..self.clone() }
    }

    async fn has_secrets(&self, cluster: &str, task_arn: &str, container: &str) -> Result<bool, Failure> {
        let tasks =
            self.call("ecs", "DescribeTasks", json!({"cluster": cluster, "tasks": [task_arn]})).await?;
        let request = json!({"taskDefinition": tasks["tasks"][0]["taskDefinitionArn"]});
        let definition = self.call("ecs", "DescribeTaskDefinition", request).await?;
        let containers =
            definition["taskDefinition"]["containerDefinitions"].as_array().into_iter().flatten();
        let paths = ["/secrets/0", "/environmentFiles/0", "/dockerOptions/files/0", "/firelensConfiguration"];
        Ok(containers
            .filter(|it| it["name"] == container)
            .any(|it| paths.iter().any(|path| it.pointer(path).is_some())))
    }
}

#[tonic::async_trait]
impl Api for StackClient {
    async fn call(&self, service: &str, operation: &str, mut input: Value) -> Result<Value, Failure> {
        let _turn = match (&self.fellows, service, operation) {
            (Some(fellows), "ecs", "CreateService" | "UpdateService") => {
                // The services of a stack take turns. Of two that are created at once, neither would name the other.
                let turn = self.client.service_changes().lock(fellows.stack.name.clone()).await;
                fellows.declare(&mut input, &self.client.view())?;
                Some(turn)
            }
            _ => None,
        };
        Arc::clone(&self.secrets).scope(self.client.call(&self.caller, service, operation, &input)).await
    }

    fn unknown_fields(&self, service: &str, operation: &str, input: &Value) -> Vec<String> {
        self.client.schema().unknown_fields(service, operation, input)
    }

    fn request_fields(&self, service: &str, operation: &str) -> Option<Vec<String>> {
        self.client.schema().field_names(service, operation)
    }

    fn ignores_hardening(&self) -> bool {
        self.client.view().ignores_hardening()
    }

    async fn last_log_lines(&self, task_arn: &str, container: &str, count: u32) -> Vec<String> {
        let cluster = task_arn.split('/').nth(1).unwrap_or_default();
        // The lines go into a stack event, and only the agent could mask the container's secrets in them.
        if self.has_secrets(cluster, task_arn, container).await != Ok(false) {
            return Vec::new();
        }
        let request = json!({"cluster": cluster, "task": task_arn, "container": container, "tail": count});
        let chunks = self.call("admin", "ReadLogs", request).await.unwrap_or_default();
        let chunks = chunks.as_array().into_iter().flatten();
        let bytes: Vec<u8> =
            chunks.filter_map(|chunk| STANDARD.decode(chunk["bytes"].as_str()?).ok()).flatten().collect();
        String::from_utf8_lossy(&bytes).lines().map(str::to_owned).collect()
    }
}
