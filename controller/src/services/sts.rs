//! Who the caller is, and credentials that end: the handlers.

use berth_model::core::arn::{Scope, fnv128};
use berth_model::core::error::{ApiError, Exception};
use berth_model::core::time::Timestamp;
use berth_model::iam::Role;
use berth_model::iam::trust::{Visitor, admits};
use berth_model::state::State;
use berth_proto::sts::v1 as pb;
use berth_proto::sts::v1::security_tokens_server::SecurityTokens;
use tonic::{Request, Response};

use crate::api::auth::oidc::{issuer, place};
use crate::api::auth::session::Temporary;
use crate::api::auth::{Assumed, Principal};
use crate::api::error::{Error, Unauthenticated};
use crate::api::handlers::{Answer, Handlers, Shared};

pub(super) mod definition;

/// Source: STS API, `GetSessionToken.DurationSeconds`.
const SECONDS: std::ops::RangeInclusive<i32> = 900..=129_600;
const DEFAULT_SECONDS: i32 = 43_200;
/// Of a role. Source: STS API, `AssumeRole.DurationSeconds`.
const LEAST_ROLE_SECONDS: i32 = 900;
const MOST_ROLE_SECONDS: i32 = 43_200;
const DEFAULT_ROLE_SECONDS: i32 = 3_600;
/// Characters of a session's name. Source: STS API, `AssumeRole.RoleSessionName`.
const SESSION_NAME: std::ops::RangeInclusive<usize> = 2..=64;

impl SecurityTokens for Handlers {
    async fn get_caller_identity(
        &self,
        request: Request<pb::GetCallerIdentityRequest>,
    ) -> Answer<pb::GetCallerIdentityResponse> {
        let principal = caller(&request)?;
        let view = self.shared().parts.consensus.view();
        Ok(Response::new(pb::GetCallerIdentityResponse {
            user_id: Some(match &principal.task {
                Some(task) => format!("{}:{}", principal.access_key_id, task.task_id),
                None => principal.access_key_id.to_string(),
            }),
            account: Some(view.scope().account.clone()),
            arn: Some(principal.arn(view.scope())),
        }))
    }

    async fn get_session_token(
        &self,
        request: Request<pb::GetSessionTokenRequest>,
    ) -> Answer<pb::GetSessionTokenResponse> {
        let principal = caller(&request)?;
        if principal.is_vouched_for() {
            return Err(denied("Cannot call GetSessionToken with session credentials").into());
        }
        let seconds = request.into_inner().duration_seconds.unwrap_or(DEFAULT_SECONDS);
        if !SECONDS.contains(&seconds) {
            let (least, most) = (SECONDS.start(), SECONDS.end());
            let text = format!("DurationSeconds is {seconds}; it must be between {least} and {most}.");
            return Err(Error::from(ApiError::invalid(text)).into());
        }
        let shared = self.shared();
        let until_unix_ms = shared.parts.clock.unix_ms() + i64::from(seconds) * 1_000;
        let made = shared.authenticator.issue_session(
            &principal.access_key_id,
            until_unix_ms,
            &shared.parts.entropy,
        );
        let credentials = Some(credentials(made, until_unix_ms));
        Ok(Response::new(pb::GetSessionTokenResponse { credentials }))
    }

    async fn assume_role(&self, request: Request<pb::AssumeRoleRequest>) -> Answer<pb::AssumeRoleResponse> {
        let principal = caller(&request)?;
        let request = request.into_inner();
        let shared = self.shared();
        let view = shared.linearized_view(None).await?;
        no_policies(request.policy.as_ref(), &request.policy_arns)?;
        if request.token_code.is_some() {
            let text =
                "MultiFactorAuthentication failed, unable to validate MFA code: no devices are known here.";
            return Err(denied(text).into());
        }
        // A role that nobody keeps can be assumed like one that is: task definitions name such, too.
        let name = role_name(request.role_arn(), view.scope())?;
        let kept = role_of(request.role_arn(), &view);
        let most = if principal.session.is_some() { DEFAULT_ROLE_SECONDS } else { most_seconds(kept) };
        let asked = Asked {
            role: name,
            kept,
            session: request.role_session_name(),
            seconds: request.duration_seconds,
        };
        let parent = (!principal.is_vouched_for()).then_some(&*principal.access_key_id);
        if parent.is_none() && kept.is_none() {
            return Err(denied("A web identity session can only assume an existing role.").into());
        }
        let (credentials, assumed_role_user) = shared.assume(parent, &asked, most, view.scope())?;
        let source_identity = request.source_identity;
        Ok(Response::new(pb::AssumeRoleResponse { credentials, assumed_role_user, source_identity }))
    }

    async fn assume_role_with_web_identity(
        &self,
        request: Request<pb::AssumeRoleWithWebIdentityRequest>,
    ) -> Answer<pb::AssumeRoleWithWebIdentityResponse> {
        let request = request.into_inner();
        let shared = self.shared();
        // What strangers ask costs the others nothing: this controller's own state will do.
        let view = shared.parts.consensus.view();
        no_policies(request.policy.as_ref(), &request.policy_arns)?;
        let (token, invalid) = (request.web_identity_token(), Exception::InvalidIdentityToken);
        let issuer = issuer(token).ok_or_else(|| {
            Error::from(ApiError::new(invalid, "The ID Token provided is not a valid JWT."))
        })?;
        let provider = view.identity_provider(place(&issuer)).ok_or_else(|| {
            let text = format!("No OpenIDConnect provider found in your account for {issuer}");
            Error::from(ApiError::new(invalid, text))
        })?;
        let now = shared.parts.clock.unix_ms();
        let claims = shared.providers.check(token, provider, now).await.map_err(Error::from)?;
        let first = |name: &str| claims.get(name).and_then(|all| all.first()).cloned();
        let (subject, audience) = (first("sub"), first("aud"));
        let arn = view.scope().identity_provider(&provider.place);
        let visitor = Visitor { provider: &arn, place: &provider.place, claims };
        let mut context = berth_model::iam::policy::Context::default();
        context.set_time(shared.now());
        let role = role_of(request.role_arn(), &view).filter(|role| admits(&role.trust, &visitor, context));
        let role = role.ok_or_else(|| denied("Not authorized to perform sts:AssumeRoleWithWebIdentity"))?;
        let asked = Asked {
            role: &role.name,
            kept: Some(role),
            session: request.role_session_name(),
            seconds: request.duration_seconds,
        };
        let (credentials, assumed_role_user) =
            shared.assume(None, &asked, most_seconds(Some(role)), view.scope())?;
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

/// A session of a role.
struct Asked<'a> {
    role: &'a str,
    /// If it is known here.
    kept: Option<&'a Role>,
    session: &'a str,
    seconds: Option<i32>,
}

// === impl Shared ===

impl Shared {
    /// Credentials of a session, and who their holder is.
    fn assume(
        &self,
        parent: Option<&str>,
        asked: &Asked<'_>,
        most: i32,
        scope: &Scope,
    ) -> Result<(Option<pb::Credentials>, Option<pb::AssumedRoleUser>), Error> {
        let session = asked.session;
        let is_allowed = |char: char| char.is_ascii_alphanumeric() || "_=,.@-".contains(char);
        if !SESSION_NAME.contains(&session.len()) || !session.chars().all(is_allowed) {
            let (least, most) = (SESSION_NAME.start(), SESSION_NAME.end());
            let text = format!(
                "Value '{session}' at 'roleSessionName' failed to satisfy constraint: {least} to {most} letters, digits and _=,.@-"
            );
            return Err(ApiError::invalid(text).into());
        }
        let seconds = asked.seconds.unwrap_or(DEFAULT_ROLE_SECONDS);
        if seconds > most {
            let text = "The requested DurationSeconds exceeds the MaxSessionDuration set for this role.";
            return Err(ApiError::invalid(text).into());
        }
        if seconds < LEAST_ROLE_SECONDS {
            let text = format!("DurationSeconds is {seconds}; it must be at least {LEAST_ROLE_SECONDS}.");
            return Err(ApiError::invalid(text).into());
        }
        let id = asked.kept.map_or_else(|| id_of(asked.role), |role| role.id.clone());
        let assumed = Assumed {
            role: asked.role.to_owned(),
            role_id: asked.kept.map(|role| role.id.clone()),
            session: session.to_owned(),
        };
        let until_unix_ms = self.parts.clock.unix_ms() + i64::from(seconds) * 1_000;
        let made = self.authenticator.issue_role_session(parent, assumed, until_unix_ms, &self.parts.entropy);
        let (partition, account, role) = (&scope.partition, &scope.account, asked.role);
        let user = pb::AssumedRoleUser {
            assumed_role_id: Some(format!("{id}:{session}")),
            arn: Some(format!("arn:{partition}:sts::{account}:assumed-role/{role}/{session}")),
        };
        Ok((Some(credentials(made, until_unix_ms)), Some(user)))
    }
}

fn credentials(made: Temporary, until_unix_ms: i64) -> pb::Credentials {
    pb::Credentials {
        access_key_id: Some(made.access_key_id),
        secret_access_key: Some(made.secret),
        session_token: Some(made.token),
        expiration: Some(Timestamp::from_unix_ms(until_unix_ms).to_message()),
    }
}

/// What a session may do is what its holder may: it cannot be less.
fn no_policies(policy: Option<&String>, arns: &[pb::PolicyDescriptor]) -> Result<(), Error> {
    if policy.is_none() && arns.is_empty() {
        return Ok(());
    }
    let text =
        "Policy and PolicyArns: what a session may do is enforced nowhere here, so it cannot be bounded.";
    Err(ApiError::new(Exception::UnsupportedFeature, text).into())
}

fn denied(text: &str) -> Error {
    ApiError::new(Exception::AccessDenied, text).into()
}

/// The name of the role that an ARN of this account is of.
fn role_name<'a>(arn: &'a str, scope: &Scope) -> Result<&'a str, Error> {
    let here = scope.role("/", "");
    let name = arn.strip_prefix(here.as_str()).and_then(|path| path.rsplit('/').next());
    name.filter(|name| !name.is_empty()).ok_or_else(|| {
        ApiError::invalid(format!("{arn} is invalid: a role of this account is {here}NAME")).into()
    })
}

/// The role of an ARN, if it is kept.
fn role_of<'a>(arn: &str, view: &'a State) -> Option<&'a Role> {
    view.roles().find(|role| view.scope().role(&role.path, &role.name) == arn)
}

fn most_seconds(role: Option<&Role>) -> i32 {
    role.and_then(|role| i32::try_from(role.max_session_s).ok()).unwrap_or(MOST_ROLE_SECONDS)
}

/// The id of a role that nobody keeps: always the same.
fn id_of(role: &str) -> String {
    format!("AROA{}", &format!("{:032X}", fnv128(role.as_bytes()))[..17])
}

fn caller<T>(request: &Request<T>) -> Result<Principal, Error> {
    let principal = request.extensions().get::<Principal>().cloned();
    Ok(principal.ok_or(Unauthenticated::NoPrincipal)?)
}
