//! The condition keys that Berth sets, and the `Deny` statements that depend on other keys.
//!
//! Such a statement is reported and not rejected, because stacks that are written for AWS must still deploy.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::LazyLock;

use super::condition::Condition;
use super::pattern::{Matcher, Pattern};
use super::statement::{Effect, Statement};
use super::{Context, Document};

/// For each IAM prefix of a served service, and for `aws`, the names of its keys. A name that ends with `/` is
/// followed by a tag key. Indented lines continue a list.
const TABLE: &str = include_str!("keys.txt");

static KEYS: LazyLock<BTreeSet<String>> = LazyLock::new(|| all().map(|key| key.to_lowercase()).collect());

/// A `Deny` statement that depends on a condition key which Berth never sets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsetKey<'a> {
    /// The statement's number, starting at 1.
    pub statement: usize,
    pub key: &'a str,
    /// Whether the key's absence keeps the statement from ever applying.
    pub never_applies: bool,
}

/// Returns the keys that Berth sets, except each service's `ResourceTag/` and the claims of web identities.
pub fn all() -> impl Iterator<Item = String> {
    let mut prefix = "";
    TABLE.split_whitespace().filter_map(move |word| {
        if word.ends_with(':') {
            prefix = word;
            return None;
        }
        Some(format!("{prefix}{word}"))
    })
}

/// Returns the IAM prefixes of the services that Berth serves, and `aws`.
pub fn services() -> impl Iterator<Item = &'static str> {
    TABLE.split_whitespace().filter_map(|word| word.strip_suffix(':'))
}

/// Returns whether any request has this key.
pub fn is_set(key: &str) -> bool {
    let key = key.to_lowercase();
    let Some((prefix, name)) = key.split_once(':') else { return false };
    // The claims of a web identity have the provider's host name as their prefix.
    let is_claim = prefix.contains('.') || name.starts_with(|first: char| first.is_ascii_digit());
    is_claim
        || (name.starts_with("resourcetag/") && services().any(|service| service == prefix))
        || key.split_inclusive('/').next().is_some_and(|stem| KEYS.contains(stem))
}

// === impl Document ===

impl Document {
    /// Returns the `Deny` statements that cover a served service and depend on a key which Berth never sets.
    pub fn unset_keys(&self) -> impl Iterator<Item = UnsetKey<'_>> {
        self.0.statements.iter().flatten().zip(1..).filter_map(|(one, number)| unset_key(one, number))
    }
}

// === impl UnsetKey ===

impl fmt::Display for UnsetKey<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (statement, key) = (self.statement, self.key.escape_debug().to_string());
        let effect =
            if self.never_applies { "never applies" } else { "treats it as absent in every request" };
        write!(
            formatter,
            "Berth never sets the condition key {key:.128}, so the Deny in statement {statement} {effect}"
        )
    }
}

fn unset_key(one: &Statement, statement: usize) -> Option<UnsetKey<'_>> {
    let is_served = |action: &Pattern| action.service().is_none_or(|name| services().any(|it| it == name));
    if one.effect != Effect::Deny || !(one.actions.is_negated || one.actions.items.iter().any(is_served)) {
        return None;
    }
    let empty = Context::default();
    let fails = |it: &&Condition| !is_set(&it.key) && !it.holds(&Matcher::new(&empty));
    let failing = one.conditions.iter().find(fails).and_then(|condition| condition.context_keys().next());
    let key = failing.or_else(|| one.context_keys().find(|key| !is_set(key)))?;
    Some(UnsetKey { statement, key, never_applies: failing.is_some() })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_deny_on_a_key_that_is_never_set_is_found() {
        let rows = [
            ("Deny", "*", "StringEquals", "aws:SourceVpce", "x", Some(true)),
            ("Deny", "s3:*", "StringNotEquals", "aws:SourceVpce", "x", Some(false)),
            ("Deny", "e*:Run*", "StringEqualsIfExists", "aws:PrincipalOrgID", "x", Some(false)),
            ("Deny", "ECS:RunTask", "NumericGreaterThan", "ecs:task-memroy", "1", Some(true)),
            ("Deny", "*", "StringEquals", "aws:username", "${aws:PrincipalOrgID}", Some(false)),
            ("Deny", "*", "StringEquals", "AWS:calledvia", "x", None),
            ("Deny", "*", "StringEquals", "aws:RequestTag/a/b", "x", None),
            ("Deny", "*", "StringEquals", "ecs:ResourceTag/team", "x", None),
            ("Deny", "*", "StringEquals", "id.example.org/realm:sub", "x", None),
            ("Deny", "kms:*", "StringEquals", "kms:ViaService", "x", None),
            ("Allow", "*", "StringEquals", "aws:SourceVpce", "x", None),
        ];
        for (effect, action, operator, key, value, expected) in rows {
            let one = json!({"Effect": effect, "Action": action, "Resource": "*", "Condition": {operator: {key: value}}});
            let document = Document::stored(&json!({"Version": "2012-10-17", "Statement": one}).to_string());
            assert_eq!(document.unset_keys().next().map(|found| found.never_applies), expected, "{one}");
        }
    }
}
