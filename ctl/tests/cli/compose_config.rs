//! Compares `berth apply --print-config` with `docker compose config` on the projects in `ctl/tests/compose`.
//!
//! In the test files there, `=== TITLE` starts a project and `--- PATH` starts a file of that project. Each `$
//! [VARIABLE=VALUE]… [FLAG]…` line before the project's first file defines one run. A project without such lines is run
//! once, with no variables or flags.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

/// A directory name that Compose has to normalise to get the project name.
const DIR_NAME: &str = "My.Shop_1";

fn docker_compose() -> Option<String> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../tools/conda-program.sh");
    let arguments = ["docker-compose=5.5.1", "docker-compose"];
    let output = Command::new(script).args(arguments).output().expect("the script runs");
    if !output.status.success() {
        let mut skip = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/skip.sh"));
        skip.arg("compose_config needs the pinned version of docker-compose on PATH, or micromamba");
        let status = skip.status().expect("the script runs");
        assert!(status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        return None;
    }
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Runs the command and returns the Compose model that it prints, without extension keys, or its error message.
fn model(command: &mut Command, dir: &Path, variables: &[&str]) -> Result<Value, String> {
    let variables = variables.iter().filter_map(|word| word.split_once('='));
    let output = command
        .current_dir(dir)
        .env_clear()
        .env("HOME", dir)
        .envs(variables)
        .output()
        .expect("the command runs");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(matches!(output.status.code(), Some(0..100)), "{command:?} crashed: {stderr}");
    let mut model: serde_json::Map<String, Value> =
        serde_json::from_slice(&output.stdout).map_err(|_| stderr)?;
    model.retain(|key, _| !key.starts_with("x-"));
    Ok(model.into())
}

fn differences(path: &str, ours: &Value, theirs: &Value) -> Vec<String> {
    match (ours, theirs) {
        _ if ours == theirs => Vec::new(),
        (Value::Object(map), Value::Object(other)) if map.keys().eq(other.keys()) => map
            .iter()
            .flat_map(|(key, value)| differences(&format!("{path}.{key}"), value, &other[key]))
            .collect(),
        _ => vec![format!("{path}\n  berth:   {ours}\n  compose: {theirs}")],
    }
}

fn compare(projects: &str, is_valid: bool) {
    let Some(compose) = docker_compose() else { return };
    let mut wrong = Vec::new();
    for project in projects.trim_start_matches("=== ").split("\n=== ") {
        let root = tempfile::tempdir().expect("a temporary directory is created");
        let dir = root.path().join(DIR_NAME);
        let mut parts = project.split("\n--- ");
        let header: Vec<&str> = parts.next().expect("the project has a title").lines().collect();
        for (name, content) in
            parts.map(|part| part.split_once('\n').expect("the file name is followed by content"))
        {
            let path = dir.join(name);
            std::fs::create_dir_all(path.parent().expect("the path has a parent directory"))
                .expect("the directory is created");
            std::fs::write(path, content).expect("the file is written");
        }
        for run in if header.len() > 1 { &header[1..] } else { &["$"] } {
            let (variables, flags): (Vec<_>, Vec<_>) =
                run.split(' ').skip(1).partition(|word| word.contains('='));
            let mut berth = Command::new(env!("CARGO_BIN_EXE_berth"));
            let ours = model(berth.args(["apply", "--print-config"]).args(&flags), &dir, &variables);
            let theirs = model(
                Command::new(&compose).args(&flags).args(["config", "--format", "json"]),
                &dir,
                &variables,
            );
            let title = format!("{} {run} ", header[0]);
            match (ours, theirs) {
                (Ok(ours), Ok(theirs)) if is_valid => wrong.extend(differences(&title, &ours, &theirs)),
                (Err(_), Err(_)) if !is_valid => {}
                (ours, theirs) => {
                    wrong.push(format!("{title}\n  berth:   {:?}\n  compose: {:?}", ours.err(), theirs.err()))
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn syntax_is_read_as_docker_compose_reads_it() {
    compare(include_str!("../compose/syntax.txt"), true);
}

#[test]
fn files_are_combined_as_docker_compose_combines_them() {
    compare(include_str!("../compose/files.txt"), true);
}

#[test]
fn invalid_projects_are_rejected_by_both() {
    let project = |keys| format!("=== {keys}\n--- compose.yaml\nservices: {{web: {{image: web, {keys}}}}}\n");
    compare(&include_str!("../compose/invalid.txt").lines().map(project).collect::<String>(), false);
}
