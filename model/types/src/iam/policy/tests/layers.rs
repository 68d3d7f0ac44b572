//! Tests of how the policy types combine in an evaluation.

use serde_json::{Value, json};

use super::{ANA, USER, document};
use crate::iam::policy::{
    AttachedPolicy, Caller, Context, Decision, Document, Kind, Policies, Request, evaluate,
};

const ROLE: &str = "arn:aws:iam::000000000000:role/team/web";
const SESSION: &str = "arn:aws:sts::000000000000:assumed-role/web/one";
const ROOT: &str = "arn:aws:iam::000000000000:root";
const WEB: Caller<'static> = Caller::Session { arn: SESSION, role_arn: ROLE };

/// Builds a policy from a keyword. `allow` and `deny` apply to the test action, `other` allows a different action, and
/// `-` means no policy.
fn identity(word: &str) -> Option<Document> {
    let (effect, action) = match word {
        "-" => return None,
        "allow" => ("Allow", "a:B"),
        "deny" => ("Deny", "a:B"),
        _ => ("Allow", "a:Other"),
    };
    Some(document(&json!({"Effect": effect, "Action": action, "Resource": "*"}), Kind::Identity))
}

fn attached(document: &Document) -> AttachedPolicy<'_> {
    AttachedPolicy { name: "test", document }
}

/// Evaluates a request and returns the type of policy that decided it, prefixed with `+` for an allow, `!` for an
/// explicit deny or `?` for an implicit deny.
fn decide(caller: Caller<'_>, words: [&str; 3], kind: Kind, mut statement: Value) -> String {
    let own: Vec<Document> = words[0].split(' ').filter_map(identity).collect();
    let (boundary, session) = (identity(words[1]), identity(words[2]));
    let named = (!statement.is_null()).then(|| {
        statement["Action"] = json!("a:B");
        if kind == Kind::Resource {
            statement["Resource"] = json!("*");
        }
        document(&statement, kind)
    });
    let policies = Policies {
        identity: own.iter().map(attached).collect(),
        boundary: boundary.as_ref().map(attached),
        session: session.as_ref().map(|it| vec![attached(it)]),
        resource: named.as_ref().filter(|_| kind == Kind::Resource).map(attached),
        trust: named.as_ref().filter(|_| kind == Kind::Trust).map(attached),
    };
    match evaluate(
        &Request { caller, action: "a:B", resource: "arn:a", context: &Context::default() },
        &policies,
    ) {
        Decision::Allowed(by) => format!("+{:?}", by.layer),
        Decision::ExplicitDeny(by) => format!("!{:?}", by.layer),
        Decision::ImplicitDeny(layer) => format!("?{layer:?}"),
        other => format!("{other:?}"),
    }
}

fn naming(principal: &str) -> Value {
    if principal == "-" { Value::Null } else { json!({"Effect": "Allow", "Principal": {"AWS": principal}}) }
}

#[test]
fn policies_are_evaluated_in_the_same_order_as_in_aws() {
    // Columns: caller, [identity, boundary, session] policies, principal that the resource policy allows, result.
    let rows = [
        (ANA, ["-", "-", "-"], "-", "?Identity"),
        (ANA, ["allow", "-", "-"], "-", "+Identity"),
        (ANA, ["allow deny", "-", "-"], "-", "!Identity"),
        (ANA, ["allow", "other", "-"], "-", "?Boundary"),
        (WEB, ["allow", "allow", "other"], "-", "?Session"),
        (WEB, ["allow", "allow", "allow"], "-", "+Identity"),
        (WEB, ["-", "-", "allow"], "-", "?Identity"),
        (ANA, ["allow", "deny", "-"], USER, "!Boundary"),
        (ANA, ["-", "-", "-"], USER, "+Resource"),
        (ANA, ["-", "other", "-"], USER, "+Resource"),
        (WEB, ["-", "-", "-"], ROLE, "+Resource"),
        (WEB, ["-", "other", "-"], ROLE, "?Boundary"),
        (WEB, ["-", "-", "other"], ROLE, "?Session"),
        (WEB, ["-", "other", "other"], SESSION, "+Resource"),
        (WEB, ["-", "-", "deny"], SESSION, "!Session"),
        (ANA, ["-", "allow", "-"], "-", "?Identity"),
        (ANA, ["-", "-", "-"], ROOT, "?Identity"),
        (ANA, ["-", "-", "-"], "*", "+Resource"),
        (ANA, ["allow", "-", "-"], ROLE, "+Identity"),
    ];
    for (caller, words, principal, expected) in rows {
        assert_eq!(
            decide(caller, words, Kind::Resource, naming(principal)),
            expected,
            "{words:?} {principal}"
        );
    }
}

#[test]
fn a_trust_policy_must_allow_the_caller() {
    let rows = [
        (ANA, "allow", ROLE, "?Trust"),
        (ANA, "-", USER, "+Trust"),
        (WEB, "-", ROLE, "+Trust"),
        (ANA, "deny", USER, "!Identity"),
        (ANA, "-", ROOT, "?Identity"),
        (ANA, "allow", ROOT, "+Identity"),
        (ANA, "allow", "000000000000", "+Identity"),
        (ANA, "allow", "111111111111", "?Trust"),
        (Caller::Service("ecs-tasks.amazonaws.com"), "-", ROOT, "?Trust"),
    ];
    for (caller, own, principal, expected) in rows {
        assert_eq!(
            decide(caller, [own, "-", "-"], Kind::Trust, naming(principal)),
            expected,
            "{own} {principal}"
        );
    }
    let tasks = json!({"Effect": "Allow", "Principal": {"Service": "ecs-tasks.amazonaws.com"}});
    for (service, expected) in [("ecs-tasks.amazonaws.com", "+Trust"), ("ec2.amazonaws.com", "?Trust")] {
        assert_eq!(decide(Caller::Service(service), ["-"; 3], Kind::Trust, tasks.clone()), expected);
    }
}

#[test]
fn a_resource_policy_can_deny_an_account_or_all_but_some() {
    let deny = json!({"Effect": "Deny", "Principal": {"AWS": ROOT}});
    assert_eq!(decide(ANA, ["allow", "-", "-"], Kind::Resource, deny), "!Resource");
    let others = json!({"Effect": "Deny", "NotPrincipal": {"AWS": [USER, ROOT]}});
    for (caller, boundary, expected) in
        [(ANA, "-", "+Identity"), (WEB, "-", "!Resource"), (ANA, "allow", "!Resource")]
    {
        assert_eq!(decide(caller, ["allow", boundary, "-"], Kind::Resource, others.clone()), expected);
    }
}

#[test]
fn a_denial_names_the_deciding_statement_or_the_layer() {
    let text = "{\"Statement\": [\n  {\"Effect\": \"Allow\", \"Action\": \"ecs:*\", \"Resource\": \"*\"},\n  \
                {\"Sid\": \"NoRun\", \"Effect\": \"Deny\", \"Action\": \"ecs:Run*\", \"Resource\": \"*\"}\n]}";
    let document = Document::stored(text);
    let policies = Policies { identity: vec![attached(&document)], ..Policies::default() };
    let request =
        Request { caller: ANA, action: "ecs:RunTask", resource: "arn:a", context: &Context::default() };
    let decision = evaluate(&request, &policies);
    assert_eq!(
        decision.denial(&request),
        format!(
            "User: {USER} is not authorized to perform: ecs:RunTask on resource: arn:a with an explicit deny in an \
             identity-based policy: test, statement 2 (NoRun)"
        )
    );
    let Decision::ExplicitDeny(statement) = decision else { panic!("{decision:?}") };
    let (start, end) = statement.positions();
    assert_eq!((start.line, start.column, end.line, end.column), (3, 3, 3, 75));
    let reason = evaluate(&Request { action: "iam:GetRole", ..request }, &policies).reason("iam:GetRole");
    assert_eq!(reason, "because no identity-based policy allows the iam:GetRole action");
}

#[test]
fn a_stored_policy_that_does_not_parse_loads_and_denies_everything() {
    let text = r#"{"Statement": {"Effect": "Deny",  "Action": "a:B"}}"#;
    let stored: Document =
        crate::core::messagepack::from_slice(&crate::core::messagepack::to_vec(&text)).unwrap();
    assert_eq!(crate::core::messagepack::to_vec(&stored), crate::core::messagepack::to_vec(&text));
    let allow = identity("allow").unwrap();
    let policies = Policies { identity: vec![attached(&allow), attached(&stored)], ..Policies::default() };
    let request = Request { caller: ANA, action: "a:B", resource: "*", context: &Context::default() };
    assert_eq!(
        evaluate(&request, &policies).reason("a:B"),
        "because the identity-based policy test is invalid at line 1, column 15: Missing required field Resource."
    );
}

#[test]
fn a_deny_that_takes_too_much_work_to_match_is_not_skipped() {
    let pattern = format!("arn:*{}b", "?".repeat(1_000));
    let statements = json!([
        {"Effect": "Allow", "Action": "*", "Resource": "*"},
        {"Effect": "Deny", "Action": "*", "Resource": pattern},
    ]);
    let document = document(&statements, Kind::Identity);
    let policies = Policies { identity: vec![attached(&document)], ..Policies::default() };
    let resource = format!("arn:{}b", "a".repeat(2_000));
    let request = Request { caller: ANA, action: "a:B", resource: &resource, context: &Context::default() };
    assert_eq!(evaluate(&request, &policies), Decision::TooComplex);
}

#[test]
fn a_user_with_every_policy_at_its_quota_is_within_the_step_limit() {
    let actions: Vec<String> = (0..379).map(|number| format!("ecs:Action{number:03}")).collect();
    let full = document(&json!({"Effect": "Allow", "Action": actions, "Resource": "*"}), Kind::Identity);
    assert!(full.size() > 6_000);
    let policies = Policies { identity: vec![attached(&full); 131], ..Policies::default() };
    let request = Request { caller: ANA, action: "ecs:RunTask", resource: "*", context: &Context::default() };
    assert!(matches!(evaluate(&request, &policies), Decision::ImplicitDeny(_)));
}
