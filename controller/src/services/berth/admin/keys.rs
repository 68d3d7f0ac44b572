//! The admin API's handlers for access keys.

use berth_process::identity;
use berth_proto::admin::v1 as pb;
use berth_state::state::Installation;
use berth_types::core::time::Timestamp;
use berth_types::iam::access_key::{AccessKey, KeyStatus, Role};
use berth_types::iam::preset::Preset;
use berth_validation::iam::access_key::{self as validate, GeneratedKey};
use tonic::{Request, Response};

use crate::api::auth::Principal;
use crate::api::error::{Error, Unauthenticated};
use crate::api::handlers::{Handlers, Reply, RpcResult};
use crate::config::region::SelectedRegion;

const DELETED_ERROR: Error = Error::DeletedConcurrently("the access key");

pub(super) async fn create(
    handlers: &Handlers,
    request: Request<pb::CreateAccessKeyRequest>,
) -> RpcResult<pb::CreateAccessKeyResponse> {
    let shared = handlers.shared();
    let made = identity::AccessKey::generate(identity::Role::Admin, &shared.parts.entropy);
    let (id, secret) = (&made.access_key_id, &made.secret_access_key);
    let sealed_secret = shared.authenticator.seal(id, secret, &shared.parts.entropy);
    let wanted = GeneratedKey { id: id.clone(), sealed_secret };
    let region = SelectedRegion::of(request.extensions()).map(ToString::to_string);
    handlers
        .change(
            request,
            |request, view, admission| {
                let region = region.as_deref().unwrap_or(&view.scope().region);
                validate::create(request, &wanted, region, view, admission)
            },
            |id, view| {
                Ok(pb::CreateAccessKeyResponse {
                    access_key: Some(render(view.access_key(&id).ok_or(DELETED_ERROR)?, view)),
                    secret_access_key: secret.clone(),
                })
            },
        )
        .await
}

pub(super) async fn list(handlers: &Handlers) -> RpcResult<pb::ListAccessKeysResponse> {
    let view = handlers.shared().installation().await?;
    let access_keys = view.access_keys().map(|key| render(key, &view)).collect();
    Ok(Response::new(pb::ListAccessKeysResponse { access_keys }))
}

pub(super) async fn update(
    handlers: &Handlers,
    request: Request<pb::UpdateAccessKeyRequest>,
) -> RpcResult<pb::UpdateAccessKeyResponse> {
    let status = if request.get_ref().enabled { KeyStatus::Active } else { KeyStatus::Disabled };
    handlers
        .change(
            request,
            |request, view, _| validate::set_status(&request.access_key_id, status, view),
            |id, view| {
                let access_key = Some(render(view.access_key(&id).ok_or(DELETED_ERROR)?, view));
                Ok(pb::UpdateAccessKeyResponse { access_key })
            },
        )
        .await
}

pub(super) fn delete(
    handlers: &Handlers,
    request: Request<pb::DeleteAccessKeyRequest>,
) -> Reply<'_, pb::DeleteAccessKeyResponse> {
    handlers.change(
        request,
        |request, view, _| validate::delete(&request.access_key_id, view),
        |(), _| Ok(pb::DeleteAccessKeyResponse {}),
    )
}

pub(super) async fn caller(
    handlers: &Handlers,
    request: Request<pb::WhoAmIRequest>,
) -> RpcResult<pb::WhoAmIResponse> {
    let principal = request.extensions().get::<Principal>();
    let principal = principal.ok_or_else(|| Error::from(Unauthenticated::NoPrincipal))?;
    let view = handlers.shared().installation().await?;
    let arn = principal.arn(view.scope());
    let key = view.access_key(&principal.access_key_id);
    let role = arn.split_once(":assumed-role/").and_then(|(_, session)| session.split('/').next());
    let user = key.filter(|_| role.is_none()).and_then(|key| view.user(key.user.as_deref()?));
    let policies = match role.and_then(|name| view.role(name)) {
        Some(role) => view.role_policies(role),
        None => user.map(|user| view.user_policies(user)).unwrap_or_default(),
    };
    Ok(Response::new(pb::WhoAmIResponse {
        access_key: key.map(|key| render(key, &view)),
        administrator: principal.role == Role::Admin,
        policies: policies.identity.iter().map(|policy| policy.name.to_owned()).collect(),
        groups: user.iter().flat_map(|user| &user.groups).cloned().collect(),
        permissions_boundary: policies.boundary.map(|policy| policy.name.to_owned()),
        region: view.scope().region.clone(),
        login_name: principal.login().map(|login| login.name.clone()),
        login_role: principal.login().map(|login| login.role.clone()),
        arn,
    }))
}

fn render(key: &AccessKey, view: &Installation) -> pb::AccessKey {
    let user = key.user.as_deref().and_then(|name| view.user(name));
    let preset = user.and_then(|user| Preset::of(user, view.scope()));
    let role = match key.role {
        Role::Admin => "admin",
        Role::Agent => "agent",
        Role::Peer => "peer",
        Role::Proxy => "proxy",
        Role::Task => "task",
        Role::User => preset.map_or("user", |(preset, _)| preset.name()),
    };
    pb::AccessKey {
        access_key_id: key.id.clone(),
        role: role.to_owned(),
        enabled: key.status == KeyStatus::Active,
        created_at: Some(key.created_at.to_message()),
        last_used_at: key.last_used_at.map(Timestamp::to_message),
        description: key.description.clone(),
        user: key.user.clone(),
        cluster: preset.and_then(|(_, cluster)| cluster.cloned()),
        expires_at: key.expires_at.map(Timestamp::to_message),
    }
}
