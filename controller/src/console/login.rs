//! Console logins. The login cookie holds temporary credentials for an access key, like those that STS issues.
//!
//! Scripts cannot read the cookie. Its session token is encrypted with the key that all controllers share, so any
//! controller accepts it, even after a restart. It is valid for twelve hours, or until the access key is revoked. The
//! cookie of a single sign-on ends with its stored session.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use berth_raft::unavailable::Unavailable;
use berth_state::state::Installation;
use berth_types::core::time::Timestamp;
use berth_types::iam::preset::Preset;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use parking_lot::Mutex;
use serde::Deserialize;
use subtle::ConstantTimeEq as _;
use tonic::transport::server::TcpConnectInfo;

use super::{Console, error_response, json_response, origin, sso, text};
use crate::api::auth::{self, Principal};
use crate::api::authorization::has_administrator_rights;
use crate::api::error::{Error, IntoStatus as _};
use crate::limits::{LOGIN_ADDRESSES, LOGIN_ATTEMPTS, LOGIN_DURATION, LOGIN_PERIOD};
use crate::protocol::Transport;
use crate::protocol::direct::Fault;

/// The failed logins by client address and period, and the login links that have been used.
#[derive(Default)]
pub(super) struct LoginAttempts {
    failed: Mutex<BTreeMap<(i64, IpAddr), u32>>,
    used: Mutex<BTreeMap<String, i64>>,
}

/// The credentials in a login request.
#[derive(Deserialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum LoginRequest {
    /// An access key and its secret.
    Key { access_key_id: String, secret_access_key: String },
    /// A token signed with an access key, which `berth console` puts into the URL that it opens. A controller accepts
    /// it only once.
    Link { token: String },
    /// The ticket of a single sign-on, and the query string of the provider's redirect.
    Provider { ticket: String, callback_query: String },
    /// Another role of the person who is logged in.
    Role { role: String },
}

/// Verifies the credentials in the request, and sets the login cookie.
pub(super) async fn login(State(console): State<Arc<Console>>, request: Request) -> Response {
    let (request, body) = request.into_parts();
    let from = request.extensions.get::<TcpConnectInfo>().and_then(|from| from.remote_addr());
    let from = from.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |from| from.ip());
    let entered = async {
        origin::check_change(&request.headers)?;
        let now = console.clock.unix_ms();
        console.attempts.check(from, now)?;
        let body = console.anonymous_body_budget.collect(body).await?;
        let proof =
            serde_json::from_slice(&body.bytes).map_err(|error| Fault::malformed(error.to_string()))?;
        let key = if let LoginRequest::Key { access_key_id, .. } = &proof {
            Some(access_key_id.clone())
        } else {
            None
        };
        let entered = console
            .verify_login(proof, &request.headers, from, now)
            .await
            .inspect_err(|_| console.attempts.record_failure(from, now));
        console.trail.console_login(entered.as_ref().map_err(|fault| (key.as_deref(), fault.name.as_str())));
        entered
    };
    match entered.await {
        Ok(principal) => {
            let cookie = console.cookie_for(&principal, &request.headers);
            with_cookie(json_response(StatusCode::OK, console.session_json(&principal)), cookie)
        }
        Err(fault) => error_response(StatusCode::UNAUTHORIZED, &fault),
    }
}

/// Clears the login cookie, and ends the session of a single sign-on.
pub(super) async fn logout(State(console): State<Arc<Console>>, headers: HeaderMap) -> Response {
    if let Err(fault) = origin::check_change(&headers) {
        return error_response(StatusCode::FORBIDDEN, &fault);
    }
    let ended = match console.current_principal(&headers).await {
        Ok(principal) => auth::login::end(console.handlers.shared(), &principal).await.map_err(sso::fault),
        Err(_) => Ok(()),
    };
    let response = match ended {
        Ok(()) => json_response(StatusCode::OK, "{}"),
        Err(fault) => error_response(fault.status(), &fault),
    };
    with_cookie(response, console.cookie("", 0, &headers))
}

/// Describes the logged-in user.
pub(super) async fn session(State(console): State<Arc<Console>>, headers: HeaderMap) -> Response {
    match console.current_principal(&headers).await {
        Ok(principal) => json_response(StatusCode::OK, console.session_json(&principal)),
        Err(fault) => unauthenticated_response(&fault),
    }
}

/// Returns the response to a request without a valid login: 401, unless the check itself failed with a server error.
pub(super) fn unauthenticated_response(fault: &Fault) -> Response {
    let status = Some(fault.status()).filter(StatusCode::is_server_error);
    error_response(status.unwrap_or(StatusCode::UNAUTHORIZED), fault)
}

fn with_cookie(mut response: Response, cookie: String) -> Response {
    let cookie = HeaderValue::from_str(&cookie).expect("the cookie contains only visible ASCII");
    response.headers_mut().insert(header::SET_COOKIE, cookie);
    response
}

/// Returns what to call the holder of an access key: its IAM user, its description or its preset role.
fn display_name<'a>(access_key_id: &str, view: &'a Installation) -> Option<&'a str> {
    let key = view.access_key(access_key_id)?;
    match key.user.as_deref() {
        // A user that was created together with its key is named after the key's id.
        Some(user) if user != key.id => Some(user),
        _ if !key.description.is_empty() => Some(key.description.as_str()),
        user => Preset::of(view.user(user?)?, view.scope()).map(|(preset, _)| preset.name()),
    }
}

fn invalid_credentials() -> Fault {
    Fault::new("UnrecognizedClientException", "The access key ID or secret access key is incorrect.")
}

// === impl Console ===

impl Console {
    /// Returns the logged-in user, by verifying the login cookie.
    pub(super) fn principal(&self, headers: &HeaderMap) -> Result<Principal, Fault> {
        if self.feed.view().cluster_id().is_empty() {
            let early = Unavailable("this controller has not joined its cluster yet".into());
            return Err(Fault::from(&Error::from(early).into_status()));
        }
        let Some((id, secret, token)) = self.cookie_parts(headers) else {
            return Err(Fault::new("UnrecognizedClientException", "You are not logged in."));
        };
        let held = self.authenticator.credentials(id, Some(token), self.clock.unix_ms());
        let rejected =
            |fault: &Fault| self.trail.unauthenticated(None, Some(id), &fault.name, &self.request_id());
        let held = held.map_err(|error| Fault::from(&error.into_status())).inspect_err(rejected)?;
        // Require the secret access key too. The session token alone does not prove a login, because clients send it
        // with every signed request, whereas they never send the secret.
        let is_right: bool = held.secret.as_bytes().ct_eq(secret.as_bytes()).into();
        is_right.then_some(held.principal).ok_or_else(invalid_credentials).inspect_err(rejected)
    }

    /// Like [`Self::principal`], but waits for a login that another controller has only just stored.
    pub(super) async fn current_principal(&self, headers: &HeaderMap) -> Result<Principal, Fault> {
        if let Some((id, _, token)) = self.cookie_parts(headers) {
            let check = || self.authenticator.credentials(id, Some(token), self.clock.unix_ms());
            drop(self.authenticator.retry_if_unknown(check).await);
        }
        self.principal(headers)
    }

    /// Returns the access key id, the secret and the session token in the login cookie.
    fn cookie_parts<'h>(&self, headers: &'h HeaderMap) -> Option<(&'h str, &'h str, &'h str)> {
        let name = self.cookie_name();
        let mut cookies =
            text(headers, header::COOKIE)?.split("; ").filter_map(|cookie| cookie.split_once('='));
        let mut parts = cookies.find(|(other, _)| *other == name)?.1.splitn(3, '.');
        Some((parts.next()?, parts.next()?, parts.next()?))
    }

    async fn verify_login(
        &self,
        login_request: LoginRequest,
        headers: &HeaderMap,
        from: IpAddr,
        now_unix_ms: i64,
    ) -> Result<Principal, Fault> {
        match login_request {
            LoginRequest::Key { access_key_id, secret_access_key } => {
                let held = self.authenticator.credentials(access_key_id.trim(), None, now_unix_ms);
                let held = held.map_err(|_| invalid_credentials())?;
                let given = secret_access_key.trim().as_bytes();
                let is_right: bool = held.secret.as_bytes().ct_eq(given).into();
                if is_right { Ok(held.principal) } else { Err(invalid_credentials()) }
            }
            LoginRequest::Provider { ticket, callback_query } => {
                self.complete_login(ticket, callback_query, from).await
            }
            LoginRequest::Role { role } => self.switch_role(&role, headers),
            LoginRequest::Link { token } => {
                let principal = self.authenticator.principal(&token);
                let principal = principal.map_err(|error| Fault::from(&error.into_status()))?;
                let used = || Fault::new("ExpiredTokenException", "This login link has already been used.");
                self.attempts.consume_token(token, now_unix_ms).then_some(principal).ok_or_else(used)
            }
        }
    }

    fn cookie_for(&self, principal: &Principal, headers: &HeaderMap) -> String {
        let now = Timestamp::from_unix_ms(self.clock.unix_ms());
        let own = principal.temporary.as_deref().cloned();
        let mut claims = own.unwrap_or_else(|| principal.claims_until(now.plus(LOGIN_DURATION)));
        if let Some(assumed) = &mut claims.assumed {
            assumed.may_switch = true;
        }
        let duration_s = claims.until_unix_ms.saturating_sub(now.unix_ms()) / 1_000;
        let made = self.authenticator.issue(claims, &self.entropy);
        let value = format!("{}.{}.{}", made.access_key_id, made.secret, made.token);
        self.cookie(&value, duration_s, headers)
    }

    fn cookie(&self, value: &str, seconds: i64, headers: &HeaderMap) -> String {
        let is_secure =
            self.transport == Transport::Tls || text(headers, "x-forwarded-proto") == Some("https");
        let secure = if is_secure { "; Secure" } else { "" };
        let name = self.cookie_name();
        format!("{name}={value}; Path=/console; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}")
    }

    /// Returns a cookie name that is unique to this installation. Browsers share cookies between the ports of a host,
    /// which may run several installations.
    fn cookie_name(&self) -> String {
        let view = self.feed.view();
        let cluster: String =
            view.cluster_id().chars().filter(char::is_ascii_alphanumeric).take(12).collect();
        format!("berth-{cluster}")
    }

    fn session_json(&self, principal: &Principal) -> String {
        let (view, names) = (self.feed.view(), self.regions.names());
        let regions: Vec<&str> = names.split(", ").filter(|name| *name != "*").collect();
        let login = principal.login();
        let roles =
            login.and_then(|it| Some(view.login_provider()?.roles(view.login_sessions().get(&it.id)?)));
        serde_json::json!({
            "accessKeyId": principal.access_key_id,
            "arn": principal.arn(view.scope()),
            "name": login.map(|it| it.name.as_str()).or_else(|| display_name(&principal.access_key_id, &view)),
            "role": login.map(|it| &it.role),
            "roles": roles,
            "isAdministrator": has_administrator_rights(principal, &view),
            "isStrict": view.is_strict(),
            "auditedRoles": view.audited_roles().len(),
            "region": view.scope().region,
            "regions": regions,
            "version": env!("CARGO_PKG_VERSION"),
        })
        .to_string()
    }
}

// === impl LoginAttempts ===

impl LoginAttempts {
    /// Rejects a login from an address that has failed too often in the current period.
    fn check(&self, from: IpAddr, now_unix_ms: i64) -> Result<(), Fault> {
        let failed = self.failed.lock().get(&(period(now_unix_ms), from)).copied().unwrap_or_default();
        if failed < LOGIN_ATTEMPTS { Ok(()) } else { Err(Fault::too_many("login attempts")) }
    }

    fn record_failure(&self, from: IpAddr, now_unix_ms: i64) {
        let (mut failed, now) = (self.failed.lock(), period(now_unix_ms));
        failed.retain(|(then, _), _| *then == now);
        *failed.entry((now, from)).or_default() += 1;
        if failed.len() > LOGIN_ADDRESSES {
            failed.pop_first();
        }
    }

    /// Records a login token as used, and returns whether this was its first use. The record is kept until after the
    /// token has expired.
    fn consume_token(&self, token: String, now_unix_ms: i64) -> bool {
        let (mut used, now) = (self.used.lock(), period(now_unix_ms));
        used.retain(|_, then| *then + RETAINED_PERIODS >= now);
        used.insert(token, now).is_none()
    }
}

/// Used login tokens are remembered for an hour. A token is valid for only a minute or two, including clock skew.
const RETAINED_PERIODS: i64 = 60;

fn period(now_unix_ms: i64) -> i64 {
    now_unix_ms.div_euclid(i64::try_from(LOGIN_PERIOD.as_millis()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_failed_logins_block_the_address_for_a_period() {
        let (attempts, from) = (LoginAttempts::default(), IpAddr::from([10, 0, 0, 1]));
        for _ in 0..LOGIN_ATTEMPTS {
            assert!(attempts.check(from, 0).is_ok());
            attempts.record_failure(from, 0);
        }
        assert!(attempts.check(from, 59_999).is_err());
        assert!(attempts.check(IpAddr::from([10, 0, 0, 2]), 0).is_ok(), "others do not");
        assert!(attempts.check(from, 60_000).is_ok());
    }

    #[test]
    fn a_login_link_works_only_once() {
        let attempts = LoginAttempts::default();
        assert!(attempts.consume_token("a".to_owned(), 0));
        assert!(!attempts.consume_token("a".to_owned(), 90_000));
        assert!(attempts.consume_token("b".to_owned(), 0));
    }
}
