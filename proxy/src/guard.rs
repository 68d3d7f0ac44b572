//! What a request has to prove before a rule does anything with it: a JSON web token, signed by whom the rule names. Source: ELB user guide,
//! "Verify JWTs using an Application Load Balancer", and RFC 7519.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::traffic::v1 as wire;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use serde_json::{Map, Value};

use crate::answer::Fault;

/// How far the clock of whoever signs and this one may be apart.
const LEEWAY_S: i64 = 60;

/// See the module.
#[derive(Debug)]
pub(crate) struct Guard {
    told: wire::Token,
    /// Nothing as long as no controller has them.
    keys: Option<Arc<KeySet>>,
}

/// Keys that tokens are signed with.
pub(crate) struct KeySet {
    text: String,
    keys: Vec<(Option<String>, DecodingKey)>,
}

// === impl KeySet ===

impl KeySet {
    /// Those of a set in JSON; those that cannot be used are left out.
    pub(crate) fn new(text: &str) -> Self {
        let set = serde_json::from_str(text).unwrap_or(JwkSet { keys: Vec::new() });
        let key = |key: &jsonwebtoken::jwk::Jwk| {
            Some((key.common.key_id.clone(), DecodingKey::from_jwk(key).ok()?))
        };
        Self { text: text.to_owned(), keys: set.keys.iter().filter_map(key).collect() }
    }

    /// Whether it was made of this.
    pub(crate) fn is(&self, text: &str) -> bool {
        self.text == text
    }

    /// The key of a name; the only one there is for a token that names none.
    fn find(&self, name: Option<&str>) -> Option<&DecodingKey> {
        let named = self.keys.iter().find(|(known, _)| name.is_some() && known.as_deref() == name);
        let only = || self.keys.first().filter(|_| name.is_none() && self.keys.len() == 1);
        named.or_else(only).map(|(_, key)| key)
    }
}

impl std::fmt::Debug for KeySet {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("KeySet").field("keys", &self.keys.len()).finish_non_exhaustive()
    }
}

// === impl Guard ===

impl Guard {
    pub(crate) fn new(told: &wire::Token, all: &BTreeMap<String, Arc<KeySet>>) -> Self {
        Self { told: told.clone(), keys: all.get(&told.key_set).cloned() }
    }

    /// Whether both accept the same tokens.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.told == other.told
    }

    /// Lets a request pass that has what it needs at this second.
    pub(crate) fn check(&self, headers: &HeaderMap, now: i64) -> Result<(), Fault> {
        let said = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let (scheme, token) = said.split_once(' ').ok_or(Fault::Unproven)?;
        let keys = self.keys.as_ref().ok_or(Fault::NoKeys)?;
        let claims = claims(token.trim(), keys).filter(|_| scheme.eq_ignore_ascii_case("bearer"));
        let claims = claims.ok_or(Fault::Unproven)?;
        let time = |name: &str| claims.get(name).map(|value| seconds(value).unwrap_or(i64::MAX));
        let is_good = time("exp").is_some_and(|end| end != i64::MAX && end.saturating_add(LEEWAY_S) > now)
            && ["nbf", "iat"].into_iter().filter_map(time).all(|begin| begin <= now.saturating_add(LEEWAY_S))
            && claims.get("iss").and_then(Value::as_str) == Some(&self.told.issuer)
            && self.told.claims.iter().all(|claim| holds(claim, claims.get(&claim.name)));
        if is_good { Ok(()) } else { Err(Fault::Unproven) }
    }
}

/// What a token says, if one of these keys signed it.
fn claims(token: &str, keys: &KeySet) -> Option<Map<String, Value>> {
    let header = decode_header(token).ok().filter(|header| header.alg == Algorithm::RS256)?;
    let mut validation = Validation::new(Algorithm::RS256);
    // The clock is ours, and the rest is looked at by who asks.
    (validation.validate_exp, validation.validate_nbf, validation.validate_aud) = (false, false, false);
    validation.required_spec_claims.clear();
    Some(decode(token, keys.find(header.kid.as_deref())?, &validation).ok()?.claims)
}

/// A time, of which parts of a second do not count. Source: RFC 7519, section 2, `NumericDate`.
fn seconds(said: &Value) -> Option<i64> {
    let text = said.as_number()?.to_string();
    text.split('.').next()?.parse().ok()
}

fn holds(claim: &wire::Claim, said: Option<&Value>) -> bool {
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
    fn a_claim_has_to_have_all_values_in_its_format() {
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
            assert_eq!(holds(&claim(format, values), Some(&said)), expected, "{format:?} {values:?} {said}");
        }
        assert!(!holds(&claim(Text, &["x"]), None));
    }

    #[test]
    fn without_a_token_or_keys_nobody_passes() {
        let guard = |keys| Guard { told: wire::Token::default(), keys };
        let mut headers = HeaderMap::new();
        let none = || Some(Arc::new(KeySet::new("no json")));
        assert_eq!(guard(none()).check(&headers, 0), Err(Fault::Unproven));
        headers.insert(AUTHORIZATION, http::HeaderValue::from_static("Bearer a.b.c"));
        assert_eq!(guard(none()).check(&headers, 0), Err(Fault::Unproven));
        assert_eq!(guard(None).check(&headers, 0), Err(Fault::NoKeys));
    }
}
