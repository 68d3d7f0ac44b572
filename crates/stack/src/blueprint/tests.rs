//! Tests of the template language, from text to properties.

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::limits::RESOURCES;

const HEAD: &str = "
Parameters:
  Env: {Type: String, Default: prod}
  Ports: {Type: 'List<Number>', Default: '80, 443'}
Mappings:
  Sizes: {prod: {Cpu: 512}}
Conditions:
  Prod: !Equals [!Ref Env, prod]
  Dev: !Not [!Condition Prod]
  Either: !Or [!Condition Dev, !And [!Condition Prod, !Equals [1, '1']]]
";

fn blueprint(text: &str) -> Blueprint {
    let template = Template::parse(text).unwrap();
    let defaults = template.parameters.iter().map(|(name, parameter)| {
        (
            name.clone(),
            Argument { value: parameter.default.clone().unwrap_or_default(), ..Argument::default() },
        )
    });
    let lookups =
        vec![(Lookup::Zones, json!(["a", "b"])), (Lookup::Export("prod-net".into()), json!("vpc-1"))];
    let inputs = Inputs { arguments: defaults.collect(), lookups, private_outputs: Vec::new() };
    let scope = Scope { region: "here".into(), account: "012".into(), ..Scope::default() };
    Blueprint::new(Arc::new(template), inputs, scope)
}

fn with(expression: &str) -> Blueprint {
    blueprint(&format!(
        "{HEAD}Resources:\n  Other: {{Type: T}}\n  It:\n    Type: T\n    Properties:\n      X: {expression}\n"
    ))
}

#[test]
fn functions_have_cloudformations_results() {
    let resolve =
        |id: &str, attribute: Option<&str>| Ok(Some(json!(format!("{id}/{}", attribute.unwrap_or("id")))));
    for (expression, expected) in [
        ("!Ref Ports", json!(["80", "443"])),
        ("!Ref AWS::AccountId", json!("012")),
        ("[!Ref AWS::NoValue, 1]", json!([1])),
        ("!If [Dev, !Ref Missing, !Ref AWS::NoValue]", Value::Null),
        ("!If [Either, yes, no]", json!(true)),
        ("!GetAtt Other.Outputs.Name", json!("Other/Outputs.Name")),
        ("!GetAtt [Other, Arn]", json!("Other/Arn")),
        (
            "!Sub '${Env}-${Other}-${Other.Arn}-${!Shell}-$x-${'",
            json!("prod-Other/id-Other/Arn-${Shell}-$x-${"),
        ),
        ("!Sub ['${Env}${N}', {Env: !Ref Other, N: 7}]", json!("Other/id7")),
        ("!Join [':', [a, 1, !Ref AWS::Region]]", json!("a:1:here")),
        ("!Select [1, !Split ['/', !Ref Other]]", json!("id")),
        ("!Select ['0', !GetAZs '']", json!("a")),
        ("!Select [3, !GetAZs '']", json!("hered")),
        ("!FindInMap [Sizes, !Ref Env, Cpu]", json!(512)),
        ("!FindInMap [Sizes, dev, Cpu, {DefaultValue: 256}]", json!(256)),
        ("!Base64 hi", json!("aGk=")),
        ("!Cidr [10.1.2.3/16, 2, 8]", json!(["10.1.0.0/24", "10.1.1.0/24"])),
        ("!Cidr ['2001:db8::/56', 2, 64]", json!(["2001:db8::/64", "2001:db8:0:1::/64"])),
        ("{'Fn::ImportValue': !Sub '${Env}-net'}", json!("vpc-1")),
        ("{'Fn::Length': !Ref Ports}", json!(2)),
        ("{'Fn::ToJsonString': {a: !Ref Env}}", json!(r#"{"a":"prod"}"#)),
        ("{'Fn::ForEach::P': [P, !Ref Ports, {'p${P}': !Ref P}]}", json!({"p80": "80", "p443": "443"})),
        (
            "[2012-10-17, 012345678901, 1.10, 1.5, '1', off]",
            json!(["2012-10-17", "012345678901", "1.10", 1.5, "1", false]),
        ),
    ] {
        let blueprint = with(expression);
        assert_eq!(blueprint.problems(), [""; 0], "{expression}");
        let properties = blueprint.properties(blueprint.resource("It").unwrap(), &resolve).unwrap();
        assert_eq!(properties.get("X").unwrap_or(&Value::Null), &expected, "{expression}");
    }
}

#[test]
fn a_wrong_function_is_reported_with_its_resource() {
    for (expression, expected) in [
        ("!Select [2, [a]]", "nonexistent value at index 2"),
        ("!Ref Missing", "Unresolved resource dependency Missing"),
        ("!Sub '${Ports}'", "needs a string"),
        ("!If [Missing, a, b]", "Unresolved condition"),
        ("!FindInMap [Sizes, dev, Cpu]", "Sizes::dev::Cpu"),
        ("!Cidr [10.0.0.0/24, 3, 7]", "cannot divide"),
        ("!Transform {Name: Macro}", "Fn::Transform is not supported"),
        ("{'Fn::ImportValue': !Ref Other}", "must not depend on a resource"),
        ("!GetAZs elsewhere", "another region"),
        ("!Base64 '{{resolve:ssm:a}}'", "dynamic reference"),
    ] {
        let blueprint = with(expression);
        let [problem] = blueprint.problems() else { panic!("{expression}: {:?}", blueprint.problems()) };
        assert!(problem.starts_with("It: ") && problem.contains(expected), "{expression}: {problem}");
    }
}

#[test]
fn unresolved_references_stay_functions_and_lookups_are_requested() {
    let blueprint = with("[!Ref Other, !Sub 'a${Other.Arn}', !Join ['', [!ImportValue new]]]");
    let node = blueprint.resource("It").unwrap();
    let expected = json!([{"Ref": "Other"}, {"Fn::Unknown": ["Other"]}, {"Fn::Unknown": []}]);
    assert_eq!((&node.declared.properties["X"], &node.depends_on), (&expected, &vec!["Other".to_owned()]));
    assert_eq!(blueprint.resources()[0].declared.logical_id, "Other");
    assert_eq!(blueprint.missing(), &BTreeSet::from([Lookup::Export("new".into())]));
}

#[test]
fn all_problems_are_reported_at_once() {
    let blueprint = blueprint(
        &format!(
            "{HEAD}
Rules:
  Known: {{Assertions: [{{Assert: !Contains [[dev], !Ref Env], AssertDescription: Only dev.}}]}}
Resources:
  A: {{Type: T, Properties: {{X: !Ref B}}}}
  B: {{Type: T, DependsOn: [A, Off]}}
  After: {{Type: T, DependsOn: B}}
  Off: {{Type: T, Condition: Dev, Properties: {{X: !Ref Missing}}}}
  Disk: {{Type: T, DeletionPolicy: Snapshot}}
Outputs:
  Gone: {{Value: !Ref 'Off'}}
  Hidden: {{Value: !Ref 'Off', Condition: Dev}}
"
        )
        .replace("[A, Off]", "[A, 'Off']"),
    );
    let starts = [
        "Rule Known: Only dev.",
        "Disk: The policy Snapshot",
        "Circular dependency between resources: [A, B]",
        "Output Gone: Unresolved",
    ];
    assert_eq!(blueprint.problems().len(), starts.len(), "{:?}", blueprint.problems());
    for (problem, start) in blueprint.problems().iter().zip(starts) {
        assert!(problem.starts_with(start), "{problem}");
    }
}

#[test]
fn an_implied_dependency_never_closes_a_cycle() {
    let mut graph: graph::Graph = ["A", "B", "C"].map(|id| (id.to_owned(), BTreeSet::new())).into();
    let pairs = [("A", "B"), ("B", "C"), ("C", "A"), ("A", "A"), ("A", "Z")];
    graph::add_implied(&mut graph, pairs.map(|(first, second)| (first.to_owned(), second.to_owned())).into());
    assert_eq!(graph.values().map(BTreeSet::len).sum::<usize>(), 2);
    assert!(graph::order(&graph).is_ok());
}

#[test]
fn templates_that_explode_are_rejected() {
    let doubled = (0..25).fold("x".repeat(100), |inner, _| format!("!Sub ['${{A}}${{A}}', {{A: {inner}}}]"));
    let looped =
        (0..20).fold("{}".to_owned(), |inner, _| format!("{{'Fn::ForEach::L': [I, [a, b, c], {inner}]}}"));
    for expression in [doubled, looped] {
        assert!(with(&expression).problems().iter().any(|it| it.contains("expands to more than")));
    }
    let circle = blueprint("Conditions: {A: !Condition B, B: !Condition A}\nResources: {R: {Type: T}}");
    assert!(circle.problems()[0].contains("in a circle"));
    let many: Map<_, _> =
        (0..=RESOURCES).map(|number| (format!("R{number}"), json!({"Type": "T"}))).collect();
    for (text, expected) in [
        (json!({"Resources": many}).to_string(), "501 Resources"),
        (format!("Resources: {}", "[".repeat(100_000)), "nested"),
        ("Resources: {A: &a {Type: T}, B: *a}".to_owned(), "aliases"),
        ("Transform: Macro\nHooks: {}\nResources: {A: {Type: T}}".to_owned(), "transform Macro"),
        ("{\"Resources\": {\"A\": }".to_owned(), "JSON not well-formed"),
        ("x".repeat(2_000_000), "limit is 1000000"),
        (String::new(), "empty"),
    ] {
        let problem = Template::parse(&text).unwrap_err();
        assert!(problem.contains(expected), "{problem}");
    }
}

#[test]
fn the_way_a_file_was_saved_does_not_matter() {
    let text = "Resources:\n  A:\n    Type: T\n    Properties:\n      X: |\n        one\n";
    let expected = Template::parse(text).unwrap();
    for variant in [
        format!("\u{feff}{text}"),
        text.replace('\n', "\r\n"),
        text.trim_end().to_owned(),
        format!("---\n{text}---\n"),
    ] {
        assert_eq!(Template::parse(&variant).unwrap(), expected, "{variant:?}");
    }
    let json = "\u{feff}{\n\t\"Resources\": {\"A\": {\"Type\": \"T\", \"Properties\": {\"X\": \"one\\n\"}}}}";
    assert_eq!(Template::parse(json).unwrap(), expected);
}

#[test]
fn parameters_are_checked_without_showing_their_values() {
    let template = Template::parse(
        "Parameters:
  Count: {Type: Number, MinValue: 1, MaxValue: '3'}
  Name: {Type: String, AllowedPattern: '[a-z]+', MaxLength: 4}
  Kinds: {Type: CommaDelimitedList, AllowedValues: [a, b], ConstraintDescription: a or b}
Resources: {A: {Type: T}}",
    )
    .unwrap();
    for (name, value, expected) in [
        ("Count", "2", None),
        ("Count", "4", Some("is above its MaxValue of 3")),
        ("Count", "NaN", Some("must be a number")),
        ("Name", "web1", Some("must match pattern [a-z]+")),
        ("Name", "longer", Some("is above its MaxLength of 4")),
        ("Kinds", "a, b", None),
        ("Kinds", "a,c", Some("failed to satisfy constraint: a or b")),
    ] {
        let checked = template.parameters[name].check(value, &mut Default::default());
        assert_eq!(checked.err().as_deref(), expected, "{name} {value}");
    }
}

#[test]
fn the_patterns_of_a_template_share_one_budget() {
    let checked = |pattern: &str, value: &str| {
        let text = format!(
            "Parameters: {{P: {{Type: String, AllowedPattern: '{pattern}'}}}}\nResources: {{A: {{Type: T}}}}"
        );
        let (template, mut budget) = (Template::parse(&text).unwrap(), Default::default());
        (0..200).take_while(|_| template.parameters["P"].check(value, &mut budget).is_ok()).count()
    };
    assert_eq!(checked(r"[\w+=,.@-]{1,64}", "web"), 200);
    assert!(checked(r"\p{L}{1,1000}", "wéb") < 20);
}

fn expressions() -> impl Strategy<Value = Value> {
    let names = "Ref|Condition|Fn::(If|Sub|Join|Split|Select|GetAtt|Cidr|FindInMap|Base64|Not|Equals|Length|ForEach::L)|a";
    let texts =
        "Env|Ports|Other|Prod|Sizes|0|1|200|10\\.0\\.0\\.0/8|::/0|[$}{!.aé]{0,8}".prop_map(Value::from);
    texts.prop_recursive(5, 40, 4, move |inner| {
        let function = (names, inner.clone()).prop_map(|(name, argument)| json!({name: argument}));
        prop_oneof![function, prop::collection::vec(inner, 0..4).prop_map(Value::from)]
    })
}

proptest! {
    #[test]
    fn json_and_yaml_agree_and_evaluation_completes(expression in expressions()) {
        let document = json!({"Resources": {"A": {"Type": "T", "Properties": {"X": expression}}}}).to_string();
        prop_assert_eq!(Template::parse(&document), Template::parse(&format!("# YAML\n{document}")));
        let blueprint = with(&expression.to_string());
        if let (Some(node), true) = (blueprint.resource("It"), blueprint.problems().is_empty()) {
            let properties = blueprint.properties(node, &|_, _| Ok(Some(json!("x"))));
            prop_assert!(!properties.iter().flat_map(Map::values).any(is_unknown));
        }
    }

    #[test]
    fn any_text_is_read_or_rejected(text in "(Resources|Type|!Ref|!Sub|[-:|>&*!#'\"{}\\[\\], \n\ta]){0,40}") {
        if let Ok(template) = Template::parse(&text) {
            prop_assert!(template.section("Resources").next().is_some());
        }
    }
}
