//! Tests of errors in policy documents, and of their reported positions.

use crate::iam::policy::{Document, Kind};

/// Asserts that parsing fails with `message` at the position that `^` marks in `marked`.
fn check(marked: &str, kind: Kind, message: &str) {
    let (before, after) = marked.split_once('^').unwrap();
    let error = Document::parse(&format!("{before}{after}"), kind).unwrap_err();
    let line = before.split('\n').count();
    let column = before.rsplit('\n').next().unwrap().chars().count() + 1;
    assert_eq!((error.line, error.column), (line, column), "{marked}: {error}");
    assert!(error.message.contains(message), "{marked}: {error}");
}

#[test]
fn an_error_in_the_document_reports_its_line_and_column() {
    let rows = [
        ("^", "Invalid JSON"),
        ("{\n  \"Id\": \"é\" ^\"Statement\": []}", "Invalid JSON"),
        ("{} ^x", "Invalid JSON"),
        ("^[]", "must be an object"),
        ("^{}", "Missing required field Statement"),
        (r#"{"Statement": ^[]}"#, "must not be empty"),
        (r#"{"Statement": [^1]}"#, "must be an object"),
        (r#"{^"Statements": []}"#, "Unknown field"),
        (r#"{"Version": ^"2012"}"#, "Version must be"),
        (r#"{"Id": "a", ^"I\u0064": "b"}"#, "Duplicate key"),
        ("[[[[[[[[[^[]]]]]]]]]]", "nested too deeply"),
    ];
    for (marked, message) in rows {
        check(marked, Kind::Identity, message);
    }
}

#[test]
fn an_error_in_a_statement_reports_its_line_and_column() {
    let statement =
        |fields: &str| format!("{{\"Version\": \"2012-10-17\",\r\n\"Statement\": [\n\t{fields}]}}");
    let rows = [
        (r#"^{"Action": "*"}"#, "field Effect"),
        (r#"{"Effect": ^"allow"}"#, "Effect must be"),
        (r#"^{"Effect": "Allow", "Resource": "*"}"#, "field Action"),
        (r#"^{"Effect": "Allow", "Action": "*"}"#, "field Resource"),
        (r#"{"Effect": "Allow", "Action": ["a:B", ^"RunTask"]}"#, "service:Action"),
        (r#"{"Effect": "Allow", "Action": "*", ^"NotAction": "*"}"#, "both Action and NotAction"),
        (r#"{"Effect": "Allow", "Action": "*", "Resource": ^"web"}"#, "ARN format"),
        (r#"{"Effect": "Allow", "Action": "*", "Resource": ^"arn:${a"}"#, "closing brace"),
        (
            r#"{"Effect": "Allow", "Action": "*", "Resource": "*", ^"Principal": "*"}"#,
            "must not specify a principal",
        ),
        (r#"{"Effect": "Allow", "Action": "*", "Resource": "*", ^"Conditions": {}}"#, "Unknown field"),
    ];
    for (fields, message) in rows {
        check(&statement(fields), Kind::Identity, message);
    }
    let conditions = [
        (r#"^"StringEqual": {}"#, "Unknown condition operator"),
        (r#"^"NullIfExists": {}"#, "Unknown condition operator"),
        (r#""Bool": ^"true""#, "must be an object"),
        (r#""Bool": {"a": ^"yes"}"#, "true or false"),
        (r#""IpAddress": {"a": ["::1", ^"10.0.0.0/33"]}"#, "CIDR"),
        (r#""DateEquals": {"a": ^"today"}"#, "ISO 8601"),
        (r#""NumericEquals": {"a": ^"NaN"}"#, "a number"),
        (r#""StringEquals": {"a": ^null}"#, "must be a string"),
    ];
    for (condition, message) in conditions {
        let fields =
            format!(r#"{{"Effect": "Deny", "Action": "*", "Resource": "*", "Condition": {{{condition}}}}}"#);
        check(&statement(&fields), Kind::Identity, message);
    }
    let trust = [
        (r#"^{"Effect": "Allow", "Action": "*"}"#, "field Principal"),
        (r#"{"Effect": "Allow", "Action": "*", "Principal": "*", ^"Resource": "*"}"#, "a resource"),
        (r#"{"Effect": "Allow", "Action": "*", ^"NotPrincipal": "*"}"#, "NotPrincipal"),
        (r#"{"Effect": "Allow", "Action": "*", "Principal": {^"User": "a"}}"#, "Unknown principal type"),
        (
            r#"{"Effect": "Allow", "Action": "*", "Principal": {"AWS": ^"arn:aws:iam::1:user/*"}}"#,
            "Invalid principal",
        ),
    ];
    for (fields, message) in trust {
        check(&statement(fields), Kind::Trust, message);
    }
}

#[test]
fn deep_nesting_does_not_overflow_the_stack() {
    for (open, close) in [("[", "]"), ("{\"a\":", "}")] {
        let text = format!("{}1{}", open.repeat(50_000), close.repeat(50_000));
        assert!(Document::parse(&text, Kind::Identity).is_err());
    }
}
