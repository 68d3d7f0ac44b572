//! Property tests of policy parsing and evaluation.

use proptest::prelude::*;
use proptest::sample::{Index, select};
use serde_json::{Value, json};

use super::{ANA, allows, document};
use crate::core::pattern::matches_wildcard;
use crate::iam::policy::{AttachedPolicy, Context, Kind, Policies, Request, evaluate};

const SAMPLE: &str = r#"{"Version": "2012-10-17", "Statement": [{"Sid": "é\u00e9", "Effect": "Allow",
"Action": ["ecs:*"], "NotResource": "arn:${aws:username, 'a'}/*", "Condition": {"IpAddress": {"a": "10.0.0.0/8"},
"ForAnyValue:ArnLike": {"b": ["arn:*:a:b:c:d"]}, "DateLessThan": {"c": "2030-01-01T00:00:00Z"}, "Null": {"d": true}}}]}"#;

fn statement() -> impl Strategy<Value = Value> {
    let effect = select(&["Allow", "Allow", "Deny"][..]);
    let action = (select(&["Action", "NotAction"][..]), "a:[xy*?]{1,2}");
    let resource = (select(&["Resource", "NotResource"][..]), "arn:[xy*?]{1,2}");
    (effect, action, resource).prop_map(
        |(effect, (one, action), (other, resource))| json!({"Effect": effect, one: action, other: resource}),
    )
}

fn statements() -> impl Strategy<Value = Vec<Value>> {
    proptest::collection::vec(statement(), 1..5)
}

/// A reference implementation that decides whether a single policy allows a request, written independently of the
/// evaluator.
fn expected(statements: &[Value], action: &str, resource: &str) -> bool {
    let covers = |statement: &Value, name: &str, text: &str| match statement[name].as_str() {
        Some(pattern) => matches_wildcard(text, pattern),
        None => !matches_wildcard(text, statement[format!("Not{name}")].as_str().unwrap()),
    };
    let applying =
        statements.iter().filter(|it| covers(it, "Action", action) && covers(it, "Resource", resource));
    let effects: Vec<&str> = applying.map(|it| it["Effect"].as_str().unwrap()).collect();
    effects.contains(&"Allow") && !effects.contains(&"Deny")
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn wildcards_match_like_the_reference(pattern in "[abé*?]{0,7}", text in "[abé]{0,7}") {
        let statement = json!({"Effect": "Allow", "Action": "*", "Resource": format!("arn:{pattern}")});
        let allowed = allows(&document(&statement, Kind::Identity), "a:B", &format!("arn:{text}"), &[]);
        prop_assert_eq!(allowed, matches_wildcard(&text, &pattern));
    }

    #[test]
    fn a_request_needs_an_allow_and_no_deny_in_every_layer(
        layers in [statements(), statements(), statements(), statements()],
        action in "a:[xy]{1,2}",
        resource in "arn:[xy]{1,2}",
    ) {
        let documents = layers.clone().map(|statements| document(&statements.into(), Kind::Identity));
        let [one, other, boundary, session] = documents.each_ref().map(|document| AttachedPolicy { name: "", document });
        let request = Request { caller: ANA, action: &action, resource: &resource, context: &Context::default() };
        let holds = |statements: &[Value]| expected(statements, &action, &resource);
        let mut policies = Policies { identity: vec![one, other], ..Policies::default() };
        let own = holds(&layers[..2].concat());
        prop_assert_eq!(evaluate(&request, &policies).is_allowed(), own);
        policies.identity.reverse();
        (policies.boundary, policies.session) = (Some(boundary), Some(vec![session]));
        prop_assert_eq!(evaluate(&request, &policies).is_allowed(), own && holds(&layers[2]) && holds(&layers[3]));
    }

    #[test]
    fn a_damaged_policy_is_rejected_or_evaluated(edits in proptest::collection::vec(any::<(Index, Index, bool)>(), 1..4)) {
        prop_assert!(crate::fuzz::policy(SAMPLE));
        let mut chars: Vec<char> = SAMPLE.chars().collect();
        for (from, to, is_removal) in edits {
            let (from, to) = (from.index(chars.len()), to.index(chars.len()));
            if is_removal { chars.remove(from); } else { chars.insert(from, chars[to]); }
        }
        crate::fuzz::policy(&chars.into_iter().collect::<String>());
    }
}
