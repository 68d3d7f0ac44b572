//! Logs users in before a rule's action runs. Source: ELB user guide, "Authenticate users using an Application Load
//! Balancer".
//!
//! The browser carries all state, encrypted, so any proxy can serve any step.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use berth_process::oidc::{Attempt, Callback, Client};
use berth_proto::traffic::v1 as wire;
use http::header::{CACHE_CONTROL, LOCATION, SET_COOKIE};
use http::request::Parts;
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use prost::Message as _;
use ring::digest::{SHA256, digest};

use crate::balancing::routes::{Listener, Routes};
use crate::balancing::rule::{Rule, host};
use crate::http::cookie;
use crate::http::session::{Cipher, read_cookies, secure_cookie, write_cookies};
use crate::limits::{LOGIN_TARGET_BYTES, LOGIN_TIMEOUT};
use crate::server::response::{ResponseBody, local_response};
use crate::traffic::Traffic;

const CALLBACK: &str = "/oauth2/idpresponse";
/// Binds a login to the browser that started it.
const NONCE_COOKIE: &str = "__Host-AWSALBAuthNonce";
/// How long a browser keeps the cookies of a short session, so that `deny` can tell an expired session from none.
const COOKIE_S: i64 = 604_800;
const LOGIN_S: i64 = LOGIN_TIMEOUT.as_secs().cast_signed();

pub(super) enum Verdict {
    /// The rule's action runs.
    Pass(Option<Box<User>>),
    Respond(Box<Response<ResponseBody>>),
}

/// A user who is logged in.
pub(super) struct User {
    session: wire::UserSession,
    /// Empty unless the session is new or refreshed.
    cookies: Vec<HeaderValue>,
}

enum Refusal {
    Required,
    Failed(String),
    Forbidden(String),
    Unavailable(String),
    NoProvider,
}

/// One request to a listener that has logins.
struct Visit<'a> {
    traffic: &'a Traffic,
    settings: &'a wire::LoginSettings,
    head: &'a Parts,
    /// The requested host and port.
    authority: String,
    now_s: i64,
}

/// Returns whether a request needs [`admit`]. The callback of one rule's login may match any other rule.
pub(super) fn applies(rule: &Rule, head: &Parts) -> bool {
    rule.login.is_some() || head.uri.path().starts_with("/oauth2/")
}

pub(super) async fn admit(
    traffic: &Traffic,
    (routes, listener, rule): (&Routes, &Listener, &Rule),
    head: &Parts,
) -> Verdict {
    let authority = Authority::try_from(host(head)).ok().filter(|it| !it.as_str().contains('@'));
    let verdict = match (&routes.login, authority) {
        (Some(settings), Some(authority)) => {
            let authority = authority.as_str().trim_end_matches(":443").to_ascii_lowercase();
            let visit =
                Visit { traffic, settings, head, authority, now_s: traffic.clock().unix_ms() / 1_000 };
            visit.serve(listener, rule).await
        }
        _ if rule.login.is_none() => Ok(Verdict::Pass(None)),
        (None, _) => Err(Refusal::NoProvider),
        (_, None) => Err(Refusal::Required),
    };
    verdict.unwrap_or_else(|refusal| {
        let (status, reason, text) = refusal.describe();
        listener.counters.count_error(reason);
        listener.error_counters.count(status.as_u16());
        Verdict::Respond(text_response(status, text))
    })
}

// === impl User ===

impl User {
    /// Adds the user's headers to a request. The listener's `reserved_headers` have removed the client's own.
    pub(super) fn identify(&self, headers: &mut HeaderMap) {
        let session = &self.session;
        let data =
            session.signed_claims.iter().map(|part| URL_SAFE.encode(part)).collect::<Vec<_>>().join(".");
        for (name, text) in [
            ("x-amzn-oidc-accesstoken", &session.access_token),
            ("x-amzn-oidc-data", &data),
            ("x-amzn-oidc-identity", &session.subject),
        ] {
            if let Some(mut value) = HeaderValue::from_str(text).ok().filter(|it| !it.is_empty()) {
                value.set_sensitive(true);
                headers.insert(name, value);
            }
        }
    }

    pub(super) fn set_cookies(&self, headers: &mut HeaderMap) {
        for cookie in &self.cookies {
            headers.append(SET_COOKIE, cookie.clone());
        }
        if !self.cookies.is_empty() {
            headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        }
    }
}

// === impl Refusal ===

impl Refusal {
    /// Returns the status, the `reason` label in metrics, and the response's text.
    fn describe(self) -> (StatusCode, &'static str, String) {
        let (status, reason, cause) = match self {
            Self::Required => {
                return (StatusCode::UNAUTHORIZED, "login_required", "A login is required.\n".to_owned());
            }
            Self::Failed(cause) => (StatusCode::UNAUTHORIZED, "login_failed", cause),
            Self::Forbidden(cause) => (StatusCode::FORBIDDEN, "login_forbidden", cause),
            Self::Unavailable(cause) => (StatusCode::INTERNAL_SERVER_ERROR, "login_unavailable", cause),
            Self::NoProvider => {
                let cause = "the load balancer has no identity provider with a client secret";
                (StatusCode::SERVICE_UNAVAILABLE, "login_unavailable", cause.to_owned())
            }
        };
        (status, reason, format!("The login failed: {cause}.\n"))
    }
}

// === impl Visit ===

impl Visit<'_> {
    async fn serve(&self, listener: &Listener, rule: &Rule) -> Result<Verdict, Refusal> {
        let path = self.head.uri.path();
        if let Some(key) = self.settings.documents.get(path) {
            return Ok(Verdict::Respond(text_response(StatusCode::OK, key.clone())));
        }
        // Another application on the listener may use the same path for a login of its own.
        if path == CALLBACK && (rule.login.is_some() || self.nonce().is_some()) {
            return self.finish(listener).await;
        }
        match &rule.login {
            Some(login) => self.check(login).await,
            None => Ok(Verdict::Pass(None)),
        }
    }

    async fn check(&self, login: &wire::Login) -> Result<Verdict, Refusal> {
        let cookies = read_cookies(&self.head.headers, &login.cookie_name);
        let session = self.session_cipher(login)?.open::<wire::UserSession>(&cookies);
        let (had_session, mode) = (session.is_some(), login.on_unauthenticated.as_str());
        match session.filter(|session| self.now_s < session.ends_unix_s) {
            Some(session) if self.now_s < session.valid_until_unix_s => {
                return Ok(Verdict::Pass(Some(Box::new(User { session, cookies: Vec::new() }))));
            }
            Some(session) if !session.grant.is_empty() => {
                let request = wire::AuthenticateUserRequest { grant: session.grant, ..Default::default() };
                match self.authenticate(login, request).await {
                    Ok(user) => return Ok(Verdict::Pass(Some(Box::new(user)))),
                    Err(refusal @ Refusal::Unavailable(_)) if mode != "allow" => return Err(refusal),
                    Err(_) => {}
                }
            }
            _ => {}
        }
        match mode {
            "allow" => Ok(Verdict::Pass(None)),
            "deny" if !had_session => Err(Refusal::Required),
            _ => self.start(login),
        }
    }

    /// Redirects to the provider.
    fn start(&self, login: &wire::Login) -> Result<Verdict, Refusal> {
        let (client, entropy) = (self.client(login)?, self.traffic.entropy());
        // Logins in several tabs share the cookie.
        let nonce = self.nonce().unwrap_or_else(|| format!("{:032x}", entropy.u128()));
        let target = self.head.uri.path_and_query().map(PathAndQuery::as_str);
        let mut attempt = Attempt::new(entropy);
        let pending = wire::PendingLogin {
            login: fingerprint(login),
            target: target
                .filter(|it| it.starts_with('/') && it.len() <= LOGIN_TARGET_BYTES)
                .unwrap_or("/")
                .to_owned(),
            started_unix_s: self.now_s,
            nonce: attempt.nonce.clone(),
            verifier: attempt.verifier.clone(),
        };
        attempt.state = self.state_cipher(&nonce).seal(&pending, entropy);
        let extra: Vec<_> =
            client.extra_parameters.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let public = Client { id: &client.client_id, secret: None, posts_secret: false };
        let url = public.authorization_url(
            &client.authorization_endpoint,
            &self.url(CALLBACK),
            &client.scope,
            &attempt,
            &extra,
        );
        // The cookie outlasts the login, so that a late callback is still recognised as one.
        redirect(&url, secure_cookie(NONCE_COOKIE, &nonce, COOKIE_S, same_site(login)))
    }

    /// Serves the provider's redirect.
    async fn finish(&self, listener: &Listener) -> Result<Verdict, Refusal> {
        let failed = |cause: &str| Refusal::Failed(cause.to_owned());
        let callback = Callback::parse(self.head.uri.query().unwrap_or_default());
        let state = callback.state.clone().unwrap_or_default();
        let pending = self
            .nonce()
            .and_then(|nonce| self.state_cipher(&nonce).open::<wire::PendingLogin>(state.as_bytes()));
        let pending = pending.ok_or_else(|| failed("this browser did not start it"))?;
        if self.now_s.saturating_sub(pending.started_unix_s) > LOGIN_S {
            return Err(failed("it took too long"));
        }
        let login = listener.logins().find(|login| fingerprint(login) == pending.login);
        let login = login.ok_or_else(|| failed("its settings have changed"))?;
        let client = self.client(login)?;
        let attempt = Attempt { state, nonce: pending.nonce.clone(), verifier: pending.verifier.clone() };
        let code = callback.code(&attempt, &client.issuer, client.announces_issuer);
        let code = code.map_err(|error| Refusal::Failed(error.to_string()))?.to_owned();
        let (target, redirect_uri) = (self.url(&pending.target), self.url(CALLBACK));
        let request = wire::AuthenticateUserRequest {
            code,
            redirect_uri,
            pending: Some(pending),
            ..Default::default()
        };
        redirect(&target, self.authenticate(login, request).await?.cookies)
    }

    async fn authenticate(
        &self,
        login: &wire::Login,
        mut request: wire::AuthenticateUserRequest,
    ) -> Result<User, Refusal> {
        request.login = Some(login.clone());
        let response = self.traffic.authenticate(request).await.map_err(Refusal::Unavailable)?;
        let session = match response.session {
            Some(session) => session,
            None if response.is_forbidden => return Err(Refusal::Forbidden(response.refusal)),
            None => return Err(Refusal::Failed(response.refusal)),
        };
        let text = self.session_cipher(login)?.seal(&session, self.traffic.entropy());
        let seconds = COOKIE_S.max(session.ends_unix_s.saturating_sub(self.now_s));
        let cookies = write_cookies(&login.cookie_name, &text, seconds, same_site(login));
        let cookies = cookies
            .ok_or_else(|| Refusal::Unavailable("the session is too large for its cookies".to_owned()))?;
        Ok(User { session, cookies })
    }

    fn client<'c>(&'c self, login: &'c wire::Login) -> Result<&'c wire::LoginClient, Refusal> {
        login.client.as_ref().or(self.settings.client.as_ref()).ok_or(Refusal::NoProvider)
    }

    /// A session is valid only where the same servers would have vouched for the user, under the same conditions.
    fn session_cipher(&self, login: &wire::Login) -> Result<Cipher, Refusal> {
        let client = self.client(login)?;
        let generation = client.generation.to_string();
        let place = [&self.authority, &login.load_balancer, &login.route, &login.cookie_name];
        let provider = [
            &client.issuer,
            &client.client_id,
            &client.token_endpoint,
            &client.user_info_endpoint,
            &generation,
        ];
        let context: Vec<&str> =
            place.into_iter().chain(provider).chain(&login.groups).map(String::as_str).collect();
        Ok(Cipher::new(&self.settings.cookie_key, &context))
    }

    fn state_cipher(&self, nonce: &str) -> Cipher {
        Cipher::new(&self.settings.cookie_key, &[self.authority.as_str(), nonce])
    }

    fn nonce(&self) -> Option<String> {
        let mut bytes = [0; 16];
        hex::decode_to_slice(cookie::request_values(&self.head.headers, NONCE_COOKIE).next()?, &mut bytes)
            .ok()?;
        Some(hex::encode(bytes))
    }

    /// The URL is absolute, because a browser would read the path `//example.com` as another host.
    fn url(&self, path: &str) -> String {
        format!("https://{}{path}", self.authority)
    }
}

/// AWS's cookies also accompany requests from other sites. A service's login protects applications that do not
/// expect such requests.
fn same_site(login: &wire::Login) -> &'static str {
    if login.client.is_some() { "None" } else { "Lax" }
}

fn fingerprint(login: &wire::Login) -> Vec<u8> {
    digest(&SHA256, &login.encode_to_vec()).as_ref().to_vec()
}

fn redirect(url: &str, cookies: impl IntoIterator<Item = HeaderValue>) -> Result<Verdict, Refusal> {
    let location =
        HeaderValue::from_str(url).map_err(|_| Refusal::Unavailable("a URL is invalid".to_owned()))?;
    let mut response = text_response(StatusCode::FOUND, String::new());
    response.headers_mut().insert(LOCATION, location);
    response.headers_mut().extend(cookies.into_iter().map(|cookie| (SET_COOKIE, cookie)));
    Ok(Verdict::Respond(response))
}

fn text_response(status: StatusCode, text: String) -> Box<Response<ResponseBody>> {
    let mut response = local_response(status, "text/plain; charset=utf-8", text.into());
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Box::new(response)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use berth_process::shutdown::Shutdown;
    use http::Request;
    use http::header::COOKIE;

    use super::*;
    use crate::balancing::routes;

    #[tokio::test]
    async fn a_callback_is_refused_after_fifteen_minutes() {
        let login = wire::Login { client: Some(wire::LoginClient::default()), ..Default::default() };
        let rules = vec![wire::Rule { login: Some(login.clone()), ..Default::default() }];
        let table = wire::Table {
            listeners: vec![wire::Listener { rules, ..Default::default() }],
            ..Default::default()
        };
        let routes = Routes::new(&routes::Parts::of(&table), BTreeMap::new(), &Routes::default());
        let (traffic, settings) = (&Traffic::simulated(Shutdown::new()), &wire::LoginSettings::default());
        let head = &Request::new(()).into_parts().0;
        let visit = Visit { traffic, settings, head, authority: String::new(), now_s: 0 };
        let Ok(Verdict::Respond(started)) = visit.start(&login) else { panic!("no redirect") };
        let callback = Request::get(format!("/{}&code=a", started.headers()[LOCATION].to_str().unwrap()));
        let head = &callback.header(COOKIE, &started.headers()[SET_COOKIE]).body(()).unwrap().into_parts().0;
        for (now_s, expected) in [(900, "no controller"), (901, "took too long")] {
            let visit = Visit { traffic, settings, head, authority: String::new(), now_s };
            let Err(refusal) = visit.finish(routes.listeners().next().unwrap().1).await else {
                panic!("accepted")
            };
            assert!(refusal.describe().2.contains(expected), "{expected}");
        }
    }
}
