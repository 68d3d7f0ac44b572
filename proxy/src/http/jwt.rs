//! JWT validation: before a rule's action runs, the request must carry a token that the rule's issuer signed. Source:
//! ELB user guide, "Verify JWTs using an Application Load Balancer", and RFC 7519.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use berth_process::jwt::{self, Algorithm, Token, seconds};
use berth_proto::traffic::v1 as wire;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use serde_json::Value;

use crate::http::fault::ProxyError;

/// The allowed clock skew between the token's issuer and this proxy, in seconds.
const LEEWAY_S: i64 = 60;

/// The JWT validation of one rule.
#[derive(Debug)]
pub(crate) struct JwtValidator {
    config: wire::Token,
    /// The issuer's keys. `None` until a controller has fetched them.
    keys: Option<Arc<KeySet>>,
}

/// The public keys that verify an issuer's tokens.
#[derive(Debug)]
pub(crate) struct KeySet {
    text: String,
    keys: jwt::KeySet,
    is_stale: AtomicBool,
}

// === impl KeySet ===

impl KeySet {
    /// Parses a JSON Web Key Set. Unusable keys are skipped.
    pub(crate) fn new(text: &str) -> Self {
        let keys = jwt::KeySet::parse(text.as_bytes()).unwrap_or_default();
        Self { text: text.to_owned(), keys, is_stale: AtomicBool::new(false) }
    }

    /// Returns whether the key set was parsed from `text`.
    pub(crate) fn is_parsed_from(&self, text: &str) -> bool {
        self.text == text
    }

    /// Returns whether the key set has failed to verify a token since the last call. Such a failure suggests that the
    /// issuer has published a new key.
    pub(crate) fn take_stale(&self) -> bool {
        self.is_stale.swap(false, Ordering::Relaxed)
    }
}

// === impl JwtValidator ===

impl JwtValidator {
    pub(crate) fn new(told: &wire::Token, all: &BTreeMap<String, Arc<KeySet>>) -> Self {
        Self { config: told.clone(), keys: all.get(&told.key_set).cloned() }
    }

    /// Returns whether both validators accept the same tokens.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.config == other.config
    }

    /// Checks that a request has a bearer token that is valid at `now`, in Unix seconds.
    pub(crate) fn check(&self, headers: &HeaderMap, now: i64) -> Result<(), ProxyError> {
        let said = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let (scheme, token) = said.split_once(' ').ok_or(ProxyError::InvalidToken)?;
        let keys = self.keys.as_ref().ok_or(ProxyError::NoKeys)?;
        let token = Token::parse(token.trim()).filter(|token| token.algorithm == Algorithm::RS256);
        let token =
            token.filter(|_| scheme.eq_ignore_ascii_case("bearer")).ok_or(ProxyError::InvalidToken)?;
        let Some(claims) = keys.keys.verify(&token) else {
            keys.is_stale.store(true, Ordering::Relaxed);
            return Err(ProxyError::InvalidToken);
        };
        let time = |name: &str| claims.get(name).map(|value| seconds(value).unwrap_or(i64::MAX));
        let is_good = time("exp").is_some_and(|end| end != i64::MAX && end.saturating_add(LEEWAY_S) > now)
            && ["nbf", "iat"].into_iter().filter_map(time).all(|begin| begin <= now.saturating_add(LEEWAY_S))
            && claims.get("iss").and_then(Value::as_str) == Some(&self.config.issuer)
            && self.config.claims.iter().all(|claim| claim_matches(claim, claims.get(&claim.name)));
        if is_good { Ok(()) } else { Err(ProxyError::InvalidToken) }
    }
}

fn claim_matches(claim: &wire::Claim, said: Option<&Value>) -> bool {
    let has = |value: &String| match (claim.format(), said) {
        (wire::ClaimFormat::Text, Some(Value::String(text))) => text == value,
        (wire::ClaimFormat::Words, Some(Value::String(text))) => text.split(' ').any(|word| word == value),
        (wire::ClaimFormat::List, Some(Value::Array(all))) => {
            all.iter().any(|one| one.as_str() == Some(value))
        }
        _ => false,
    };
    !claim.values.is_empty() && claim.values.iter().all(has)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_claim_must_contain_all_required_values_in_its_format() {
        let claim = |format: wire::ClaimFormat, values: &[&str]| wire::Claim {
            name: "a".into(),
            format: format.into(),
            values: values.iter().map(|value| (*value).to_owned()).collect(),
        };
        use wire::ClaimFormat::{List, Text, Words};
        let rows = [
            (Text, &["x y"][..], json!("x y"), true),
            (Text, &["x"], json!("x y"), false),
            (Words, &["y", "x"], json!("x y z"), true),
            (Words, &["x", "w"], json!("x y z"), false),
            (List, &["x"], json!(["w", "x"]), true),
            (List, &["x"], json!("x"), false),
            (Text, &[], json!("x"), false),
        ];
        for (format, values, said, expected) in rows {
            assert_eq!(
                claim_matches(&claim(format, values), Some(&said)),
                expected,
                "{format:?} {values:?} {said}"
            );
        }
        assert!(!claim_matches(&claim(Text, &["x"]), None));
    }

    #[test]
    fn requests_are_rejected_without_a_valid_token_or_keys() {
        let guard = |keys| JwtValidator { config: wire::Token::default(), keys };
        let mut headers = HeaderMap::new();
        let none = || Some(Arc::new(KeySet::new("no json")));
        assert_eq!(guard(none()).check(&headers, 0), Err(ProxyError::InvalidToken));
        headers.insert(AUTHORIZATION, http::HeaderValue::from_static("Bearer a.b.c"));
        assert_eq!(guard(none()).check(&headers, 0), Err(ProxyError::InvalidToken));
        assert_eq!(guard(None).check(&headers, 0), Err(ProxyError::NoKeys));
    }
}
