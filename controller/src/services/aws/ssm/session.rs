//! The handlers for StartSession, ResumeSession and TerminateSession.

use berth_proto::ecs::v1 as pb;
use berth_proto::ssm::v1 as ssm;
use berth_proto::ssm::v1::sessions_server::Sessions;
use berth_types::core::error::ApiError;
use berth_validation::ssm::session::{self, SessionKind};
use tonic::{Request, Response};

use crate::api::auth::grant::{Grant, GrantedCommand, GrantedPort, WebSocketBaseUrl};
use crate::api::error::Error;
use crate::api::handlers::{Handlers, RpcResult};
use crate::config::region::SelectedRegion;
use crate::services::aws::ecs::execute_command::principal;

impl Sessions for Handlers {
    async fn start_session(
        &self,
        request: Request<ssm::StartSessionRequest>,
    ) -> RpcResult<ssm::StartSessionResponse> {
        let principal = principal(&request)?;
        let region = SelectedRegion::of(request.extensions()).map(ToString::to_string);
        let door = request.extensions().get::<WebSocketBaseUrl>().cloned().unwrap_or_default();
        let shared = self.shared();
        self.read(request, |request, view| {
            let (cluster, place, wanted) = session::start(request, view)?;
            let (cluster, task, container) = (cluster.to_string(), place.task.to_string(), place.container);
            let (command, port) = match wanted {
                SessionKind::Command(arguments) => {
                    (Some(GrantedCommand { cluster, task, container, arguments }), None)
                }
                SessionKind::Port { host, port, local, is_single } => {
                    (None, Some(GrantedPort { cluster, task, container, host, port, local, is_single }))
                }
            };
            let action = Some("ssm:StartSession".to_owned());
            let granted = Grant { region, command, port, action, ..shared.new_grant(&principal, view) };
            let pb::Session { session_id, stream_url, token_value } = shared.session(&granted, &door);
            Ok(ssm::StartSessionResponse { session_id, stream_url, token_value })
        })
        .await
    }

    async fn resume_session(
        &self,
        request: Request<ssm::ResumeSessionRequest>,
    ) -> RpcResult<ssm::ResumeSessionResponse> {
        let principal = principal(&request)?;
        let door = request.extensions().get::<WebSocketBaseUrl>().cloned().unwrap_or_default();
        let session_id = request.into_inner().session_id().to_owned();
        check(&session_id)?;
        let shared = self.shared();
        let granted = Grant::for_resume(&principal, session_id, shared.token_expiry());
        let pb::Session { session_id, stream_url, token_value } = shared.session(&granted, &door);
        // Omit the token if no controller has the session. The client then reports that the session timed out, which is
        // accurate.
        let id = &granted.session_id;
        let goes_on = shared.sessions.contains(id) || shared.parts.exec_streams.has_channel(id).await;
        let token_value = token_value.filter(|_| goes_on);
        Ok(Response::new(ssm::ResumeSessionResponse { session_id, stream_url, token_value }))
    }

    async fn terminate_session(
        &self,
        request: Request<ssm::TerminateSessionRequest>,
    ) -> RpcResult<ssm::TerminateSessionResponse> {
        principal(&request)?;
        let session_id = request.into_inner().session_id().to_owned();
        check(&session_id)?;
        // Terminating a session that has already ended succeeds. The session's client channel and its exec stream may
        // be on different controllers, so end each separately.
        self.shared().sessions.terminate(&session_id);
        self.shared().parts.exec_streams.terminate(&session_id).await;
        Ok(Response::new(ssm::TerminateSessionResponse { session_id: Some(session_id) }))
    }
}

fn check(session_id: &str) -> Result<(), Error> {
    if (1..=96).contains(&session_id.len()) {
        return Ok(());
    }
    Err(ApiError::invalid("SessionId must have 1 to 96 characters.").into())
}
