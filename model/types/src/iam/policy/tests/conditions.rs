//! Tests of condition operators, wildcards and policy variables.

use serde_json::{Value, json};

use super::{allows, document};
use crate::iam::policy::{Document, Kind};

#[test]
fn every_operator_compares_as_aws_documents() {
    let arn = "arn:aws:x:r:9:s/a:1:f/d";
    let rows: &[(&str, Value, &[&str], bool)] = &[
        ("StringEquals", json!("a"), &[], false),
        ("StringEquals", json!(["a", "b"]), &["b"], true),
        ("StringEquals", json!("a"), &["A"], false),
        ("StringEquals", json!("a*"), &["ab"], false),
        ("StringNotEquals", json!("a"), &[], true),
        ("StringNotEquals", json!(["a", "b"]), &["b"], false),
        ("StringNotEquals", json!(["a", "b"]), &["c"], true),
        ("StringEqualsIfExists", json!("a"), &[], true),
        ("StringEqualsIfExists", json!("a"), &["b"], false),
        ("StringEqualsIgnoreCase", json!("Äb"), &["äB"], true),
        ("StringNotEqualsIgnoreCase", json!("a"), &["A"], false),
        ("StringLike", json!("a?c*"), &["aécd"], true),
        ("StringNotLike", json!("a*"), &["ab"], false),
        ("Null", json!("true"), &[], true),
        ("Null", json!("true"), &["a"], false),
        ("Null", json!(false), &["a"], true),
        ("ForAllValues:StringEquals", json!(["a", "b"]), &["a"], true),
        ("ForAllValues:StringEquals", json!(["a", "b"]), &["a", "c"], false),
        ("ForAllValues:StringEquals", json!(["a", "b"]), &[], true),
        ("ForAllValues:StringNotEquals", json!("a"), &["b", "a"], false),
        ("ForAnyValue:StringEquals", json!(["a"]), &["a", "c"], true),
        ("ForAnyValue:StringEquals", json!(["a"]), &[], false),
        ("ForAnyValue:StringNotEquals", json!("a"), &["a", "c"], true),
        ("ForAnyValue:StringNotEquals", json!("a"), &[], false),
        ("ForAnyValue:StringEqualsIfExists", json!("a"), &[], true),
        ("ArnLike", json!("arn:aws:x:*:1:f/*"), &[arn], false),
        ("StringLike", json!("arn:aws:x:*:1:f/*"), &[arn], true),
        ("ArnEquals", json!("arn:aws:x:*:9:s/*"), &[arn], true),
        ("ArnLike", json!("*"), &[arn], true),
        ("ArnLike", json!("arn:*:*:*:*:*"), &["arn:aws"], false),
        ("ArnNotLike", json!("arn:aws:x:*:9:*"), &[arn], false),
        ("ArnNotEquals", json!("arn:aws:y:*:9:*"), &[arn], true),
        ("IpAddress", json!("10.0.0.0/8"), &["10.1.2.3"], true),
        ("IpAddress", json!("10.0.0.0/8"), &["11.0.0.0"], false),
        ("IpAddress", json!("10.0.0.0/8"), &["::ffff:10.1.2.3"], true),
        ("IpAddress", json!("10.1.2.3"), &["10.1.2.3"], true),
        ("IpAddress", json!("10.1.2.3"), &["10.1.2.2"], false),
        ("IpAddress", json!("0.0.0.0/0"), &["2001:db8::1"], false),
        ("IpAddress", json!("2001:db8::/32"), &["2001:db8::1"], true),
        ("NotIpAddress", json!("10.0.0.0/8"), &["192.0.2.1"], true),
        ("Bool", json!("false"), &["true"], false),
        ("Bool", json!(true), &["true"], true),
        ("Bool", json!("false"), &[], false),
        ("NumericEquals", json!("10"), &["10.0"], true),
        ("NumericNotEquals", json!(10), &["10"], false),
        ("NumericLessThan", json!(10), &["9"], true),
        ("NumericLessThan", json!(10), &["10"], false),
        ("NumericLessThan", json!(10), &["-inf"], false),
        ("NumericLessThanEquals", json!(10), &["10"], true),
        ("NumericGreaterThan", json!(0.5), &["1"], true),
        ("NumericGreaterThanEquals", json!(2), &["1"], false),
        ("DateEquals", json!("2026-01-01"), &["1767225600"], true),
        ("DateNotEquals", json!("2026-01"), &["2026-01-01T01:00:00+01:00"], false),
        ("DateLessThan", json!("2026-01-01T00:01Z"), &["2026-01-01T00:00:59Z"], true),
        ("DateLessThanEquals", json!(1_767_225_600), &["2026-01-01T00:00:00Z"], true),
        ("DateGreaterThan", json!("2026-01-01T00:00:00Z"), &["2026-01-01T00:00:00Z"], false),
        ("DateGreaterThanEquals", json!("2026-01-01T00:00:00"), &["2026-01-01T00:00:00Z"], true),
        ("BinaryEquals", json!("YWI="), &["YWI="], true),
        ("BinaryEquals", json!("YWI="), &["YWM="], false),
    ];
    for (operator, values, given, expected) in rows {
        let condition = json!({*operator: {"test:Key": values}});
        let statement = json!({"Effect": "Allow", "Action": "*", "Resource": "*", "Condition": condition});
        let keys: Vec<_> = given.iter().map(|value| ("TEST:key", *value)).collect();
        let allowed = allows(&document(&statement, Kind::Identity), "a:B", "*", &keys);
        assert_eq!(allowed, *expected, "{condition} with {given:?}");
    }
}

#[test]
fn all_operators_and_keys_of_a_statement_must_hold() {
    let condition = json!({"StringEquals": {"a": "1", "b": "2"}, "Null": {"c": "true"}});
    let statement = json!({"Effect": "Allow", "Action": "*", "Resource": "*", "Condition": condition});
    let policy = document(&statement, Kind::Identity);
    assert!(allows(&policy, "a:B", "*", &[("a", "1"), ("b", "2")]));
    assert!(!allows(&policy, "a:B", "*", &[("a", "1")]));
    assert!(!allows(&policy, "a:B", "*", &[("a", "1"), ("b", "2"), ("c", "")]));
}

#[test]
fn actions_ignore_case_and_resources_do_not() {
    let rows = [
        (json!({"Action": "ECS:run*", "Resource": "*"}), true),
        (json!({"Action": "ecs:Run?ask", "Resource": "arn:aws:ecs:*"}), true),
        (json!({"Action": "ecs:Run", "Resource": "*"}), false),
        (json!({"Action": "*", "Resource": "arn:aws:ecs:r:1:task-definition/WEB:*"}), false),
        (json!({"NotAction": ["iam:*", "sts:*"], "Resource": "*"}), true),
        (json!({"NotAction": ["iam:*", "ecs:*"], "Resource": "*"}), false),
        (json!({"Action": "*", "NotResource": "arn:*/db:*"}), true),
        (json!({"Action": "*", "NotResource": ["arn:*/db:*", "arn:*/web:*"]}), false),
    ];
    for (mut statement, expected) in rows {
        statement["Effect"] = json!("Allow");
        let policy = document(&statement, Kind::Identity);
        assert_eq!(
            allows(&policy, "ecs:RunTask", "arn:aws:ecs:r:1:task-definition/web:1", &[]),
            expected,
            "{statement}"
        );
    }
    let by_arn = document(&json!({"Effect": "Allow", "Action": "*", "Resource": "arn:*"}), Kind::Identity);
    assert!(
        !allows(&by_arn, "ecs:ListClusters", "*", &[]),
        "an ARN never matches an action without resources"
    );
}

#[test]
fn variables_are_replaced_by_literal_text() {
    let rows: &[(&str, &[&str], &str, bool)] = &[
        ("arn:a/${aws:username}/*", &["ana"], "arn:a/ana/x", true),
        ("arn:a/${AWS:UserName}/*", &["ana"], "arn:a/bo/x", false),
        ("arn:a/${aws:username}/*", &[], "arn:a//x", false),
        ("arn:a/${aws:username}", &["*"], "arn:a/bo", false),
        ("arn:a/${aws:username}", &["ana", "bo"], "arn:a/ana", false),
        ("arn:a/${aws:username, 'guest'}", &[], "arn:a/guest", true),
        ("arn:a/${aws:username, 'guest'}", &["ana"], "arn:a/guest", false),
        ("arn:a/${*}${?}${$}", &[], "arn:a/*?$", true),
        ("arn:a/${*}", &[], "arn:a/b", false),
    ];
    for (pattern, names, resource, expected) in rows {
        let policy =
            document(&json!({"Effect": "Allow", "Action": "*", "Resource": pattern}), Kind::Identity);
        let keys: Vec<_> = names.iter().map(|name| ("aws:username", *name)).collect();
        assert_eq!(allows(&policy, "a:B", resource, &keys), *expected, "{pattern} {names:?}");
    }
    let unversioned =
        r#"{"Statement": {"Effect": "Allow", "Action": "*", "Resource": "arn:${aws:username}"}}"#;
    let (policy, keys) = (Document::stored(unversioned), [("aws:username", "ana")]);
    assert!(
        !allows(&policy, "a:B", "arn:ana", &keys) && allows(&policy, "a:B", "arn:${aws:username}", &keys)
    );
}

#[test]
fn a_variable_without_a_value_equals_nothing() {
    for (operator, expected) in [("StringEquals", false), ("StringNotEquals", true), ("ArnLike", false)] {
        let condition = json!({operator: {"owner": "${aws:PrincipalArn}"}});
        let statement = json!({"Effect": "Allow", "Action": "*", "Resource": "*", "Condition": condition});
        let policy = document(&statement, Kind::Identity);
        assert_eq!(allows(&policy, "a:B", "*", &[("owner", "")]), expected, "{operator}");
        let same = [("owner", super::USER), ("aws:PrincipalArn", super::USER)];
        assert_eq!(allows(&policy, "a:B", "*", &same), !expected, "{operator}");
    }
}
