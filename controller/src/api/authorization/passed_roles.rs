//! Takes the default rights from roles that a stack, rule or schedule passes to tasks.
//!
//! CDK and Terraform create task roles without a policy, so a service role must be able to pass them. Only an
//! administrator may hand out default rights, so the restriction is committed before the call's handler runs.

use axum::body::{Body, to_bytes};
use berth_state::command::Command;
use berth_types::access::{self, grace};
use berth_types::core::error::ApiError;

use super::needs::Rule;
use super::{Guard, Needs};
use crate::api::error::Error;

/// The length of the prefix of a gRPC message. Source: the gRPC over HTTP/2 protocol.
const PREFIX_BYTES: usize = 5;

// === impl Guard ===

impl Guard {
    /// Restricts the roles that an allowed call passes. Service roles call only from this process, so `body` is one
    /// uncompressed message that is already in memory.
    pub(super) async fn restrict_passed_roles(&self, body: &mut Body) -> Result<(), Error> {
        let frame = to_bytes(std::mem::take(body), usize::MAX).await;
        let frame =
            frame.map_err(|error| ApiError::invalid(format!("The request cannot be read: {error}")))?;
        *body = Body::from(frame.clone());
        let message = frame.get(PREFIX_BYTES..).unwrap_or_default();
        let roles = self.roles_with_default_rights(message);
        if !roles.is_empty() && self.authorizer.probe_encoded(self.call(), message).is_ok() {
            self.authorizer.consensus.propose(Command::Access(access::Command::Restrict(roles))).await?;
        }
        Ok(())
    }

    fn roles_with_default_rights(&self, message: &[u8]) -> Vec<String> {
        let deployment = self.authorizer.consensus.view();
        let operation =
            self.authorizer.operations.get(&self.path).filter(|_| deployment.level() >= grace::LEVEL);
        let Some(operation) = operation else { return Vec::new() };
        let view = deployment.in_region(self.region.as_ref());
        let mut needs = Needs::new(&operation.action, &view, &deployment, &self.principal, None);
        operation.declare(operation.decode(message).as_deref().unwrap_or(&()), &mut needs);
        let passed = needs.take().into_iter().filter_map(|need| match need.rule {
            Rule::PassToTasks(role) => Some(role),
            _ => None,
        });
        // This also applies in strict mode, which may be switched off later.
        let is_empty = |name: &str| deployment.role(name).is_some_and(|role| !role.has_policies());
        passed.filter(|name| is_empty(name) && deployment.restriction(name, None, &view).is_none()).collect()
    }
}
