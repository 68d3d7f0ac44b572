//! Tests of each event pattern operator, and property tests with random patterns.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

fn matches(pattern: &Value, event: &Value) -> bool {
    Pattern::parse(&pattern.to_string()).unwrap().matches(&Fields::of(event)).unwrap()
}

#[test]
fn each_operator_matches_as_documented() {
    let event = json!({
        "status": "STOPPED", "exit": 137, "group": "service:web", "ids": ["a", ["b"]], "n": null, "s": "", "ok": true,
        "ip": "10.0.0.7", "ip6": "2001:db8::1", "star": "a*b", "none": [], "dotted.key": {"x": 1},
        "containers": [{"name": "app", "exit": 0}, {"name": "log", "exit": 1}],
    });
    let rows = [
        (json!({"status": ["RUNNING", "STOPPED"], "ok": [true]}), true),
        (json!({"status": ["STOPPED"], "ok": [false]}), false),
        (json!({"exit": [137.0]}), true),
        (json!({"exit": ["137"]}), false),
        (json!({"group": [{"prefix": "service:"}]}), true),
        (json!({"group": [{"prefix": "SERVICE:"}]}), false),
        (json!({"group": [{"prefix": {"equals-ignore-case": "SERVICE:"}}]}), true),
        (json!({"group": [{"suffix": {"equals-ignore-case": "WEB"}}], "s": [{"suffix": ""}]}), true),
        (json!({"status": [{"equals-ignore-case": "stopped"}]}), true),
        (json!({"status": [{"anything-but": ["RUNNING"]}], "exit": [{"anything-but": 0}]}), true),
        (json!({"missing": [{"anything-but": "x"}]}), false),
        (json!({"group": [{"anything-but": {"prefix": ["family:", "service:"]}}]}), false),
        (json!({"group": [{"anything-but": {"wildcard": "*:api"}}]}), true),
        (json!({"status": [{"anything-but": {"equals-ignore-case": ["stopped"]}}]}), false),
        (json!({"exit": [{"numeric": [">", 0, "<=", 137]}]}), true),
        (json!({"exit": [{"numeric": ["<", 137]}]}), false),
        (json!({"s": [{"numeric": [">=", 0]}]}), false),
        (json!({"missing": [{"exists": false}], "none": [{"exists": false}], "n": [{"exists": true}]}), true),
        (json!({"missing": {"deeper": [{"exists": false}]}}), true),
        (json!({"containers": [{"exists": true}]}), false),
        (json!({"ids": ["b", "z"]}), true),
        (json!({"n": [null], "s": [""]}), true),
        (json!({"n": [""]}), false),
        (json!({"s": [null]}), false),
        (json!({"$or": [{"exit": [0]}, {"group": ["service:web"]}]}), true),
        (json!({"$or": [{"exit": [0]}, {"group": ["web"]}], "ok": [true]}), false),
        (json!({"ip": [{"cidr": "10.0.0.0/29"}], "ip6": [{"cidr": "2001:db8::/32"}]}), true),
        (json!({"ip": [{"cidr": "10.0.0.0/30"}, {"cidr": "::/0"}]}), false),
        (json!({"group": [{"wildcard": "s*e:*b"}], "star": [{"wildcard": "a\\*b"}]}), true),
        (json!({"group": [{"wildcard": "service:we*eb"}]}), false),
        (json!({"containers": {"name": ["log"], "exit": [{"anything-but": 0}]}}), true),
        (json!({"containers": {"name": ["app"], "exit": [{"anything-but": 0}]}}), false),
        (json!({"containers.name": ["app"], "dotted": {"key.x": [1]}}), true),
    ];
    for (pattern, expected) in rows {
        assert_eq!(matches(&pattern, &event), expected, "{pattern}");
    }
}

#[test]
fn invalid_patterns_get_specific_error_messages() {
    let (deep, long) =
        (format!(r#"{{"{}":[1]}}"#, "a.".repeat(40)), format!(r#"{{"a":["{}"]}}"#, "x".repeat(4090)));
    let rows = [
        ("[]", "JSON object"),
        ("{", "Invalid JSON"),
        (r#"{"a":{}}"#, "Empty objects"),
        (r#"{"a":[]}"#, "empty arrays"),
        (r#"{"source":"aws.ecs"}"#, "must be an object or an array"),
        (r#"{"a":[[1]]}"#, "a value must be"),
        (r#"{"a":[{"regex":"x"}]}"#, "unrecognized match type regex"),
        (r#"{"a":[{"prefix":1}]}"#, "prefix must be a string"),
        (r#"{"a":[{"prefix":"a","suffix":"b"}]}"#, "exactly one operator"),
        (r#"{"a":[{"numeric":[">",5,"<",1]}]}"#, "bottom"),
        (r#"{"a":[{"numeric":[">",1,">",2]}]}"#, "numeric must be"),
        (r#"{"a":[{"cidr":"10.0.0.0/33"}]}"#, "not a CIDR"),
        (r#"{"a":[{"wildcard":"a**"}]}"#, "consecutive"),
        (r#"{"a":[{"anything-but":[]}]}"#, "must not be empty"),
        (r#"{"$or":[{"a":[1]}]}"#, "at least two"),
        (deep.as_str(), "32 levels"),
        (long.as_str(), "4096 characters"),
    ];
    for (text, expected) in rows {
        let error = Pattern::parse(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn a_costly_match_is_undecided_and_affects_no_other_pattern() {
    let costly = json!({"a": (1..800).collect::<Vec<_>>()});
    let event = json!({"a": vec![0; 50_000], "b.".repeat(100_000): 1});
    let named = |name: &str, it: &Value| (name.to_owned(), Pattern::parse(&it.to_string()).unwrap());
    let index = Index::new(vec![named("costly", &costly), named("cheap", &json!({"a": [0]}))]);
    let expected = Matches { matched: vec!["cheap".into()], undecided: vec!["costly".into()] };
    assert_eq!(index.find(&Fields::of(&event)), expected);
}

#[test]
fn only_kinds_that_could_match_are_subscribed() {
    let kinds = |pattern: Value| Pattern::parse(&pattern.to_string()).unwrap().kinds();
    assert_eq!(kinds(json!({"source": ["shop"]})), 0);
    assert_eq!(
        kinds(json!({"source": ["aws.ecs"], "detail-type": [{"suffix": "Action"}]})),
        Kind::Action.bit()
    );
    let either = json!({"$or": [{"source": ["aws.ecr"]}, {"source": ["berth"], "detail-type": ["x"]}]});
    assert_eq!(kinds(either), Kind::Image.bit() | Kind::Notice.bit());
    assert_eq!(kinds(json!({"detail": {"source": ["x"]}})).count_ones(), 7);
}

#[test]
fn an_event_is_compared_with_few_of_a_thousand_rules() {
    let rule = |n: usize| {
        let group = match n % 2 {
            0 => json!(format!("service:{n}:web")),
            _ => json!({"prefix": format!("service:{n}:")}),
        };
        let pattern = json!({"source": ["aws.ecs"], "detail": {"lastStatus": ["STOPPED"], "group": [group]}});
        (n.to_string(), Pattern::parse(&pattern.to_string()).unwrap())
    };
    let index = Index::new((0..1000).map(rule).collect());
    for n in [10, 11] {
        let detail = json!({"lastStatus": "STOPPED", "group": format!("service:{n}:web")});
        let event = json!({"source": "aws.ecs", "detail": detail});
        assert_eq!(Vec::from_iter(index.candidates(&Fields::of(&event))), [n]);
    }
}

fn key() -> impl Strategy<Value = String> {
    prop::sample::select(&["a", "b", "a.b"][..]).prop_map(str::to_owned)
}

fn leaf() -> impl Strategy<Value = Value> {
    prop_oneof!["[xyÉ]{0,2}".prop_map(Value::from), (0..3).prop_map(Value::from), Just(Value::Null)]
}

fn object(values: impl Strategy<Value = Value>) -> impl Strategy<Value = Value> {
    prop::collection::vec((key(), values), 1..3).prop_map(Value::from_iter)
}

fn event() -> impl Strategy<Value = Value> {
    object(leaf().prop_recursive(3, 12, 3, |inner| {
        prop_oneof![object(inner.clone()), prop::collection::vec(inner, 0..3).prop_map(Value::from)]
    }))
}

fn pattern() -> impl Strategy<Value = Value> {
    let matcher = prop_oneof![
        leaf(),
        "[xyÉ]{0,2}".prop_map(|it| json!({"prefix": it})),
        "[xy]?\\*[xy]?".prop_map(|it| json!({"wildcard": it})),
        leaf().prop_map(|it| json!({"anything-but": it})),
        proptest::bool::ANY.prop_map(|it| json!({"exists": it})),
    ];
    object(prop::collection::vec(matcher, 1..3).prop_map(Value::from).prop_recursive(2, 6, 2, object))
}

proptest! {
    #[test]
    fn the_index_finds_the_same_matches_as_a_linear_scan(patterns in prop::collection::vec(pattern(), 1..20), event in event()) {
        let parsed = patterns.iter().map(|it| (it.to_string(), Pattern::parse(&it.to_string()).unwrap()));
        let expected: Vec<_> = patterns.iter().filter(|it| matches(it, &event)).map(Value::to_string).collect();
        prop_assert_eq!(Index::new(parsed.collect()).find(&Fields::of(&event)).matched, expected);
    }

    #[test]
    fn or_matches_either_pattern_and_an_array_matches_any_element(a in pattern(), b in pattern(), x in event(), y in event()) {
        prop_assert_eq!(matches(&json!({"$or": [a, b]}), &x), matches(&a, &x) || matches(&b, &x));
        let (first, second) = (matches(&a, &x), matches(&a, &y));
        // An absence must hold in all elements, so one matching element may not be enough.
        if first == second || !a.to_string().contains(r#""exists":false"#) {
            prop_assert_eq!(matches(&json!({"k": a}), &json!({"k": [x, y]})), first || second);
        }
    }

    #[test]
    fn a_wildcard_agrees_with_a_regular_expression(wildcard in "\\*?([ab]{1,2}\\*){0,3}[ab]{0,2}", text in "[ab]{0,8}") {
        let expected = regex::Regex::new(&format!("^{}$", wildcard.replace('*', ".*"))).unwrap().is_match(&text);
        prop_assert_eq!(matches(&json!({"k": [{"wildcard": wildcard}]}), &json!({"k": text})), expected);
    }
}

#[test]
fn a_field_is_absent_from_an_array_only_if_no_selected_element_has_it() {
    let event = json!({"containers": [{"name": "init"}, {"name": "app", "exitCode": 1}]});
    let rows = [
        (json!({"exitCode": [{"exists": false}]}), false),
        (json!({"reason": [{"exists": false}]}), true),
        (json!({"exitCode": [{"exists": false}, 0]}), false),
        (json!({"exitCode": [{"exists": false}, 1]}), true),
        (json!({"exitCode": [{"exists": false}], "name": ["init"]}), true),
        (json!({"exitCode": [{"exists": false}], "name": ["app"]}), false),
    ];
    for (fields, expected) in rows {
        let pattern = Pattern::parse(&json!({"containers": fields}).to_string()).unwrap();
        assert_eq!(pattern.matches(&Fields::of(&event)), Some(expected), "{fields}");
    }
}
