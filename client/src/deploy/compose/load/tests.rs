//! Tests of the Compose loader's limits, messages and properties. `ctl/tests/cli/compose_config.rs` compares its
//! results with Compose's.

use proptest::prelude::*;
use serde_json::json;

use super::*;

const WEB: &str = "services:\n  web:\n    image: web\n";

/// Loads a project from a fake directory `/shop` that contains `files`.
fn project<T: AsRef<[u8]>>(files: &[(&str, T)]) -> Result<Project, String> {
    let read = |path: &Path| {
        let found = files.iter().find(|(name, _)| Path::new("/shop").join(name) == path);
        found.map(|(_, content)| content.as_ref().to_vec()).ok_or_else(|| io::ErrorKind::NotFound.into())
    };
    let host = Host { current_dir: "/shop".into(), environment: Variables::new(), read: &read };
    load_from(&Options::default(), &host).map_err(|errors| errors.join("\n"))
}

fn with_env_file(content: &[u8]) -> Result<Project, String> {
    project(&[("compose.yaml", format!("{WEB}    env_file: a.env").as_bytes()), ("a.env", content)])
}

#[test]
fn env_files_are_read_in_common_encodings() {
    let wide: Vec<u8> = "\u{feff}A=é\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for content in ["\u{feff}A=é\r\n".as_bytes(), b"# caf\xe9\nA=\xc3\xa9", &wide] {
        let project = with_env_file(content).unwrap();
        assert_eq!(project.model["services"]["web"]["environment"], json!({"A": "é"}));
        assert!(project.warnings.is_empty());
    }
    assert!(with_env_file(b"A=caf\xe9").unwrap().warnings[0].contains("value of A is not valid UTF-8"));
}

#[test]
fn an_error_names_the_line_but_not_the_value() {
    for content in ["A=1\n\nB='hunter2", "A='1\n2'\nB=hunter2${", "\n\nB=hunter2\rC=1", "\n\n# note\rC=1"] {
        let error = with_env_file(content.as_bytes()).unwrap_err();
        assert!(error.contains("/shop/a.env, line 3") && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn likely_mistakes_get_a_warning() {
    for (key, expected) in [
        ("volumes: ['${DIR}/db:/db']", "variable DIR is not set"),
        ("volumes: ['./db:/db:readonly']", "`readonly` is unknown"),
        ("volumes: ['db:/db']", "not declared"),
        ("command: migrate && serve", "from `&` on is ignored"),
    ] {
        let warnings = project(&[("compose.yaml", format!("{WEB}    {key}"))]).unwrap().warnings;
        assert!(matches!(&warnings[..], [one] if one.contains(expected)), "{key}: {warnings:?}");
    }
}

#[test]
fn all_invalid_values_are_reported_at_once() {
    let file = "services: {a: {image: '${TAG:?}', ports: [http]}, b: {image: b, shm_size: big, tty: maybe}}";
    let error = project(&[("compose.yaml", file)]).unwrap_err();
    let paths: Vec<&str> = error.lines().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(paths, ["services.a.image", "services.a.ports", "services.b.shm_size", "services.b.tty"]);
}

#[test]
fn a_syntax_error_names_its_cause() {
    for (file, expected) in
        [("a:\n\tb: c", "not tabs"), ("a:\u{a0}b\nc: d", "no-break"), ("a: [!reset, b]", "needs a value")]
    {
        let error = project(&[("compose.yaml", file)]).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn an_empty_file_is_not_a_project_without_services() {
    for file in ["", "# nothing", "services:", "name: shop"] {
        assert!(project(&[("compose.yaml", file)]).unwrap_err().contains("no `services`"));
    }
    assert_eq!(project(&[("compose.yaml", "services: {}")]).unwrap().model["services"], json!({}));
}

#[test]
fn depth_and_expansion_are_bounded() {
    let chain = |line: fn(usize, usize) -> String| (1..60).map(|at| line(at, at - 1)).collect::<String>();
    let long = "x".repeat(10_000);
    let aliases =
        format!("x-0: &a0 {long}\n{}", chain(|at, old| format!("x-{at}: &a{at} [*a{old}, *a{old}]\n")));
    let deep_aliases = format!("x-0: &a0 x\n{}", chain(|at, old| format!("x-{at}: &a{at} [*a{old}]\n")));
    let variables = format!("A0={long}\n{}", chain(|at, old| format!("A{at}=$A{old}$A{old}\n")));
    for (name, content, expected) in [
        ("compose.yaml", aliases, "expands to more"),
        (".env", variables, "expands to more"),
        ("compose.yaml", deep_aliases, "levels deep"),
        ("compose.yaml", "[".repeat(100_000), "levels deep"),
        (".env", format!("A={}{}", "${B:-".repeat(1_000), "}".repeat(1_000)), "levels deep"),
        ("compose.yaml", "a: &a [*a]".to_owned(), "unknown anchor"),
        ("compose.yaml", "include: [compose.yaml]".to_owned(), "cycle"),
        ("compose.yaml", format!("{WEB}    extends: {{file: compose.yaml, service: web}}"), "cycle"),
    ] {
        let error = project(&[(name, content)]).unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

fn any_value() -> impl Strategy<Value = Value> {
    let key = "type|source|target|path|service|file|external|name|bind|count|test|resources|limits|web";
    let text = "web|bind|all|CMD|1s|[a1:/=.$ ~-]{0,6}".prop_map(Value::from);
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        (-1..3).prop_map(Value::from),
        text
    ];
    leaf.prop_recursive(3, 12, 3, move |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::vec((key, inner), 0..4).prop_map(Value::from_iter),
        ]
    })
}

#[test]
fn the_name_is_from_the_folder_only_if_nothing_else_gives_one() {
    let is_from_folder = |files: &[(&str, &str)]| project(files).unwrap().name_is_from_folder;
    assert!(is_from_folder(&[("compose.yaml", WEB)]));
    assert!(!is_from_folder(&[("compose.yaml", WEB), (".env", "COMPOSE_PROJECT_NAME=shop")]));
    assert!(!is_from_folder(&[("compose.yaml", WEB), ("compose.override.yaml", "name: shop")]));
}

proptest! {
    #[test]
    fn any_text_loads_or_fails_with_a_message(text in r#"(\PC|[-?:,\[\]{}#&*!|>'"%\\$= \t\r\n]|\n  |a: |<<: |!reset |---|\\ud800|a){0,16}"#) {
        for result in [project(&[("compose.yaml", format!("{WEB}    command: {text}"))]), project(&[("compose.yaml", &text)]), with_env_file(text.as_bytes())] {
            prop_assert!(result.map_or_else(|error| !error.is_empty(), |project| project.name == "shop"));
        }
    }

    #[test]
    fn a_printed_model_loads_as_itself(
        key in "ports|volumes|command|environment|labels|depends_on|networks|healthcheck|deploy|ulimits|gpus|extends|env_file|logging|links|secrets|build",
        values in [any_value(), any_value()],
    ) {
        let [base, over] = values.map(|value| json!({"services": {"web": {"image": "web", &key: value}}}).to_string());
        if let Ok(first) = project(&[("compose.yaml", base), ("compose.override.yaml", over)]) {
            let second = project(&[("compose.yaml", first.printable().to_string())]);
            prop_assert_eq!(second.map(|project| project.model), Ok(first.model));
        }
    }

    #[test]
    fn a_quoted_value_is_read_as_written(value in "[ -~é\n]{0,20}") {
        let quoted = value.replace('\\', "\\\\").replace('"', "\\\"");
        prop_assert_eq!(shell_split::split(&format!("\"{quoted}\"")), Ok((vec![value.clone()], None)));
        let project = with_env_file(format!("A=\"{}\" # note", quoted.replace('$', "\\$")).as_bytes()).unwrap();
        prop_assert_eq!(&project.model["services"]["web"]["environment"]["A"], &value);
    }

    #[test]
    fn a_printed_duration_is_read_back(nanos in 0..u64::MAX / 2, shift in 0..63) {
        let given = std::time::Duration::from_nanos(nanos >> shift);
        prop_assert_eq!(duration(&units::duration_text(given)), Ok(given));
    }
}
