//! The controller's requests to the identity provider: tokens, and who their owner is.

use berth_process::oidc::{self, Claims, Client, Tokens};
use berth_process::telemetry::chain;
use berth_types::core::error::{ApiError, Exception};
use berth_types::iam::login::{Provider, SECRET_SUBJECT, Session};
use berth_types::iam::stored_issuer;
use bytes::Bytes;
use http::{Request, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::api::auth::oidc::texts;
use crate::api::error::Error;
use crate::api::handlers::Shared;
use crate::limits::PROVIDER_TIMEOUT;
use crate::web::Body;

/// The limits of what a session stores. Source of the first: OpenID Connect Core, section 2.
const NAME_BYTES: usize = 255;
const REFRESH_TOKEN_BYTES: usize = 8_192;

/// The OAuth errors that are about the client or the provider, not about the person.
const NOT_REFUSALS: [&str; 4] =
    ["invalid_client", "unauthorized_client", "server_error", "temporarily_unavailable"];

/// The identity provider, with the unsealed client secret.
pub(crate) struct Remote<'a> {
    shared: &'a Shared,
    provider: &'a Provider,
    secret: Option<String>,
}

/// Why a request to the provider failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error(transparent)]
    Protocol(#[from] oidc::Error),
    #[error(transparent)]
    Api(#[from] ApiError),
}

// === impl Failure ===

impl Failure {
    /// Returns the provider's OAuth error code.
    pub(super) fn code(&self) -> Option<&str> {
        if let Self::Protocol(oidc::Error::Refused(code)) = self { Some(code) } else { None }
    }

    /// Whether the provider does not accept the person.
    pub(crate) fn is_refusal(&self) -> bool {
        self.code().is_some_and(|code| !NOT_REFUSALS.contains(&code))
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let exception = match &failure {
            Failure::Api(error) => return error.clone().into(),
            Failure::Protocol(oidc::Error::Expired) => Exception::TokenExpired,
            Failure::Protocol(oidc::Error::Incorrect(_)) => Exception::InvalidIdentityToken,
            Failure::Protocol(oidc::Error::Refused(_)) => Exception::IdpRejectedClaim,
            Failure::Protocol(oidc::Error::Status(_) | oidc::Error::Malformed) => Exception::IdpCommunication,
        };
        ApiError::new(exception, format!("The login failed: {failure}.")).into()
    }
}

// === impl Remote ===

impl<'a> Remote<'a> {
    pub(crate) fn new(shared: &'a Shared, provider: &'a Provider) -> Result<Self, Failure> {
        let sealed = Some(&provider.sealed_secret).filter(|sealed| !sealed.is_empty());
        let secret = sealed.map(|sealed| unseal(shared, SECRET_SUBJECT, sealed)).transpose()?;
        Ok(Self { shared, provider, secret })
    }

    pub(super) fn client(&self) -> Client<'_> {
        Client {
            id: &self.provider.client_id,
            secret: self.secret.as_deref(),
            posts_secret: self.provider.posts_secret,
        }
    }

    /// Asks the provider about a session's person again. `session` may have a new refresh token even after a failure.
    pub(crate) async fn refresh(&self, session: &mut Session) -> Result<(), Failure> {
        let token = unseal(self.shared, &session.id, &session.sealed_refresh_token)?;
        let request = self.client().refresh_request(&self.provider.token_endpoint, &token)?;
        let tokens: Tokens = self.send(request).await?;
        self.keep_refresh_token(session, &tokens)?;
        self.identify(session, &tokens, None).await
    }

    /// Revokes a session's refresh token, if the provider offers that. Source: RFC 7009.
    pub(super) async fn revoke(&self, session: &Session) -> Result<(), Failure> {
        if session.sealed_refresh_token.is_empty() {
            return Ok(());
        }
        let token = unseal(self.shared, &session.id, &session.sealed_refresh_token)?;
        let url = format!("{}/.well-known/openid-configuration", self.provider.issuer.trim_end_matches('/'));
        let document: Value =
            self.send(Request::get(url).body(String::new()).map_err(|_| oidc::Error::Malformed)?).await?;
        let Some(endpoint) =
            document["revocation_endpoint"].as_str().filter(|url| url.starts_with("https://"))
        else {
            return Ok(());
        };
        let request =
            self.client().post(endpoint, &[("token", &token), ("token_type_hint", "refresh_token")])?;
        self.send::<Value>(request).await.map(drop)
    }

    pub(super) fn keep_refresh_token(&self, session: &mut Session, tokens: &Tokens) -> Result<(), Failure> {
        let Some(token) = tokens.refresh_token.as_ref().filter(|token| !token.is_empty()) else {
            return Ok(());
        };
        if token.len() > REFRESH_TOKEN_BYTES {
            return Err(ApiError::invalid(format!(
                "A refresh token has at most {REFRESH_TOKEN_BYTES} bytes."
            ))
            .into());
        }
        session.sealed_refresh_token =
            self.shared.authenticator.seal(&session.id, token, &self.shared.parts.entropy);
        Ok(())
    }

    pub(crate) fn copy_refresh_token(&self, from: &Session, to: &mut Session) -> Result<(), Failure> {
        let token = unseal(self.shared, &from.id, &from.sealed_refresh_token)?;
        to.sealed_refresh_token = self.shared.authenticator.seal(&to.id, &token, &self.shared.parts.entropy);
        Ok(())
    }

    pub(crate) fn have_one_refresh_token(&self, one: &Session, other: &Session) -> bool {
        let token = |it: &Session| self.shared.authenticator.unseal(&it.id, &it.sealed_refresh_token);
        token(one).is_some_and(|first| Some(first) == token(other))
    }

    /// Verifies the tokens, and updates the session's groups. A new session also gets its subject and name.
    pub(super) async fn identify(
        &self,
        session: &mut Session,
        tokens: &Tokens,
        nonce: Option<&str>,
    ) -> Result<(), Failure> {
        let (provider, is_new) = (self.provider, session.subject.is_empty());
        let mut claims = Claims::new();
        // The response to a refresh need not have an ID token.
        if is_new || tokens.id_token.is_some() {
            let token = tokens.id_token.as_deref().unwrap_or_default();
            claims = self.shared.providers.verify(token, stored_issuer(&provider.issuer)).await?;
            let now = self.shared.now().unix_ms();
            let subject = oidc::check_id_token(&claims, &provider.issuer, &provider.client_id, nonce, now)?;
            if is_new && subject.len() <= NAME_BYTES {
                session.subject = subject.to_owned();
            }
            check_subject(&claims, session)?;
        }
        let is_incomplete =
            claim(&claims, &provider.groups_claim).is_none() || (is_new && name(&claims).is_none());
        if let Some(endpoint) = provider.user_info_endpoint.as_ref().filter(|_| is_incomplete) {
            let request = oidc::user_info_request(endpoint, &tokens.access_token)?;
            let more: Claims = self.send(request).await?;
            check_subject(&more, session)?;
            claims.extend(more);
        }
        if is_new {
            session.name = name(&claims).unwrap_or(&session.subject).replace(char::is_control, "_");
        }
        if is_new && claim(&claims, &provider.groups_claim).is_none() {
            let names: Vec<&String> = claims.keys().take(50).collect();
            let (person, wanted) = (&session.name, &provider.groups_claim);
            let text =
                format!("{person} has no role: the provider sent no claim `{wanted}`, only {names:?}.");
            return Err(ApiError::new(Exception::AccessDenied, text).into());
        }
        if !claims.is_empty() {
            let groups = claim(&claims, &provider.groups_claim).map(texts).unwrap_or_default();
            session.groups = groups
                .into_iter()
                .filter(|group| provider.mappings.iter().any(|it| it.group == *group))
                .collect();
        }
        session.refreshed_at = self.shared.now();
        Ok(())
    }

    pub(super) async fn send<T: DeserializeOwned>(&self, request: Request<String>) -> Result<T, Failure> {
        let response =
            self.shared.parts.web.send(request.clone().map(Bytes::from), Body::Read, PROVIDER_TIMEOUT).await;
        let response = response.map_err(|error| {
            let problem = if matches!(error, crate::web::Error::TooLarge) {
                "sent too much"
            } else {
                "cannot be reached"
            };
            ApiError::new(
                Exception::IdpCommunication,
                format!("The identity provider {problem}: {}", chain(&error)),
            )
        })?;
        if let Some(description) = oidc::error_description(&request, self.secret.as_deref(), response.body())
        {
            tracing::info!(description, "the identity provider refused a request");
        }
        match oidc::response(response.status(), response.body()) {
            // A rate limit says nothing about the person, whatever error code comes with it.
            Err(_) if response.status() == StatusCode::TOO_MANY_REQUESTS => {
                Err(oidc::Error::Status(response.status()).into())
            }
            result => Ok(result?),
        }
    }
}

fn unseal(shared: &Shared, subject: &str, sealed: &[u8]) -> Result<String, ApiError> {
    let text = "A secret of single sign-on cannot be decrypted: this controller has a different sealing key.";
    shared.authenticator.unseal(subject, sealed).ok_or_else(|| ApiError::new(Exception::Server, text))
}

fn check_subject(claims: &Claims, session: &Session) -> Result<(), oidc::Error> {
    let is_same = claims.get("sub").and_then(Value::as_str) == Some(session.subject.as_str());
    if is_same { Ok(()) } else { Err(oidc::Error::Incorrect("subject")) }
}

/// Returns a claim by its name, or by a path such as `realm_access.roles`. An email address counts only if it is
/// verified, because some providers let people enter any.
pub(crate) fn claim<'c>(claims: &'c Claims, name: &str) -> Option<&'c Value> {
    if name == "email" && claims.get("email_verified").is_none_or(|it| texts(it) != ["true"]) {
        return None;
    }
    claims.get(name).or_else(|| {
        let (first, rest) = name.split_once('.')?;
        rest.split('.').try_fold(claims.get(first)?, |value, part| value.get(part))
    })
}

fn name(claims: &Claims) -> Option<&str> {
    let text = |name| claim(claims, name)?.as_str().filter(|text| (1..=NAME_BYTES).contains(&text.len()));
    ["email", "preferred_username"].into_iter().find_map(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claims_may_be_nested_and_an_unverified_email_is_ignored() {
        let claims =
            json!({ "email": "boss@example.com", "preferred_username": "eve", "a": { "b": 1 }, "c.d": 2 });
        let claims = claims.as_object().unwrap();
        assert_eq!(name(claims), Some("eve"));
        assert_eq!(["a.b", "c.d", "a.c"].map(|it| claim(claims, it)?.as_u64()), [Some(1), Some(2), None]);
    }
}
