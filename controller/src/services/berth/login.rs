//! The handlers of single sign-on.

use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::logins_server::Logins;
use berth_state::state::Installation;
use berth_types::core::error::{ApiError, Exception};
use berth_types::iam::login::{Command, Mapping, SECRET_SUBJECT, Session};
use berth_types::iam::stored_issuer;
use berth_validation::Accepted;
use berth_validation::iam::login::{self as validate, Prepared};
use tonic::{Request, Response, Status};

use crate::api::auth::login::{self, Completed, Progress};
use crate::api::auth::{Origin, Principal};
use crate::api::error::{Error, Unauthenticated};
use crate::api::handlers::{Handlers, Reply, RpcResult, Shared};
use crate::config::region::SelectedRegion;

pub(crate) mod refresh;

impl Logins for Handlers {
    async fn start_login(
        &self,
        request: Request<pb::StartLoginRequest>,
    ) -> RpcResult<pb::StartLoginResponse> {
        let from = Origin::of(request.extensions()).ip;
        Ok(Response::new(login::start(self.shared(), &request.get_ref().redirect_uri, from).await?))
    }

    async fn complete_login(
        &self,
        request: Request<pb::CompleteLoginRequest>,
    ) -> RpcResult<pb::CompleteLoginResponse> {
        let (shared, (metadata, extensions, request)) = (self.shared(), request.into_parts());
        match Box::pin(login::complete(shared, &request, Origin::of(&extensions).ip)).await {
            Ok(Progress::Pending { slow_down }) => {
                Ok(Response::new(pb::CompleteLoginResponse { slow_down, ..Default::default() }))
            }
            Ok(Progress::Completed(completed)) => {
                shared.parts.audit.login(&completed.principal, &extensions, &metadata.into_headers());
                Ok(Response::new(credentials(shared, *completed, &request.role)?))
            }
            Err(error) => Err(Status::from(error)),
        }
    }

    async fn logout(&self, request: Request<pb::LogoutRequest>) -> RpcResult<pb::LogoutResponse> {
        let principal = request.extensions().get::<Principal>();
        login::end(self.shared(), principal.ok_or_else(|| Error::from(Unauthenticated::NoPrincipal))?)
            .await?;
        Ok(Response::new(pb::LogoutResponse {}))
    }

    fn describe_login_provider(
        &self,
        request: Request<pb::DescribeLoginProviderRequest>,
    ) -> Reply<'_, pb::LoginProvider> {
        self.read(request, |_, view| Ok(render_provider(view)))
    }

    async fn update_login_provider(
        &self,
        request: Request<pb::UpdateLoginProviderRequest>,
    ) -> RpcResult<pb::LoginProvider> {
        let region = SelectedRegion::of(request.extensions()).map(ToString::to_string);
        let prepared = prepare(self.shared(), request.get_ref(), region).await.map_err(Error::from)?;
        self.change(
            request,
            |request, view, admission| validate::update(request, &prepared, view, admission),
            |(), view| Ok(render_provider(view)),
        )
        .await
    }

    fn delete_login_provider(
        &self,
        request: Request<pb::DeleteLoginProviderRequest>,
    ) -> Reply<'_, pb::DeleteLoginProviderResponse> {
        self.change(
            request,
            |_, view, _| validate::provider(view).map(|_| ((), validate::command(Command::DeleteProvider))),
            |(), _| Ok(pb::DeleteLoginProviderResponse {}),
        )
    }

    fn list_login_sessions(
        &self,
        request: Request<pb::ListLoginSessionsRequest>,
    ) -> Reply<'_, pb::LoginSessions> {
        self.read(request, |_, view| Ok(sessions(view, |_| true)))
    }

    fn revoke_login_sessions(
        &self,
        request: Request<pb::RevokeLoginSessionsRequest>,
    ) -> Reply<'_, pb::LoginSessions> {
        self.change(request, |request, view, _| revoke(&request.name, view), |ended, _| Ok(ended))
    }
}

/// Only a request that names the issuer contacts it, so that mappings can be changed while the provider is down.
async fn prepare(
    shared: &Shared,
    request: &pb::UpdateLoginProviderRequest,
    region: Option<String>,
) -> Result<Prepared, ApiError> {
    let sealed_secret = request.client_secret.as_deref().map(|secret| match secret {
        "" => Vec::new(),
        secret => shared.authenticator.seal(SECRET_SUBJECT, secret, &shared.parts.entropy),
    });
    let mut prepared = Prepared { sealed_secret, region, ..Prepared::default() };
    if let Some(issuer) = &request.issuer {
        validate::https_url("issuer", issuer)?;
        prepared.discovery = shared.providers.discover(stored_issuer(issuer)).await.map_err(|reason| {
            ApiError::new(
                Exception::IdpCommunication,
                format!("The discovery document cannot be read: {reason}"),
            )
        })?;
    }
    Ok(prepared)
}

fn revoke(name: &str, view: &Installation) -> Accepted<pb::LoginSessions> {
    let ended = sessions(view, |session| session.name == name || session.id == name);
    let ids: Vec<String> = ended.sessions.iter().map(|session| session.id.clone()).collect();
    if ids.is_empty() {
        return Err(ApiError::new(Exception::ResourceNotFound, "No login session has that name or id."));
    }
    Ok((ended, validate::command(Command::EndSessions(ids))))
}

fn credentials(
    shared: &Shared,
    completed: Completed,
    role: &str,
) -> Result<pb::CompleteLoginResponse, Error> {
    let Completed { session, claims, view, .. } = completed;
    let provider = validate::provider(&view)?;
    let made = shared.authenticator.issue(claims, &shared.parts.entropy);
    Ok(pb::CompleteLoginResponse {
        session: Some(render_session(&session, &view)),
        slow_down: false,
        access_key_id: made.access_key_id,
        secret_access_key: made.secret,
        session_token: made.token,
        mapping: provider.mapping(&session, role).map(render_mapping),
        ca_pem: shared.authenticator.keyring().identity().published_ca(view.hosts().key_generation).0,
        console_urls: provider.console_urls.clone(),
    })
}

fn sessions(view: &Installation, is_wanted: impl Fn(&Session) -> bool) -> pb::LoginSessions {
    let wanted = view.login_sessions().values().filter(|session| is_wanted(session));
    let mut sessions: Vec<_> = wanted.map(|session| render_session(session, view)).collect();
    sessions.sort_by(|one, other| one.name.cmp(&other.name));
    pb::LoginSessions { sessions }
}

fn render_session(session: &Session, view: &Installation) -> pb::LoginSession {
    pb::LoginSession {
        id: session.id.clone(),
        name: session.name.clone(),
        subject: session.subject.clone(),
        roles: view.login_provider().map(|provider| provider.roles(session)).unwrap_or_default(),
        created_at: Some(session.created_at.to_message()),
        refreshed_at: Some(session.refreshed_at.to_message()),
        expires_at: Some(session.expires_at.to_message()),
        refreshable: !session.sealed_refresh_token.is_empty(),
        refresh_error: session.refresh_error.clone().unwrap_or_default(),
    }
}

fn render_provider(view: &Installation) -> pb::LoginProvider {
    let Some(provider) = view.login_provider() else { return pb::LoginProvider::default() };
    pb::LoginProvider {
        issuer: provider.issuer.clone(),
        client_id: provider.client_id.clone(),
        confidential: !provider.sealed_secret.is_empty(),
        scope: provider.scope.clone(),
        groups_claim: provider.groups_claim.clone(),
        mappings: provider.mappings.iter().map(render_mapping).collect(),
        console_urls: provider.console_urls.clone(),
        session_seconds: provider.session_s,
        refresh_seconds: provider.refresh_s,
        supports_device_flow: provider.device_endpoint.is_some(),
    }
}

fn render_mapping(mapping: &Mapping) -> pb::LoginMapping {
    let Mapping { group, role, cluster, region } = mapping.clone();
    pb::LoginMapping { group, role, cluster: cluster.unwrap_or_default(), region: region.unwrap_or_default() }
}
