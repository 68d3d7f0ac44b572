//! Trust policies, as far as they say whom the word of an identity provider lets in.
//!
//! What is not understood lets nobody in: an operator, a key or a kind of statement that is not known makes an `Allow` void, and a `Deny`
//! hold. And an `Allow` has to say for whom it is, or everybody whom the provider knows would come in.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::core::pattern::is_like;

/// What a statement has to be about.
const ACTION: &str = "sts:AssumeRoleWithWebIdentity";

/// Whoever wants to assume a role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Visitor<'a> {
    /// ARN of the identity provider.
    pub provider: &'a str,
    /// Its URL without the scheme, which stands before the names of claims.
    pub place: &'a str,
    /// What it says of the visitor: `sub`, `aud` and others, by their names.
    pub claims: BTreeMap<String, Vec<String>>,
}

/// How a statement has to compare.
struct Operator<'a> {
    name: &'a str,
    /// `ForAllValues` or `ForAnyValue`.
    quantifier: Option<&'a str>,
    if_exists: bool,
}

/// Whether the document is one: an object with statements that have an effect.
pub fn is_policy(document: &str) -> bool {
    let Ok(document) = serde_json::from_str::<Value>(document) else { return false };
    let effect = |statement: &Value| matches!(statement["Effect"].as_str(), Some("Allow" | "Deny"));
    let statements = each(&document["Statement"]);
    !statements.is_empty() && statements.into_iter().all(effect)
}

/// Whether a trust policy lets somebody in.
pub fn admits(document: &str, visitor: &Visitor<'_>) -> bool {
    let Ok(document) = serde_json::from_str::<Value>(document) else { return false };
    let statements = each(&document["Statement"]);
    let is_denied = |statement: &&Value| statement["Effect"] != "Allow" && !is_passed_by(statement, visitor);
    let is_allowed = |statement: &&Value| {
        statement["Effect"] == "Allow"
            && is_about(statement, visitor) == Some(true)
            && names_somebody(&statement["Condition"], visitor)
            && holds(&statement["Condition"], visitor) == Some(true)
    };
    !statements.iter().any(is_denied) && statements.iter().any(is_allowed)
}

/// Whether a statement is surely about others.
fn is_passed_by(statement: &Value, visitor: &Visitor<'_>) -> bool {
    is_about(statement, visitor) == Some(false) || holds(&statement["Condition"], visitor) == Some(false)
}

/// Whether action and principal are those of a visit; none when it says so in a way that is not known.
fn is_about(statement: &Value, visitor: &Visitor<'_>) -> Option<bool> {
    let members = statement.as_object()?;
    if members.contains_key("NotAction") || members.contains_key("NotPrincipal") {
        return None;
    }
    let actions = texts(&statement["Action"])?;
    let action = ACTION.to_ascii_lowercase();
    if !actions.iter().any(|one| is_like(&action, &one.to_ascii_lowercase())) {
        return Some(false);
    }
    match &statement["Principal"] {
        Value::String(all) => (all == "*").then_some(true),
        Value::Object(kinds) => {
            let providers = kinds.get("Federated").map_or(Some(Vec::new()), texts)?;
            Some(providers.contains(&visitor.provider))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_) => None,
    }
}

/// Whether some condition is about who the visitor is.
fn names_somebody(condition: &Value, visitor: &Visitor<'_>) -> bool {
    let blocks = condition.as_object().into_iter().flatten();
    let subject = format!("{}:sub", visitor.place);
    let is_named = |(operator, keys): (&String, &Value)| {
        let is_open = operator.contains("Not") || operator.ends_with("IfExists");
        !is_open
            && keys.as_object().is_some_and(|keys| keys.keys().any(|key| key.eq_ignore_ascii_case(&subject)))
    };
    blocks.into_iter().any(is_named)
}

/// Whether all conditions hold; none when one is not understood.
fn holds(condition: &Value, visitor: &Visitor<'_>) -> Option<bool> {
    let Some(blocks) = condition.as_object() else { return condition.is_null().then_some(true) };
    let mut all = true;
    for (operator, keys) in blocks {
        let operator = Operator::read(operator);
        for (key, expected) in keys.as_object()? {
            let name =
                key.get(..visitor.place.len()).filter(|place| place.eq_ignore_ascii_case(visitor.place));
            let name = name.and_then(|place| key[place.len()..].strip_prefix(':'))?;
            let claimed = visitor.claims.get(name).map(Vec::as_slice).unwrap_or_default();
            all &= operator.holds(claimed, &texts(expected)?)?;
        }
    }
    Some(all)
}

fn each(value: &Value) -> Vec<&Value> {
    match value.as_array() {
        Some(all) => all.iter().collect(),
        None if value.is_null() => Vec::new(),
        None => vec![value],
    }
}

fn texts(value: &Value) -> Option<Vec<&str>> {
    each(value).into_iter().map(Value::as_str).collect()
}

// === impl Operator ===

impl<'a> Operator<'a> {
    fn read(text: &'a str) -> Self {
        let (quantifier, name) =
            text.split_once(':').map_or((None, text), |(first, rest)| (Some(first), rest));
        let plain = name.strip_suffix("IfExists");
        Self { name: plain.unwrap_or(name), quantifier, if_exists: plain.is_some() }
    }

    fn holds(&self, claimed: &[String], expected: &[&str]) -> Option<bool> {
        let (is_negated, plain) = match self.name.replacen("Not", "", 1) {
            plain if plain == self.name => (false, plain),
            plain => (true, plain),
        };
        let compare: fn(&str, &str) -> bool = match plain.as_str() {
            "StringEquals" => |claim, text| claim == text,
            "StringEqualsIgnoreCase" => |claim, text| claim.eq_ignore_ascii_case(text),
            "StringLike" => is_like,
            _ => return None,
        };
        let fits = |claim: &String| expected.iter().any(|text| compare(claim, text)) != is_negated;
        match self.quantifier {
            _ if claimed.is_empty() => {
                Some(self.if_exists || is_negated || self.quantifier == Some("ForAllValues"))
            }
            Some("ForAllValues") => Some(claimed.iter().all(fits)),
            None if is_negated => Some(claimed.iter().all(fits)),
            Some("ForAnyValue") | None => Some(claimed.iter().any(fits)),
            Some(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const PLACE: &str = "token.example.org";
    const PROVIDER: &str = "arn:aws:iam::000000000000:oidc-provider/token.example.org";

    fn admitted(condition: &Value, more: &[Value]) -> bool {
        let allow = json!({
            "Effect": "Allow",
            "Action": "sts:AssumeRoleWithWebIdentity",
            "Principal": {"Federated": PROVIDER},
            "Condition": condition,
        });
        let statements = [&[allow], more].concat();
        let document = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
        assert!(is_policy(&document));
        let claims =
            [("sub", vec!["repo:shop/web:ref:refs/heads/main"]), ("aud", vec!["sts.amazonaws.com", "b"])];
        let claims =
            claims.map(|(name, all)| (name.to_owned(), all.into_iter().map(str::to_owned).collect()));
        admits(&document, &Visitor { provider: PROVIDER, place: PLACE, claims: claims.into() })
    }

    #[test]
    fn a_visitor_comes_in_when_the_policy_names_him() {
        let sub = |operator: &str, text: &str| json!({operator: {"token.example.org:sub": text}});
        let rows = [
            (sub("StringLike", "repo:shop/web:*"), true),
            (sub("StringLike", "repo:shop/*:ref:refs/heads/main"), true),
            (sub("StringLike", "repo:other/*"), false),
            (sub("StringEquals", "repo:shop/web:ref:refs/heads/main"), true),
            (sub("StringEquals", "repo:shop/web:*"), false),
            (sub("ForAnyValue:StringLike", "repo:shop/*"), true),
            (sub("ForSome:StringLike", "repo:shop/*"), false),
            (sub("StringMatches", "repo:shop/web:*"), false),
            (sub("StringNotEquals", "repo:other/web"), false),
            (sub("StringLikeIfExists", "repo:shop/*"), false),
            (json!({"StringLike": {"elsewhere.example.org:sub": "*"}}), false),
            (json!({"StringEquals": {"token.example.org:aud": "sts.amazonaws.com"}}), false),
            (json!({}), false),
            (Value::Null, false),
            (
                json!({
                    "StringLike": {"token.example.org:sub": ["x", "repo:shop/*"]},
                    "StringEquals": {"token.example.org:aud": "sts.amazonaws.com"},
                }),
                true,
            ),
            (
                json!({
                    "StringLike": {"token.example.org:sub": "repo:shop/*"},
                    "StringEquals": {"token.example.org:aud": "another"},
                }),
                false,
            ),
        ];
        for (condition, expected) in rows {
            assert_eq!(admitted(&condition, &[]), expected, "{condition}");
        }
    }

    #[test]
    fn a_deny_holds_unless_it_is_surely_about_others() {
        let sub = |text: &str| json!({"StringLike": {"token.example.org:sub": text}});
        let deny = |condition: Value| json!({"Effect": "Deny", "Action": "sts:*", "Principal": "*", "Condition": condition});
        assert!(admitted(&sub("repo:shop/*"), &[deny(sub("repo:other/*"))]));
        assert!(!admitted(&sub("repo:shop/*"), &[deny(sub("repo:shop/web:*"))]));
        assert!(!admitted(
            &sub("repo:shop/*"),
            &[deny(json!({"DateLessThan": {"aws:CurrentTime": "2030"}}))]
        ));
        let other = json!({"Effect": "Deny", "Action": "sts:AssumeRole", "Principal": "*"});
        assert!(admitted(&sub("repo:shop/*"), &[other]));
    }

    #[test]
    fn what_is_no_policy_is_none() {
        for text in ["", "{}", "[]", r#"{"Statement": []}"#, r#"{"Statement": {"Effect": "Maybe"}}"#] {
            assert!(!is_policy(text), "{text}");
        }
    }
}
