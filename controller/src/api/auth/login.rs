//! Logins with the identity provider, for the CLI and the console (docs/design/authentication.md).
//!
//! The controllers are the OIDC client, so its secret and the provider's tokens never leave them. Between the two steps
//! of a login, the caller holds a sealed ticket that any controller can open.

use std::net::IpAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use berth_process::oidc::{self, Attempt, Callback, Tokens};
use berth_proto::admin::v1 as pb;
use berth_state::state::View;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::time::Timestamp;
use berth_types::iam::limits::LOGIN_GRACE;
use berth_types::iam::login::{Command, Provider, Session};
use berth_validation::iam::login as validate;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Claims, Principal};
use crate::api::error::Error;
use crate::api::handlers::Shared;

pub(crate) mod limit;
pub(crate) mod provider;
pub(crate) mod role;

use provider::{Failure, Remote};

const TICKET_SUBJECT: &str = "login ticket";
/// The time that a person has to log in at the provider.
const TICKET_S: u32 = 900;
/// Source: RFC 8628, sections 3.2 and 3.4.
const DEFAULT_INTERVAL_S: u32 = 5;
const DEVICE_GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";

/// The result of the second step of a login.
pub(crate) enum Progress {
    /// The person has not approved the device yet.
    Pending {
        slow_down: bool,
    },
    Completed(Box<Completed>),
}

/// A new session.
pub(crate) struct Completed {
    pub(crate) session: Session,
    pub(crate) claims: Claims,
    pub(crate) principal: Principal,
    /// The state with the provider that accepted the person.
    pub(crate) view: View,
}

#[derive(Serialize, Deserialize)]
struct Ticket {
    session_id: String,
    issuer: String,
    until: Timestamp,
    flow: Flow,
}

#[derive(Serialize, Deserialize)]
enum Flow {
    Browser {
        redirect_uri: String,
        attempt: Attempt,
    },
    Device {
        code: String,
        /// The PKCE code verifier, and how the provider took the client secret. Older controllers set neither.
        verifier: Option<String>,
        posts_secret: Option<bool>,
    },
}

/// Starts a login in a browser, or with a device code if `redirect_uri` is empty.
pub(crate) async fn start(
    shared: &Shared,
    redirect_uri: &str,
    from: Option<IpAddr>,
) -> Result<pb::StartLoginResponse, Error> {
    shared.login_limit.admit(from)?;
    let (view, entropy) = (shared.installation().await?, &shared.parts.entropy);
    let provider = validate::provider(&view)?;
    let remote = Remote::new(shared, provider)?;
    let (flow, response) = if redirect_uri.is_empty() {
        start_device(&remote, provider, Attempt::new(entropy)).await?
    } else {
        validate::check_redirect(redirect_uri, provider)?;
        let (attempt, endpoint) = (Attempt::new(entropy), &provider.authorization_endpoint);
        let url = remote.client().authorization_url(
            endpoint,
            redirect_uri,
            &provider.scope,
            &attempt,
            offline_access(provider),
        );
        let response = pb::StartLoginResponse {
            url,
            state: attempt.state.clone(),
            expires_in_seconds: TICKET_S,
            ..Default::default()
        };
        (Flow::Browser { redirect_uri: redirect_uri.to_owned(), attempt }, response)
    };
    let ticket = Ticket {
        session_id: format!("login-{:032x}", entropy.u128()),
        issuer: provider.issuer.clone(),
        until: shared.now().plus(Duration::from_secs(response.expires_in_seconds.into())),
        flow,
    };
    let ticket = serde_json::to_string(&ticket).expect("strings and numbers always serialise to JSON");
    let ticket = URL_SAFE_NO_PAD.encode(shared.authenticator.seal(TICKET_SUBJECT, &ticket, entropy));
    Ok(pb::StartLoginResponse { ticket, ..response })
}

/// Exchanges the code of a login for the person's identity, and stores their session.
pub(crate) async fn complete(
    shared: &Shared,
    request: &pb::CompleteLoginRequest,
    from: Option<IpAddr>,
) -> Result<Progress, Error> {
    shared.login_limit.admit(from)?;
    let expired =
        || ApiError::new(Exception::InvalidIdentityToken, "This login attempt has expired. Start again.");
    let ticket =
        open(shared, &request.ticket).filter(|ticket| shared.now() < ticket.until).ok_or_else(expired)?;
    let view = shared.installation().await?;
    let provider =
        Some(validate::provider(&view)?).filter(|it| it.issuer == ticket.issuer).ok_or_else(expired)?;
    let remote = Remote::new(shared, provider)?;
    let (tokens, nonce) = match exchange(&remote, provider, &ticket.flow, &request.callback_query).await {
        Ok(exchanged) => exchanged,
        Err(failure) => {
            return match failure.code() {
                Some("authorization_pending") => Ok(Progress::Pending { slow_down: false }),
                Some("slow_down") => Ok(Progress::Pending { slow_down: true }),
                Some("expired_token") => Err(expired().into()),
                _ => Err(failure.into()),
            };
        }
    };
    let mut session = Session { id: ticket.session_id, created_at: shared.now(), ..Session::default() };
    remote.keep_refresh_token(&mut session, &tokens)?;
    remote.identify(&mut session, &tokens, nonce).await?;
    let duration = Duration::from_secs(provider.session_s.into());
    // Without a refresh token, Berth would not learn that the provider has disabled the person.
    let duration = if session.sealed_refresh_token.is_empty() { duration.min(LOGIN_GRACE) } else { duration };
    session.expires_at = session.created_at.plus(duration);
    let claims = role::claims(&session, &request.role, &view)?;
    let (issuer, client_id) = (provider.issuer.clone(), provider.client_id.clone());
    let command = Command::OpenSession { issuer, client_id, session: Box::new(session.clone()) };
    shared.commit(validate::command(command)).await?;
    let principal = shared.authenticator.principal_of_claims(claims.clone())?;
    Ok(Progress::Completed(Box::new(Completed { session, claims, principal, view: View::clone(&view) })))
}

/// Ends the session of a person. It does nothing for other principals.
pub(crate) async fn end(shared: &Shared, principal: &Principal) -> Result<(), Error> {
    if let Some(login) = principal.login() {
        let view = shared.parts.consensus.view();
        shared.commit(validate::command(Command::EndSessions(vec![login.id.clone()]))).await?;
        // Providers may end all of a person's tokens with one, so only the last session revokes its token.
        let sessions = view.login_sessions();
        let last = sessions
            .get(&login.id)
            .filter(|own| sessions.values().filter(|it| it.subject == own.subject).count() == 1);
        if let Some((provider, session)) = view.login_provider().zip(last)
            && let Err(error) = Box::pin(async { Remote::new(shared, provider)?.revoke(session).await }).await
        {
            tracing::info!(person = session.name, %error, "the provider did not revoke the token of an ended session");
        }
    }
    Ok(())
}

/// Returns the parameters that make a provider issue a refresh token (OpenID Connect Core, section 11).
pub(crate) fn offline_access(provider: &Provider) -> &'static [(&'static str, &'static str)] {
    match provider.issuer.as_str() {
        "https://accounts.google.com" => &[("access_type", "offline"), ("prompt", "consent")],
        // Entra ID needs no prompt, and fails it where only administrators may consent.
        issuer if issuer.starts_with("https://login.microsoftonline.com/") => &[],
        _ if provider.scope.split(' ').any(|scope| scope == "offline_access") => &[("prompt", "consent")],
        _ => &[],
    }
}

async fn start_device(
    remote: &Remote<'_>,
    provider: &Provider,
    attempt: Attempt,
) -> Result<(Flow, pb::StartLoginResponse), Failure> {
    let text = "The identity provider has no device flow. Use `berth login --browser`.";
    let endpoint = provider.device_endpoint.as_ref().ok_or_else(|| ApiError::invalid(text))?;
    let challenge = attempt.challenge();
    let fields = [
        ("scope", provider.scope.as_str()),
        ("code_challenge", &challenge),
        ("code_challenge_method", "S256"),
    ];
    let request = |posts_secret| oidc::Client { posts_secret, ..remote.client() }.post(endpoint, &fields);
    // Dex reads the client only from the form, and reports that it is missing only in the browser.
    let (given, posts_secret): (Value, _) = match remote.send(request(true)?).await {
        Err(Failure::Protocol(_)) if !provider.posts_secret => (remote.send(request(false)?).await?, false),
        given => (given?, true),
    };
    let text =
        |name: &str| given[name].as_str().filter(|text| !text.contains(char::is_control)).map(str::to_owned);
    let seconds = |name: &str| {
        given[name].as_u64().and_then(|it| u32::try_from(it).ok()).map(|it| it.clamp(1, TICKET_S))
    };
    // The last name is Google's.
    let url =
        ["verification_uri_complete", "verification_uri", "verification_url"].into_iter().find_map(text);
    let response = pb::StartLoginResponse {
        url: url.ok_or(oidc::Error::Malformed)?,
        user_code: text("user_code").ok_or(oidc::Error::Malformed)?,
        interval_seconds: seconds("interval").unwrap_or(DEFAULT_INTERVAL_S),
        expires_in_seconds: seconds("expires_in").unwrap_or(TICKET_S),
        ..Default::default()
    };
    let code = text("device_code").ok_or(oidc::Error::Malformed)?;
    Ok((Flow::Device { code, verifier: Some(attempt.verifier), posts_secret: Some(posts_secret) }, response))
}

/// Returns the provider's tokens, and the nonce that the ID token must have.
async fn exchange<'f>(
    remote: &Remote<'_>,
    provider: &Provider,
    flow: &'f Flow,
    query: &str,
) -> Result<(Tokens, Option<&'f str>), Failure> {
    let (client, endpoint) = (remote.client(), &provider.token_endpoint);
    let (request, nonce) = match flow {
        Flow::Browser { redirect_uri, attempt } => {
            let callback = Callback::parse(query);
            let code = callback.code(attempt, &provider.issuer, provider.announces_issuer)?;
            (client.code_request(endpoint, code, redirect_uri, attempt)?, Some(attempt.nonce.as_str()))
        }
        Flow::Device { code, verifier, posts_secret } => {
            let mut fields = vec![("grant_type", DEVICE_GRANT), ("device_code", code.as_str())];
            fields.extend(verifier.as_deref().map(|verifier| ("code_verifier", verifier)));
            let client = oidc::Client { posts_secret: posts_secret.unwrap_or(client.posts_secret), ..client };
            (client.post(endpoint, &fields)?, None)
        }
    };
    Ok((remote.send(request).await?, nonce))
}

fn open(shared: &Shared, ticket: &str) -> Option<Ticket> {
    let text = shared.authenticator.unseal_token(TICKET_SUBJECT, &URL_SAFE_NO_PAD.decode(ticket).ok()?)?;
    serde_json::from_str(&text).ok()
}
