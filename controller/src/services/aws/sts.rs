//! STS: the caller's identity, and temporary credentials.

use berth_proto::sts::v1 as pb;
use berth_proto::sts::v1::security_tokens_server::SecurityTokens;
use berth_state::state::Installation;
use berth_types::access::Mode;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::time::Timestamp;
use berth_types::iam::policy::Context;
use berth_types::iam::stored_issuer;
use berth_types::iam::trust::{WebIdentity, allows};
use tonic::{Request, Response};

use crate::api::audit::record::{ActionCheck, CallRecord, Verdict};
use crate::api::auth::oidc::issuer;
use crate::api::auth::{Claims, Origin, Principal, RoleSession};
use crate::api::authorization::grace::refuses_web_identities;
use crate::api::authorization::has_administrator_rights;
use crate::api::error::{Error, Unauthenticated};
use crate::api::handlers::{Handlers, RpcResult, Shared};
use crate::config::region::SelectedRegion;

pub(crate) mod definition;
pub(crate) mod exchange;
pub(crate) mod issuer;
mod permissions;
mod session;
pub(crate) mod signing;

/// The allowed session durations. Source: STS API, `GetSessionToken.DurationSeconds`.
const SECONDS: std::ops::RangeInclusive<i32> = 900..=129_600;
const DEFAULT_SECONDS: i32 = 43_200;

const WEB_IDENTITY: &str = "sts:AssumeRoleWithWebIdentity";
/// It is the same for every denial, so that an outside caller does not learn which roles exist.
const TRUST_RULE: &str = "The role's trust policy must allow the token with a condition on one of its claims, \
    and on `sub` for a shared issuer such as GitHub.";

impl SecurityTokens for Handlers {
    async fn get_caller_identity(
        &self,
        request: Request<pb::GetCallerIdentityRequest>,
    ) -> RpcResult<pb::GetCallerIdentityResponse> {
        let principal = caller(&request)?;
        let view = self.shared().parts.consensus.view();
        let key = view.access_key(&principal.access_key_id).filter(|_| principal.user.is_some());
        let user = key.and_then(|key| view.user(key.user.as_deref()?));
        Ok(Response::new(pb::GetCallerIdentityResponse {
            user_id: Some(match (&principal.task, user) {
                (Some(task), _) => format!("{}:{}", principal.access_key_id, task.task_id),
                (None, Some(user)) => user.header.id.clone(),
                (None, None) => principal.access_key_id.to_string(),
            }),
            account: Some(view.scope().account.clone()),
            arn: Some(principal.arn(view.scope())),
        }))
    }

    async fn get_session_token(
        &self,
        request: Request<pb::GetSessionTokenRequest>,
    ) -> RpcResult<pb::GetSessionTokenResponse> {
        let principal = caller(&request)?;
        // Reject callers that use an assumed role: the new credentials would belong to the access key that assumed the
        // role, which may have more permissions than the role.
        if principal.role_session().is_some() {
            return Err(denied("Cannot call GetSessionToken with session credentials").into());
        }
        let seconds = request.into_inner().duration_seconds.unwrap_or(DEFAULT_SECONDS);
        if !SECONDS.contains(&seconds) {
            let (least, most) = (SECONDS.start(), SECONDS.end());
            let text = format!("DurationSeconds is {seconds}; it must be between {least} and {most}.");
            return Err(Error::from(ApiError::invalid(text)).into());
        }
        let shared = self.shared();
        let wanted_unix_ms = shared.parts.clock.host().unix_ms() + i64::from(seconds) * 1_000;
        let own_unix_ms = principal.temporary.as_ref().map_or(i64::MAX, |claims| claims.until_unix_ms);
        let (parent, until_unix_ms) = (principal.access_key_id.to_string(), wanted_unix_ms.min(own_unix_ms));
        // A session that a policy has revoked by its issue time must not be able to renew itself.
        let issued_unix_ms = principal.temporary.as_ref().and_then(|claims| claims.issued_unix_ms);
        let credentials =
            Some(shared.credentials(Claims { parent, until_unix_ms, issued_unix_ms, ..Claims::default() }));
        Ok(Response::new(pb::GetSessionTokenResponse { credentials }))
    }

    async fn assume_role(
        &self,
        request: Request<pb::AssumeRoleRequest>,
    ) -> RpcResult<pb::AssumeRoleResponse> {
        let principal = caller(&request)?;
        let request = request.into_inner();
        let shared = self.shared();
        let view = shared.installation().await?;
        if request.token_code.is_some() {
            let text =
                "MultiFactorAuthentication failed, unable to validate MFA code: no devices are known here.";
            return Err(denied(text).into());
        }
        let mut assumed = session::new(request.role_arn(), request.role_session_name(), &view)?;
        session::add_policies(&mut assumed, request.policy.as_deref(), &request.policy_arns, &view)?;
        session::add_tags(&mut assumed, &request, principal.assumed())?;
        // Only an administrator gets this far with such a role.
        if view.role(&assumed.role).is_some_and(|role| role.trust.allows_only_services()) {
            // `ecspresso verify` expects AWS's refusal. With a session, it would send the session's token to AWS.
            if request.role_session_name() == "ecspresso-verifier" {
                return Err(denied("The trust policy of the role allows only services.").into());
            }
            crate::store::warning::stricter_on_aws(
                "On AWS, not even an administrator can assume a role that trusts only services.",
            );
        }
        assumed.is_restricted |= !has_administrator_rights(&principal, &view);
        // The new session inherits the caller's claims, so whatever revokes the caller's credential also revokes the
        // session.
        let base = principal
            .temporary
            .as_deref()
            .cloned()
            .unwrap_or_else(|| Claims { parent: principal.access_key_id.to_string(), ..Claims::default() });
        if base.parent.is_empty() && assumed.role_id.is_none() {
            return Err(denied("A web identity session can only assume an existing role.").into());
        }
        let is_chained = principal.role_session().is_some();
        let seconds = session::seconds(request.duration_seconds, &assumed, is_chained, &view)?;
        let source_identity = assumed.source_identity.clone();
        let (credentials, assumed_role_user) = shared.assume(base, assumed, seconds, &view);
        Ok(Response::new(pb::AssumeRoleResponse { credentials, assumed_role_user, source_identity }))
    }

    async fn assume_role_with_web_identity(
        &self,
        request: Request<pb::AssumeRoleWithWebIdentityRequest>,
    ) -> RpcResult<pb::AssumeRoleWithWebIdentityResponse> {
        let record = request.extensions().get::<CallRecord>().cloned();
        let origin = Origin::of(request.extensions());
        let region = SelectedRegion::of(request.extensions()).cloned();
        let request = request.into_inner();
        let shared = self.shared();
        // Read this controller's local state until the token is verified, so that unauthenticated callers put no load
        // on other controllers.
        let view = shared.parts.consensus.view();
        let (token, invalid) = (request.web_identity_token(), Exception::InvalidIdentityToken);
        let issuer = issuer(token).ok_or_else(|| {
            Error::from(ApiError::new(invalid, "The ID Token provided is not a valid JWT."))
        })?;
        let provider = view.identity_provider(stored_issuer(&issuer)).ok_or_else(|| {
            let text = format!("No OpenIDConnect provider found in your account for {issuer}");
            Error::from(ApiError::new(invalid, text))
        })?;
        let now = shared.parts.clock.host().unix_ms();
        let claims = shared.providers.check(token, provider, now).await.map_err(Error::from)?;
        let first = |name: &str| claims.get(name).and_then(|all| all.first()).cloned();
        let (subject, audience) = (first("sub"), first("aud"));
        let arn = view.scope().identity_provider(&provider.place);
        let visitor = WebIdentity { provider: &arn, issuer: &provider.place, claims };
        let mut context = Context::default();
        context.set_time(shared.now());
        context.add("aws:RequestedRegion", [&view.in_region(region.as_ref()).scope().region]);
        context.add("aws:ResourceAccount", [&view.scope().account]);
        context.set("sts:RoleSessionName", request.role_session_name());
        context.set("aws:SecureTransport", origin.is_secure.to_string());
        context.set_all("aws:SourceIp", origin.ip.map(|ip| ip.to_canonical().to_string()));
        let current = shared.installation().await?;
        let role = current.role_by_arn(request.role_arn()).filter(|role| {
            allows(&role.trust, &visitor, context)
                && !refuses_web_identities(current.grace(), &role.trust, role.created_at)
        });
        let role =
            role.ok_or_else(|| denied(&format!("Not authorized to perform {WEB_IDENTITY}. {TRUST_RULE}")))?;
        check_web_role(&role.name, request.role_arn(), &current, record.as_ref())?;
        let mut assumed = session::new(request.role_arn(), request.role_session_name(), &current)?;
        session::add_policies(&mut assumed, request.policy.as_deref(), &request.policy_arns, &current)?;
        assumed.identity_keys = visitor.session_keys();
        let seconds = session::seconds(request.duration_seconds, &assumed, false, &current)?;
        let (credentials, assumed_role_user) = shared.assume(Claims::default(), assumed, seconds, &current);
        let provider = Some(arn);
        Ok(Response::new(pb::AssumeRoleWithWebIdentityResponse {
            credentials,
            assumed_role_user,
            subject,
            provider,
            audience,
        }))
    }
}

/// Checks that a web identity may assume the role. A role without a policy has administrator rights, so assuming such a
/// role is denied. If the role is in audit mode, the denial is only recorded.
fn check_web_role(
    name: &str,
    arn: &str,
    view: &Installation,
    record: Option<&CallRecord>,
) -> Result<(), Error> {
    if view.enforced_mode(name) == Mode::Enforced {
        return Ok(());
    }
    let reason = "because the role has no policy, and only an administrator may assume such a role";
    let verdict = if view.role_mode(name) == Mode::Audit { Verdict::WouldDeny } else { Verdict::Denied };
    if let Some(record) = record {
        let (action, resource) = (WEB_IDENTITY.to_owned(), arn.to_owned());
        record.add_role_check(name, ActionCheck { action, resource, verdict, reason: reason.to_owned() });
    }
    if verdict == Verdict::Denied {
        return Err(denied(&format!(
            "Not authorized to perform {WEB_IDENTITY} {reason}. Attach a policy to it."
        )));
    }
    Ok(())
}

// === impl Shared ===

impl Shared {
    /// Issues credentials for a role session, and returns them with the session's `AssumedRoleUser`.
    fn assume(
        &self,
        base: Claims,
        role_session: RoleSession,
        seconds: i32,
        view: &Installation,
    ) -> (Option<pb::Credentials>, Option<pb::AssumedRoleUser>) {
        let user = session::user(&role_session, view.scope());
        let until_unix_ms = self.parts.clock.host().unix_ms() + i64::from(seconds) * 1_000;
        (
            Some(self.credentials(Claims {
                assumed: Some(role_session),
                until_unix_ms,
                issued_unix_ms: None,
                ..base
            })),
            Some(user),
        )
    }

    fn credentials(&self, claims: Claims) -> pb::Credentials {
        let expiration = Some(Timestamp::from_unix_ms(claims.until_unix_ms).to_message());
        let made = self.authenticator.issue(claims, &self.parts.entropy);
        pb::Credentials {
            access_key_id: Some(made.access_key_id),
            secret_access_key: Some(made.secret),
            session_token: Some(made.token),
            expiration,
        }
    }
}

fn denied(text: &str) -> Error {
    ApiError::new(Exception::AccessDenied, text).into()
}

fn caller<T>(request: &Request<T>) -> Result<Principal, Error> {
    let principal = request.extensions().get::<Principal>().cloned();
    Ok(principal.ok_or(Unauthenticated::NoPrincipal)?)
}
