//! Exchanges an authorization code or a refresh token for a user's session.

use berth_process::jwt::Token;
use berth_process::oidc::{self, Attempt, Claims, Client, Tokens};
use berth_process::telemetry::chain;
use berth_proto::traffic::v1 as pb;
use berth_types::elbv2::login::EVERYONE;
use berth_types::iam::login::Provider;
use bytes::Bytes;
use http::{Request, StatusCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tonic::Status;

use super::Outcome;
use super::key::LoginKey;
use crate::api::auth::login::provider::claim;
use crate::api::auth::oidc::texts;
use crate::limits::{PROVIDER_TIMEOUT, USER_CLAIMS_BYTES};
use crate::traffic::Proxies;
use crate::web::Body;

/// The lifetime of an access token that states none, and of a service's session that cannot be refreshed.
const DEFAULT_LIFETIME_S: i64 = 3_600;
/// The claims of an ID token that describe the token, not the user.
const TOKEN_CLAIMS: [&str; 8] = ["aud", "azp", "at_hash", "iat", "jti", "nbf", "nonce", "sid"];

/// The settings of one login, with its secrets in clear.
pub(super) struct Exchange {
    pub(super) proxies: Proxies,
    pub(super) login: pb::Login,
    pub(super) client: pb::LoginClient,
    pub(super) secret: String,
    /// The installation's provider, for the login of a service.
    pub(super) provider: Option<Provider>,
    pub(super) key: LoginKey,
}

/// The part of a session that only controllers can read.
#[derive(Default, Serialize, Deserialize)]
struct Grant {
    subject: String,
    refresh_token: Option<String>,
    ends_unix_s: i64,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Protocol(#[from] oidc::Error),
    #[error("the identity provider cannot be reached")]
    Unreachable(#[from] crate::web::Error),
    #[error("the session has ended")]
    Ended,
    #[error("your account is in none of the groups that may use this service")]
    Forbidden,
    #[error("the claims and the access token have more than {USER_CLAIMS_BYTES} bytes")]
    TooLarge,
    #[error("the claims cannot be signed")]
    Sign,
}

// === impl Exchange ===

impl Exchange {
    /// The texts of the outcome are shown to the user. Their causes are only logged.
    pub(super) async fn run(self, request: pb::AuthenticateUserRequest) -> Outcome {
        let error = match self.authenticate(&request).await {
            Ok(session) => {
                return Ok(pb::AuthenticateUserResponse { session: Some(session), ..Default::default() });
            }
            Err(error) => error,
        };
        tracing::info!(load_balancer = self.login.load_balancer, issuer = self.client.issuer, error = %chain(&error), "a login at a load balancer failed");
        match error {
            Error::Protocol(oidc::Error::Status(_) | oidc::Error::Malformed)
            | Error::Unreachable(_)
            | Error::TooLarge
            | Error::Sign => Err(Status::failed_precondition(error.to_string())),
            Error::Protocol(_) | Error::Ended | Error::Forbidden => Ok(pb::AuthenticateUserResponse {
                session: None,
                refusal: error.to_string(),
                is_forbidden: matches!(error, Error::Forbidden),
            }),
        }
    }

    /// Returns the associated data of a sealed grant, which keeps its token from being sent to another endpoint.
    pub(super) fn grant_subject(&self) -> String {
        let Self { login, client, .. } = self;
        json!([
            "grant",
            login.load_balancer,
            login.route,
            client.client_id,
            client.token_endpoint,
            client.user_info_endpoint
        ])
        .to_string()
    }

    async fn authenticate(&self, request: &pb::AuthenticateUserRequest) -> Result<pb::UserSession, Error> {
        let pending = request.pending.clone().unwrap_or_default();
        let attempt = Attempt { state: String::new(), nonce: pending.nonce, verifier: pending.verifier };
        let is_new = request.grant.is_empty();
        let mut grant = if is_new {
            Grant { ends_unix_s: self.now_s() + self.client.session_s, ..Grant::default() }
        } else {
            self.open(&request.grant).ok_or(Error::Ended)?
        };

        let build = |posts_secret: bool| {
            let client = Client { id: &self.client.client_id, secret: Some(&self.secret), posts_secret };
            match &grant.refresh_token {
                Some(token) => client.refresh_request(&self.client.token_endpoint, token),
                None => client.code_request(
                    &self.client.token_endpoint,
                    &request.code,
                    &request.redirect_uri,
                    &attempt,
                ),
            }
        };
        let posts_secret = self.provider.as_ref().is_none_or(|provider| provider.posts_secret);
        let tokens: Tokens = match self.send(build(posts_secret)?).await {
            // An action does not say how its client authenticates.
            Err(Error::Protocol(oidc::Error::Refused(code))) if code == "invalid_client" => {
                self.send(build(!posts_secret)?).await?
            }
            other => other?,
        };

        grant.refresh_token =
            tokens.refresh_token.clone().filter(|token| !token.is_empty()).or(grant.refresh_token);

        let claims = self.claims(&tokens, is_new.then_some(attempt.nonce.as_str()), &mut grant).await?;
        if !self.admits(&claims) {
            return Err(Error::Forbidden);
        }
        self.session(tokens, claims, grant)
    }

    fn open(&self, sealed: &[u8]) -> Option<Grant> {
        let grant: Grant =
            serde_json::from_str(&self.proxies.sealing_key.unseal(&self.grant_subject(), sealed)?).ok()?;
        (self.now_s() < grant.ends_unix_s).then_some(grant)
    }

    /// Checks the ID token, and returns the user's claims. A new login has a `nonce`, and sets the grant's subject.
    async fn claims(&self, tokens: &Tokens, nonce: Option<&str>, grant: &mut Grant) -> Result<Claims, Error> {
        let client = &self.client;
        let mut claims = Claims::new();
        if nonce.is_some() || tokens.id_token.is_some() {
            // The token comes straight from the token endpoint, so TLS stands in for its signature. Source: OpenID
            // Connect Core, section 3.1.3.7.
            let token = tokens
                .id_token
                .as_deref()
                .and_then(Token::parse)
                .ok_or(oidc::Error::Incorrect("ID token"))?;
            claims.clone_from(token.unverified_claims());
            let subject = oidc::check_id_token(
                &claims,
                &client.issuer,
                &client.client_id,
                nonce,
                self.now_s() * 1_000,
            )?;
            if nonce.is_some() {
                subject.clone_into(&mut grant.subject);
            }
            grant.check_subject(&claims)?;
            // AWS passes on only the UserInfo claims. Some providers put the groups only into the ID token.
            claims.retain(|name, _| self.provider.is_some() && !TOKEN_CLAIMS.contains(&name.as_str()));
        }

        if !client.user_info_endpoint.is_empty() {
            let more: Claims =
                self.send(oidc::user_info_request(&client.user_info_endpoint, &tokens.access_token)?).await?;
            grant.check_subject(&more)?;
            claims.extend(more);
        }
        grant.check_subject(&claims)?;
        Ok(claims)
    }

    fn admits(&self, claims: &Claims) -> bool {
        let Some(provider) = &self.provider else { return true };
        let own = claim(claims, &provider.groups_claim).map(texts).unwrap_or_default();
        if self.login.groups.is_empty() {
            return provider.mappings.iter().any(|mapping| own.contains(&mapping.group));
        }
        self.login.groups.iter().any(|group| group == EVERYONE || own.contains(group))
    }

    fn session(&self, tokens: Tokens, mut claims: Claims, grant: Grant) -> Result<pb::UserSession, Error> {
        let token_s = tokens.lifetime_s().filter(|seconds| *seconds > 0).unwrap_or(DEFAULT_LIFETIME_S);
        let lifetime_s = match (&self.provider, &grant.refresh_token) {
            (Some(provider), Some(_)) => token_s.min(provider.refresh_s.into()),
            (Some(_), None) => DEFAULT_LIFETIME_S,
            (None, Some(_)) => token_s,
            (None, None) => self.client.session_s,
        };
        let valid_until_unix_s = self.now_s().saturating_add(lifetime_s).min(grant.ends_unix_s);

        // A request that the proxy accepts in the last second must not arrive with expired claims.
        let expires = valid_until_unix_s + oidc::LEEWAY_S;
        let issuer = &self.client.issuer;
        claims.extend([("exp".to_owned(), json!(expires)), ("iss".to_owned(), json!(issuer))]);
        let claims = Value::Object(claims).to_string();
        // The installation's client also logs people in to the API, so applications get none of its tokens.
        let access_token = if self.provider.is_some() { String::new() } else { tokens.access_token };
        if claims.len() + access_token.len() > USER_CLAIMS_BYTES {
            return Err(Error::TooLarge);
        }

        let header = json!({
            "typ": "JWT", "alg": "ES256", "kid": self.key.id, "signer": self.login.load_balancer,
            "iss": issuer, "client": self.client.client_id, "exp": expires,
        });
        let seal = || {
            self.proxies.sealing_key.seal(
                &self.grant_subject(),
                &json!(grant).to_string(),
                &self.proxies.entropy,
            )
        };
        Ok(pb::UserSession {
            grant: if grant.refresh_token.is_some() { seal() } else { Vec::new() },
            signed_claims: self.key.sign(header.to_string(), claims).ok_or(Error::Sign)?,
            access_token,
            valid_until_unix_s,
            ends_unix_s: grant.ends_unix_s,
            subject: grant.subject,
        })
    }

    async fn send<T: DeserializeOwned>(&self, request: Request<String>) -> Result<T, Error> {
        let web = &self.proxies.logins.web;
        let response = match web.send(request.clone().map(Bytes::from), Body::Read, PROVIDER_TIMEOUT).await {
            Err(crate::web::Error::TooLarge) => return Err(Error::TooLarge),
            response => response?,
        };

        if let Some(description) = oidc::error_description(&request, Some(&self.secret), response.body()) {
            tracing::info!(description, "the identity provider refused a request");
        }
        if response.status() == StatusCode::TOO_MANY_REQUESTS {
            return Err(oidc::Error::Status(response.status()).into());
        }
        Ok(oidc::response(response.status(), response.body())?)
    }

    fn now_s(&self) -> i64 {
        self.proxies.consensus.now().unix_ms() / 1_000
    }
}

// === impl Grant ===

impl Grant {
    /// The subject becomes a header value, from which servers trim spaces.
    fn check_subject(&self, claims: &Claims) -> Result<(), oidc::Error> {
        let subject = self.subject.as_str();
        let is_plain = subject.trim() == subject && !subject.contains(char::is_control);
        let is_same = claims.get("sub").and_then(Value::as_str) == Some(subject);
        if is_plain && is_same { Ok(()) } else { Err(oidc::Error::Incorrect("subject")) }
    }
}
