//! The OpenID Connect client of `berth login`, the console and the load balancer. It builds requests and checks
//! responses, and its callers send them. No type that holds a token or a secret implements `Debug`.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::{Request, StatusCode, header};
use ring::digest::{SHA256, digest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::entropy::Entropy;
use crate::jwt::seconds;

/// The allowed clock skew between the provider and this host.
pub const LEEWAY_S: i64 = 60;
/// How much of a provider's error code is shown.
const CODE_CHARS: usize = 64;
const DESCRIPTION_CHARS: usize = 500;

/// The claims of an ID token or of a UserInfo response.
pub type Claims = Map<String, Value>;

/// A client that is registered with a provider.
#[derive(Clone, Copy)]
pub struct Client<'a> {
    pub id: &'a str,
    /// `None` for a public client.
    pub secret: Option<&'a str>,
    /// Whether the secret is sent in the form (`client_secret_post`) instead of with HTTP Basic.
    pub posts_secret: bool,
}

/// The random values that bind a provider's response to one authorization request.
#[derive(Clone, Serialize, Deserialize)]
pub struct Attempt {
    pub state: String,
    pub nonce: String,
    /// The PKCE code verifier (RFC 7636).
    pub verifier: String,
}

/// The query parameters with which a provider redirects the browser back.
pub struct Callback {
    pub state: Option<String>,
    code: Option<String>,
    issuer: Option<String>,
    error: Option<String>,
}

/// The response of a token endpoint.
#[derive(Deserialize)]
pub struct Tokens {
    pub access_token: String,
    pub id_token: Option<String>,
    pub refresh_token: Option<String>,
    #[serde(default)]
    expires_in: Value,
}

/// Why a step of a login failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An OAuth error code, such as `invalid_grant`. The description is dropped, because it may quote a secret.
    #[error("the identity provider responded with {0}")]
    Refused(String),
    #[error("the identity provider responded with status {0}")]
    Status(StatusCode),
    #[error("the identity provider's response is malformed")]
    Malformed,
    #[error("the identity provider's response has an incorrect {0}")]
    Incorrect(&'static str),
    #[error("the ID token has expired")]
    Expired,
}

/// Builds the request for a user's claims.
pub fn user_info_request(endpoint: &str, access_token: &str) -> Result<Request<String>, Error> {
    let request = Request::get(endpoint).header(header::AUTHORIZATION, format!("Bearer {access_token}"));
    request.header(header::ACCEPT, "application/json").body(String::new()).map_err(|_| Error::Malformed)
}

/// Reads a provider's JSON response. A server error is never a refusal, whatever its body says.
pub fn response<T: DeserializeOwned>(status: StatusCode, body: &[u8]) -> Result<T, Error> {
    let document: Value = serde_json::from_slice(body).unwrap_or_default();
    match document["error"].as_str() {
        Some(code) if !status.is_server_error() => Err(refused(code)),
        _ if !status.is_success() => Err(Error::Status(status)),
        _ => serde_json::from_value(document).map_err(|_| Error::Malformed),
    }
}

/// Returns the `error_description` of a response for the log, without the secrets of its request.
pub fn error_description(
    request: &Request<String>,
    client_secret: Option<&str>,
    body: &[u8],
) -> Option<String> {
    let document: Value = serde_json::from_slice(body).ok()?;
    let text =
        document["error_description"].as_str().filter(|_| document["error"] != "authorization_pending")?;
    let public = ["client_id", "grant_type", "redirect_uri", "scope", "code_challenge_method"];
    let fields = form_urlencoded::parse(request.body().as_bytes())
        .filter(|(name, _)| !public.contains(&name.as_ref()));
    let credentials =
        request.headers().get(header::AUTHORIZATION).and_then(|it| it.to_str().ok()?.split(' ').nth(1));
    let secrets =
        client_secret.into_iter().chain(credentials).map(Into::into).chain(fields.map(|(_, value)| value));
    let mut secrets: Vec<String> = secrets
        .filter(|secret: &std::borrow::Cow<'_, str>| !secret.is_empty())
        .flat_map(|secret| {
            [form_urlencoded::byte_serialize(secret.as_bytes()).collect(), secret.into_owned()]
        })
        .collect();
    // The caller chooses the code. A short one must not break up a secret before that is masked.
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    let masked = secrets.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "*"));
    Some(masked.chars().filter(|it| !it.is_control()).take(DESCRIPTION_CHARS).collect())
}

/// Checks the claims of an ID token (OpenID Connect Core, section 3.1.3.7), and returns its subject.
pub fn check_id_token<'c>(
    claims: &'c Claims,
    issuer: &str,
    client_id: &str,
    nonce: Option<&str>,
    now_unix_ms: i64,
) -> Result<&'c str, Error> {
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    let (time, now) = (|name: &str| claims.get(name).and_then(seconds), now_unix_ms.div_euclid(1_000));
    let is_audience = match claims.get("aud") {
        Some(Value::Array(all)) => all.iter().any(|one| one.as_str() == Some(client_id)),
        _ => text("aud") == Some(client_id),
    };
    require(text("iss") == Some(issuer), "issuer")?;
    require(is_audience && text("azp").is_none_or(|party| party == client_id), "audience")?;
    require(nonce.is_none() || text("nonce") == nonce, "nonce")?;
    require(time("nbf").is_none_or(|from| from <= now.saturating_add(LEEWAY_S)), "start time")?;
    if time("exp").is_none_or(|until| until.saturating_add(LEEWAY_S) <= now) {
        return Err(Error::Expired);
    }
    text("sub").filter(|subject| !subject.is_empty()).ok_or(Error::Incorrect("subject"))
}

// === impl Client ===

impl Client<'_> {
    /// Returns the URL at which the user logs in. `extra` cannot replace the protocol's own parameters.
    pub fn authorization_url(
        &self,
        endpoint: &str,
        redirect_uri: &str,
        scope: &str,
        attempt: &Attempt,
        extra: &[(&str, &str)],
    ) -> String {
        let challenge = attempt.challenge();
        let own = [
            ("response_type", "code"),
            ("client_id", self.id),
            ("redirect_uri", redirect_uri),
            ("scope", scope),
            ("state", attempt.state.as_str()),
            ("nonce", attempt.nonce.as_str()),
            ("code_challenge", challenge.as_str()),
            ("code_challenge_method", "S256"),
        ];
        let extra = extra.iter().filter(|(name, _)| own.iter().all(|(taken, _)| taken != name));
        let query =
            form_urlencoded::Serializer::new(String::new()).extend_pairs(own).extend_pairs(extra).finish();
        format!("{endpoint}{}{query}", if endpoint.contains('?') { '&' } else { '?' })
    }

    /// Builds the request that exchanges an authorization code for [`Tokens`].
    pub fn code_request(
        &self,
        endpoint: &str,
        code: &str,
        redirect_uri: &str,
        attempt: &Attempt,
    ) -> Result<Request<String>, Error> {
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", attempt.verifier.as_str()),
        ];
        self.post(endpoint, &fields)
    }

    /// Builds the request that exchanges a refresh token for [`Tokens`].
    pub fn refresh_request(&self, endpoint: &str, token: &str) -> Result<Request<String>, Error> {
        self.post(endpoint, &[("grant_type", "refresh_token"), ("refresh_token", token)])
    }

    /// Builds a form request with the client's credentials (RFC 6749, section 2.3.1).
    pub fn post(&self, endpoint: &str, fields: &[(&str, &str)]) -> Result<Request<String>, Error> {
        let mut request = Request::post(endpoint)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(header::ACCEPT, "application/json");
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.extend_pairs(fields);
        if let Some(secret) = self.secret.filter(|_| !self.posts_secret) {
            let parts = [self.id, secret]
                .map(|part| form_urlencoded::byte_serialize(part.as_bytes()).collect::<String>());
            request =
                request.header(header::AUTHORIZATION, format!("Basic {}", STANDARD.encode(parts.join(":"))));
        } else {
            form.append_pair("client_id", self.id).extend_pairs(self.secret.map(|it| ("client_secret", it)));
        }
        request.body(form.finish()).map_err(|_| Error::Incorrect("endpoint"))
    }
}

// === impl Attempt ===

impl Attempt {
    /// Generates the values for a new authorization request.
    pub fn new(entropy: &Entropy) -> Self {
        let random = || {
            let mut bytes = [0; 32];
            entropy.fill(&mut bytes);
            URL_SAFE_NO_PAD.encode(bytes)
        };
        Self { state: random(), nonce: random(), verifier: random() }
    }

    /// Returns the PKCE code challenge, for the method `S256`.
    pub fn challenge(&self) -> String {
        URL_SAFE_NO_PAD.encode(digest(&SHA256, self.verifier.as_bytes()))
    }
}

// === impl Callback ===

impl Callback {
    /// Reads a query string, without its `?`.
    pub fn parse(query: &str) -> Self {
        let get = |name: &str| {
            form_urlencoded::parse(query.as_bytes())
                .find(|(key, _)| key == name)
                .map(|(_, it)| it.into_owned())
        };
        Self { state: get("state"), code: get("code"), issuer: get("iss"), error: get("error") }
    }

    /// Returns the authorization code, if this is the issuer's response to `attempt`. A provider that announces the
    /// `iss` parameter must send it (RFC 9207).
    pub fn code(&self, attempt: &Attempt, issuer: &str, announces_issuer: bool) -> Result<&str, Error> {
        require(self.state.as_ref() == Some(&attempt.state), "state")?;
        require(self.issuer.as_deref().map_or(!announces_issuer, |named| named == issuer), "issuer")?;
        match &self.error {
            Some(code) => Err(refused(code)),
            None => self.code.as_deref().ok_or(Error::Malformed),
        }
    }
}

// === impl Tokens ===

impl Tokens {
    /// Returns the lifetime of the access token. Some providers send it as a string.
    pub fn lifetime_s(&self) -> Option<i64> {
        seconds(&self.expires_in).or_else(|| self.expires_in.as_str()?.parse().ok())
    }
}

fn refused(code: &str) -> Error {
    Error::Refused(
        code.chars().filter(|it| it.is_ascii_alphanumeric() || *it == '_').take(CODE_CHARS).collect(),
    )
}

fn require(holds: bool, what: &'static str) -> Result<(), Error> {
    if holds { Ok(()) } else { Err(Error::Incorrect(what)) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_description_is_logged_without_the_secrets_that_it_quotes() {
        let client = Client { id: "berth", secret: Some("x/y7"), posts_secret: false };
        let request = client.refresh_request("https://id.example/token", "7").unwrap();
        let body = br#"{"error": "invalid_grant", "error_description": "berth\n: x/y7, x%2Fy7, 7"}"#;
        assert_eq!(error_description(&request, client.secret, body).unwrap(), "berth: *, *, *");
    }

    const CLIENT: Client<'static> = Client { id: "c", secret: Some("a:b"), posts_secret: false };

    /// The verifier is that of RFC 7636, appendix B.
    fn attempt() -> Attempt {
        let verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk".to_owned();
        Attempt { state: "s".to_owned(), nonce: "n".to_owned(), verifier }
    }

    #[test]
    fn requests_carry_the_challenge_and_the_credentials() {
        let url = CLIENT.authorization_url(
            "https://p/a?b",
            "r",
            "openid",
            &attempt(),
            &[("state", "x"), ("y", "&")],
        );
        assert!(url.starts_with("https://p/a?b&response_type=code&"), "{url}");
        assert!(
            url.ends_with("=E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM&code_challenge_method=S256&y=%26"),
            "{url}"
        );
        let basic = CLIENT.post("https://p/t", &[]).unwrap();
        assert_eq!(basic.headers()[header::AUTHORIZATION], format!("Basic {}", STANDARD.encode("c:a%3Ab")));
        let posted = Client { posts_secret: true, ..CLIENT }.post("https://p/t", &[]).unwrap();
        assert_eq!(posted.body(), "client_id=c&client_secret=a%3Ab");
    }

    #[test]
    fn a_callback_must_match_its_attempt_and_issuer() {
        let rows = [
            ("state=s&code=c&iss=p", true, Ok("c")),
            ("state=s&code=c", false, Ok("c")),
            ("state=s&code=c", true, Err(Error::Incorrect("issuer"))),
            ("state=s&code=c&iss=q", false, Err(Error::Incorrect("issuer"))),
            ("state=t&code=c", false, Err(Error::Incorrect("state"))),
            ("state=s&error=no%1B", false, Err(Error::Refused("no".to_owned()))),
        ];
        for (query, announces, expected) in rows {
            assert_eq!(Callback::parse(query).code(&attempt(), "p", announces), expected, "{query}");
        }
    }

    #[test]
    fn every_claim_of_an_id_token_is_checked() {
        let rows = [
            ("aud", json!(["d", "c"]), Ok("me")),
            ("aud", json!("d"), Err(Error::Incorrect("audience"))),
            ("azp", json!("d"), Err(Error::Incorrect("audience"))),
            ("iss", json!("q"), Err(Error::Incorrect("issuer"))),
            ("nonce", Value::Null, Err(Error::Incorrect("nonce"))),
            ("nbf", json!(161), Err(Error::Incorrect("start time"))),
            ("sub", json!(""), Err(Error::Incorrect("subject"))),
            ("exp", json!(40), Err(Error::Expired)),
        ];
        for (name, value, expected) in rows {
            let mut claims = json!({ "iss": "p", "aud": "c", "sub": "me", "nonce": "n", "exp": 41 });
            claims[name] = value;
            assert_eq!(check_id_token(claims.as_object().unwrap(), "p", "c", Some("n"), 100_000), expected);
        }
    }

    #[test]
    fn a_server_error_is_not_a_refusal() {
        let error = |status| response::<Claims>(status, br#"{"error":"invalid_grant"}"#).unwrap_err();
        assert_eq!(error(StatusCode::BAD_REQUEST), Error::Refused("invalid_grant".to_owned()));
        assert_eq!(error(StatusCode::BAD_GATEWAY), Error::Status(StatusCode::BAD_GATEWAY));
    }
}
