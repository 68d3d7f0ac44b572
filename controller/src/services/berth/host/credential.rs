//! The handlers that hosts call: joining, refreshing a credential, and reporting servers that cannot start.

use berth_process::identity::{AccessKey, Role};
use berth_process::tls::Pin;
use berth_process::token;
use berth_proto::host::v1 as pb;
use berth_proto::host::v1::host_credentials_server::HostCredentials;
use berth_raft::keyring::HostCredential;
use berth_types::host::{ID_PREFIX, parse_key_id};
use berth_validation::host::{self as validate, HashedToken};
use ring::digest::{SHA256, digest};
use tonic::{Request, Response};

use super::render;
use crate::api::auth::Principal;
use crate::api::error::{Error, Unauthenticated};
use crate::api::handlers::{Handlers, RpcResult, Shared};

/// How many bytes of the host key's digest go into a host id.
const ID_BYTES: usize = 10;

/// A join token that is not stored yet, with the other details that a host needs to join.
pub(crate) struct NewToken {
    pub(crate) token: String,
    pub(crate) hashed: HashedToken,
    pub(crate) controllers: Vec<String>,
    pub(crate) ca_pin: String,
}

// === impl NewToken ===

impl NewToken {
    pub(crate) async fn generate(shared: &Shared) -> Result<Self, Error> {
        let key = AccessKey::generate(Role::Join, &shared.parts.entropy);
        let token = format!("{}.{}", key.access_key_id, key.secret_access_key);
        let members = shared.parts.membership.controllers().await?;
        let controllers = members.into_iter().map(|member| member.address).collect();
        let generation = shared.installation().await?.hosts().key_generation;
        let ca = &shared.authenticator.keyring().identity().active(generation).authority.certificate_pem;
        let ca_pin = Pin::of(ca).map_err(|_| Error::DeletedConcurrently("the CA certificate"))?.to_string();
        Ok(Self { hashed: hash(&token), token, controllers, ca_pin })
    }
}

impl HostCredentials for Handlers {
    async fn join_host(&self, request: Request<pb::JoinHostRequest>) -> RpcResult<pb::JoinHostResponse> {
        let (shared, request) = (self.shared(), request.into_inner());
        let id = format!(
            "{ID_PREFIX}{}",
            hex::encode(&digest(&SHA256, &request.agent_public_key).as_ref()[..ID_BYTES])
        );
        let mut view = shared.installation().await?;
        let join = validate::join(&request, (&id, &hash(&request.token)), &view, shared.now());
        if let Some(join) = join.map_err(Error::from)? {
            view = shared.commit(join).await?;
            tracing::info!(host = id, name = request.host_name, "a host joined");
        }
        let host = view.hosts().host(&id).ok_or(Error::DeletedConcurrently("the host"))?;
        Ok(Response::new(pb::JoinHostResponse {
            host: Some(render::host(host, &view)),
            cluster_id: view.cluster_id().to_owned(),
            ca_pem: shared.authenticator.keyring().identity().published_ca(view.hosts().key_generation).0,
            is_home_region: host.region.is_none(),
        }))
    }

    async fn refresh_host_credential(
        &self,
        request: Request<pb::RefreshHostCredentialRequest>,
    ) -> RpcResult<pb::RefreshHostCredentialResponse> {
        let principal = request.extensions().get::<Principal>();
        let principal = principal.ok_or_else(|| Error::from(Unauthenticated::NoPrincipal))?;
        let (shared, new_key) = (self.shared(), &request.get_ref().new_public_key);
        let (now, renewal) = (shared.now(), shared.parts.host_key_renewal);
        let (host, mut view) = (parse_key_id(&principal.access_key_id), shared.parts.consensus.view());
        if let Some(host) = host.filter(|_| !new_key.is_empty()) {
            view = shared.installation().await?;
            let bearer = token::bearer(request.metadata()).unwrap_or_default();
            let is_signed_by = |key: &[u8]| token::verify_host(bearer, key, now.unix_ms()).is_ok();
            let renew = validate::renew(host, new_key, is_signed_by, (&view, now, renewal));
            if let Some(renew) = renew.map_err(Error::from)? {
                view = shared.commit(renew).await?;
            }
        }
        let key = host.and_then(|(id, component)| view.hosts().host(id)?.key(component));
        let renew_in = key.map(|key| key.renewed_at.plus(renewal).since(now));
        let (ca_pem, ca_version) =
            shared.authenticator.keyring().identity().published_ca(view.hosts().key_generation);
        let renew_in_ms = renew_in.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        Ok(Response::new(pb::RefreshHostCredentialResponse { ca_pem, ca_version, renew_in_ms }))
    }

    async fn report_start_failures(
        &self,
        request: Request<pb::ReportStartFailuresRequest>,
    ) -> RpcResult<pb::ReportStartFailuresResponse> {
        let parts = &self.shared().parts;
        let credential = HostCredential::of(request.extensions())?;
        let mut report = request.into_inner();
        report.host_name = credential.host_name(&report.host_name, &parts.consensus.view())?;
        parts.membership.record_start_failures(report);
        Ok(Response::new(pb::ReportStartFailuresResponse {}))
    }
}

/// Hashes a join token of the form `ID.SECRET`. The secret has 240 random bits, so a plain hash is enough.
fn hash(token: &str) -> HashedToken {
    let id = token.split('.').next().unwrap_or_default().to_owned();
    HashedToken { id, hash: hex::encode(digest(&SHA256, token.as_bytes())) }
}
