//! Tests that the caller's own credentials reach no deployment.

use berth_process::identity::AdminIdentity;

use crate::{CliOutput, Fixture, Script, berth};

const NAME: &str = "AWS_SECRET_ACCESS_KEY";
const REFUSAL: &str = "contains your own Berth credentials";

/// Runs a command in a project with this Compose service. `KEY` stands for the name of the first variable.
async fn run(fixture: &Fixture, line: &str, service: &str, variables: &[(&str, &str)]) -> CliOutput {
    let dir = tempfile::tempdir().expect("a temporary directory is created");
    let (name, value) = variables[0];
    let container = format!("{{name: a, image: a, memory: 8, command: ['{value}']}}");
    for (path, text) in [
        (
            "compose.yaml",
            format!("name: shop\nservices:\n  web:\n    image: web\n    {service}\n").replace("KEY", name),
        ),
        ("manifest.yaml", format!("taskDefinitions: [{{family: a, containerDefinitions: [{container}]}}]")),
        (
            "manifest.yml",
            format!("name: a\ntype: Backend Service\nimage: {{location: a}}\nvariables:\n  A: x${{{name}}}"),
        ),
        ("app.env", format!("A=${{{name}}}")),
        ("Dockerfile", "FROM scratch".to_owned()),
    ] {
        std::fs::write(dir.path().join(path), text).expect("the file is written");
    }
    let mut command = berth(fixture.home.path());
    command.args(line.replace("KEY", name).split(' ')).current_dir(&dir).envs(variables.iter().copied());
    command.output().await.expect("the binary runs").into()
}

fn identity(fixture: &Fixture) -> AdminIdentity {
    AdminIdentity::load(&fixture.home.path().join("admin.json")).expect("init wrote the identity")
}

#[tokio::test]
async fn the_key_of_the_profile_is_refused_on_every_route() {
    let fixture = Fixture::new(Script::default()).await;
    let secret = identity(&fixture).admin_key.secret_access_key;
    for (line, service) in [
        ("apply", "environment: {URL: 's3://a:${KEY:-none}@store'}"),
        ("apply --dry-run", "environment: [KEY]"),
        ("apply", "env_file: app.env"),
        ("apply", "command: serve $KEY"),
        ("apply", "build: {context: ., args: [KEY]}"),
        ("apply", "secrets: [a]\nsecrets: {a: {environment: KEY}}"),
        ("apply", "configs: [a]\nconfigs: {a: {content: $KEY}}"),
        ("apply -f manifest.yaml", ""),
        ("apply -f manifest.yml --name shop --env test", ""),
        ("up web --image web -e KEY", ""),
        ("up web --image web --secret KEY", ""),
        ("config set web --env-file app.env", ""),
        ("run --image web -e KEY", ""),
    ] {
        let CliOutput { code, stderr, .. } = run(&fixture, line, service, &[(NAME, &secret)]).await;
        assert!(
            code == 2 && stderr.contains(REFUSAL) && stderr.contains(NAME),
            "{line}, {service}: {stderr}"
        );
        assert!(!stderr.contains(&secret), "{line}, {service}: the error has the secret");
    }
}

#[tokio::test]
async fn only_credentials_of_berth_are_refused() {
    let fixture = Fixture::new(Script::default()).await;
    let (own_id, token) = (identity(&fixture).admin_key.access_key_id, fixture.berth("token").await.stdout);
    let other = "x".repeat(40);
    for (name, value, key_id, is_refused) in [
        (NAME, other.as_str(), "BKUAAAAAAAAAAAAAAAAA", true),
        ("AWS_SESSION_TOKEN", &other, "BKT0123456789ABCDEF", true),
        ("BERTH_JOIN_TOKEN", &other, "", true),
        ("TOKEN", token.trim(), "", true),
        (NAME, &other, "AKIAIOSFODNN7EXAMPLE", false),
        (NAME, &other, &own_id, false),
    ] {
        let variables = [(name, value), ("AWS_ACCESS_KEY_ID", key_id)];
        let stderr = run(&fixture, "apply", "environment: [KEY]", &variables).await.stderr;
        assert_eq!(stderr.contains(REFUSAL), is_refused, "{name} with {key_id}: {stderr}");
    }
}
