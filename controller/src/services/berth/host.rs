//! The handlers that operators call to manage join tokens, hosts and key rotation.

use berth_proto::host::v1 as pb;
use berth_proto::host::v1::hosts_server::Hosts;
use berth_types::core::error::ApiError;
use berth_types::host;
use berth_validation::host as validate;
use tonic::{Request, Response};

use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult};
use crate::config::region::SelectedRegion;
use crate::services::aws::acm::parse::not_after;

mod credential;
pub(crate) mod definition;
mod render;
mod rotation;
mod status;
mod worker;

pub(crate) use credential::NewToken;

impl Hosts for Handlers {
    async fn create_join_token(
        &self,
        request: Request<pb::CreateJoinTokenRequest>,
    ) -> RpcResult<pb::CreateJoinTokenResponse> {
        let (shared, region) = (self.shared(), SelectedRegion::of(request.extensions()).cloned());
        let NewToken { token, hashed, controllers, ca_pin } = NewToken::generate(shared).await?;
        self.change(
            request,
            |request, view, admission| {
                validate::create_token(request, (&hashed, region.as_ref()), view, admission.now)
            },
            |created, view| {
                Ok(pb::CreateJoinTokenResponse {
                    join_token: Some(render::token(&created, view, shared.now())),
                    command: render::join_command(&controllers, &ca_pin, &token),
                    token,
                    ca_pin,
                    controllers,
                })
            },
        )
        .await
    }

    async fn list_join_tokens(
        &self,
        request: Request<pb::ListJoinTokensRequest>,
    ) -> RpcResult<pb::ListJoinTokensResponse> {
        let now = self.shared().now();
        self.read(request, |_, view| {
            let join_tokens = view.hosts().tokens().map(|token| render::token(token, view, now)).collect();
            Ok(pb::ListJoinTokensResponse { join_tokens })
        })
        .await
    }

    fn delete_join_token(
        &self,
        request: Request<pb::DeleteJoinTokenRequest>,
    ) -> Reply<'_, pb::DeleteJoinTokenResponse> {
        self.change(
            request,
            |request, view, _| validate::delete_token(&request.token_id, view),
            |(), _| Ok(pb::DeleteJoinTokenResponse {}),
        )
    }

    async fn list_hosts(&self, request: Request<pb::ListHostsRequest>) -> RpcResult<pb::ListHostsResponse> {
        let controllers = rotation::controller_keys(self.shared()).await;
        self.read(request, |request, view| {
            let hosts = view
                .hosts()
                .all()
                .filter(|host| request.token_id.is_empty() || host.token_id == request.token_id);
            Ok(pb::ListHostsResponse {
                hosts: hosts.map(|host| render::host(host, view)).collect(),
                shared_keys_enabled: !view.hosts().shared_keys_disabled,
                shared_key_sessions: controllers
                    .into_iter()
                    .flat_map(|keys| keys.shared_key_sessions)
                    .collect(),
            })
        })
        .await
    }

    async fn list_host_status(
        &self,
        request: Request<pb::ListHostStatusRequest>,
    ) -> RpcResult<pb::ListHostStatusResponse> {
        let shared = self.shared();
        // Without the leader's samples, the rest of the response is still of use.
        let samples = shared.parts.usage.hosts().await.unwrap_or_default();
        let region = crate::config::region::SelectedRegion::of(request.extensions()).cloned();
        self.read(request, |request, view| {
            let identity = shared.authenticator.keyring().identity();
            let authority = &identity.active(view.hosts().key_generation).authority;
            let listed = status::list(
                request,
                view,
                region
                    .as_ref()
                    .map_or_else(|| view.scope().region.as_str(), berth_types::core::id::Region::as_str),
                &view.addressing(&shared.parts.addressing),
                &samples,
            )?;
            Ok(pb::ListHostStatusResponse { ca_expires_at: not_after(&authority.certificate_pem), ..listed })
        })
        .await
    }

    fn revoke_host(&self, request: Request<pb::RevokeHostRequest>) -> Reply<'_, pb::RevokeHostResponse> {
        self.decide(
            request,
            |request, view, _| validate::revoke(&request.host_id, view),
            |done| {
                let host =
                    done.view.hosts().host(&done.subject).ok_or(Error::DeletedConcurrently("the host"))?;
                Ok(pb::RevokeHostResponse { host: Some(render::host(host, &done.view)) })
            },
        )
    }

    async fn update_shared_keys(
        &self,
        request: Request<pb::UpdateSharedKeysRequest>,
    ) -> RpcResult<pb::UpdateSharedKeysResponse> {
        if !request.get_ref().enabled && !request.get_ref().force {
            check_unused(&rotation::controller_keys(self.shared()).await).map_err(Error::from)?;
        }
        self.change(
            request,
            |request, _, _| Ok(((), validate::command(host::Command::DisableSharedKeys(!request.enabled)))),
            |(), _| Ok(pb::UpdateSharedKeysResponse {}),
        )
        .await
    }

    async fn describe_key_rotation(
        &self,
        _: Request<pb::DescribeKeyRotationRequest>,
    ) -> RpcResult<pb::KeyRotation> {
        Ok(Response::new(rotation::describe(self.shared()).await?))
    }

    async fn start_key_rotation(
        &self,
        request: Request<pb::StartKeyRotationRequest>,
    ) -> RpcResult<pb::KeyRotation> {
        rotation::start(self.shared(), &request.get_ref().fingerprint).await?;
        Ok(Response::new(rotation::describe(self.shared()).await?))
    }
}

/// Fails unless every controller reports that none of its sessions is authenticated with one of the keys that hosts
/// share.
fn check_unused(controllers: &[pb::ControllerKeys]) -> Result<(), ApiError> {
    if let Some(silent) = controllers.iter().find(|keys| !keys.error.is_empty()) {
        let text = format!(
            "Controller {} did not report its sessions ({}). Retry, or force it.",
            silent.address, silent.error
        );
        return Err(ApiError::client(text));
    }
    let mut sessions = controllers.iter().flat_map(|keys| &keys.shared_key_sessions);
    let Some(first) = sessions.next() else { return Ok(()) };
    Err(ApiError::client(format!(
        "The shared keys are in use by the {} on {} and {} other sessions. Run `berth join` on those hosts, or force it.",
        first.component,
        first.host_name,
        sessions.count()
    )))
}
