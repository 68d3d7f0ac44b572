//! The `ExecuteCommand` handler, and the session tokens that it shares with Systems Manager.
//!
//! Nothing is stored until the client connects. The token holds everything that the session is allowed to do, and the
//! session id prevents the token from being reused.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::commands_server::Commands;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_validation::ecs::execute_command as validate;
use tonic::Request;

use crate::api::auth::Principal;
use crate::api::auth::grant::{self, Grant, GrantedCommand, WebSocketBaseUrl};
use crate::api::error::{Error, Unauthenticated};
use crate::api::handlers::{Handlers, RpcResult, Shared};
use crate::config::region::SelectedRegion;
use crate::limits::SESSION_TOKEN_TTL;

impl Commands for Handlers {
    async fn execute_command(
        &self,
        request: Request<pb::ExecuteCommandRequest>,
    ) -> RpcResult<pb::ExecuteCommandResponse> {
        let principal = principal(&request)?;
        let region = SelectedRegion::of(request.extensions()).map(ToString::to_string);
        let door = request.extensions().get::<WebSocketBaseUrl>().cloned().unwrap_or_default();
        let shared = self.shared();
        self.read(request, |request, view| {
            let place = validate::check(request, view)?;
            let unclosed =
                || ApiError::invalid("Command can not be split into words: a quote is not closed.");
            let arguments = shlex::split(request.command()).ok_or_else(unclosed)?;
            let task = view.task(place.task);
            let task = task.ok_or_else(|| ApiError::invalid("The referenced task was not found."))?;
            let granted = Grant {
                region,
                command: Some(GrantedCommand {
                    cluster: task.cluster.to_string(),
                    task: place.task.to_string(),
                    container: place.container.clone(),
                    arguments,
                }),
                action: Some("ecs:ExecuteCommand".to_owned()),
                ..shared.new_grant(&principal, view)
            };
            let scope = view.scope();
            Ok(pb::ExecuteCommandResponse {
                cluster_arn: Some(scope.cluster(&task.cluster)),
                container_arn: Some(scope.container(&task.cluster, place.task, &place.container)),
                container_name: Some(place.container),
                interactive: Some(true),
                session: Some(shared.session(&granted, &door)),
                task_arn: Some(scope.task(&task.cluster, place.task)),
            })
        })
        .await
    }
}

// === impl Shared ===

impl Shared {
    /// Returns the grant (the permissions that a session token carries) for a new session. It allows no action yet.
    pub(crate) fn new_grant(&self, principal: &Principal, view: &State) -> Grant {
        let session_id = grant::session_id(&principal.arn(view.scope()), &self.parts.entropy);
        Grant::for_resume(principal, session_id, self.token_expiry())
    }

    pub(crate) fn token_expiry(&self) -> i64 {
        let life = i64::try_from(SESSION_TOKEN_TTL.as_millis()).unwrap_or(i64::MAX);
        self.host_now().unix_ms().saturating_add(life)
    }

    pub(crate) fn session(&self, grant: &Grant, WebSocketBaseUrl(door): &WebSocketBaseUrl) -> pb::Session {
        let id = &grant.session_id;
        pb::Session {
            session_id: Some(id.clone()),
            stream_url: Some(format!("{door}/v1/data-channel/{id}?role=publish_subscribe")),
            token_value: Some(self.authenticator.grant(grant, &self.parts.entropy)),
        }
    }
}

pub(crate) fn principal<T>(request: &Request<T>) -> Result<Principal, Error> {
    let principal = request.extensions().get::<Principal>().cloned();
    principal.ok_or_else(|| Unauthenticated::NoPrincipal.into())
}
