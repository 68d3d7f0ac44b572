//! Tests of variables, secrets, volumes and release commands, in strict mode and with a key limited to one cluster.

use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::{require_docker, require_hosts};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The exit code of a failed deployment.
const FAILED: i32 = 5;

struct Deployer<'a> {
    fleet: &'a Fleet,
    key: Value,
    dir: TempDir,
}

impl<'a> Deployer<'a> {
    async fn new(fleet: &'a Fleet) -> Self {
        fleet.berth(&["iam", "enforce", "--strict"]).await.expect("switch strict mode on");
        let key = fleet.berth_json(&["key", "create", "--role", "deployer", "--cluster", "default"]).await;
        Self { fleet, key: key.expect("create a key"), dir: TempDir::new().expect("create a folder") }
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.path().join(name), text).expect("write a file");
    }

    /// Runs `berth` with the words of `line` and then `more`. Checks its exit code and standard error, and returns its output.
    async fn run(&self, line: &str, more: &[&str], code: i32, said: &str) -> String {
        let words: Vec<&str> = line.split_whitespace().chain(more.iter().copied()).collect();
        let mut command = self.fleet.berth_command(&words).expect("berth is built");
        command.env("BERTH_ACCESS_KEY_ID", self.key["accessKey"]["accessKeyId"].as_str().expect("an id"));
        command.env("BERTH_SECRET_ACCESS_KEY", self.key["secretAccessKey"].as_str().expect("a secret"));
        let output = command.current_dir(self.dir.path()).output().await.expect("run berth");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(code) && errors.contains(said),
            "{words:?}: {}: {errors}",
            output.status
        );
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    async fn ok(&self, line: &str, said: &str) -> String {
        self.run(line, &[], 0, said).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_express_service_keeps_its_settings_and_survives_a_failed_release() {
    if !require_hosts() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    let proxy = fleet.start_proxy_on_host(0).await.expect("start a proxy");
    let user = Deployer::new(&fleet).await;
    user.write(".env", "A=1\r\nexport GONE='x y'\r\n");
    let up = "up web --image berth-shell:1 --port 8080 --env-file .env --secret REVISION=good -v data:/data --release";
    user.run(up, &["false"], FAILED, "exit code 1").await;
    let release = "echo $REVISION >> /data/log; echo $A $B $GONE $(cat /data/log); test $REVISION = good";
    let url = user.run(up, &[release], 0, "  | 1 x y good\n").await;
    let tasks = user.ok("ps --service web -o name", "").await;

    user.run("up web --secret REVISION=bad", &[], FAILED, "  | 1 x y good bad\n").await;
    assert_eq!(user.ok("ps --service web -o name", "").await, tasks);
    let resolve = format!("{}:80:127.0.0.1", url.trim_start_matches("http://"));
    let response =
        fleet.on_host(Member::Agent(0), &["curl", "-sf", "--max-time", "30", "--resolve", &resolve, &url]);
    assert!(response.expect("the old version serves").contains("revision=good"));

    user.ok("up web --set B=2 --unset GONE", "  | 1 2 good bad good\n").await;
    user.ok("up web -e C=3 --detach", "removes the variables").await;
    assert_eq!(user.ok("config show web -o name", "").await, "C\nREVISION");
    drop(proxy);
    fleet.finish().await;
}

/// The services have no tasks, which is quicker. Their release commands show what a task would get.
#[tokio::test(flavor = "multi_thread")]
async fn a_changed_secret_deploys_the_services_that_use_it() {
    if !require_docker() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).start().await;
    let user = Deployer::new(&fleet).await;
    let container = |name| json!({"name": name, "image": "berth-shell:1", "memory": 16, "command": ["sleep", "600"], "stopTimeout": 1});
    user.write(
        "api.json",
        &json!({"family": "api", "containerDefinitions": [container("side"), container("app")]}).to_string(),
    );
    user.ok("task-definition register -f api.json", "").await;
    user.ok("service create api -t api -n 0 --wait", "").await;
    user.ok(r#"secret create default/db {"url":"one"}"#, "").await;
    user.write("empty.env", "# nothing yet\n");
    user.ok("config set api --container app --env-file empty.env", "Nothing changed").await;
    user.run("config set api A=1", &[], 2, "side, app").await;
    let set = "config set api --container app A=1 --secret OWN=x --secret-from DB=default/db:url --release";
    user.run(set, &["echo $A $OWN $DB"], 0, "  | 1 x one\n").await;
    user.run(set, &["echo $A $OWN $DB"], 0, "Nothing changed").await;
    user.ok(r#"secret put default/db {"url":"two"} --deploy"#, "  | 1 x two\n").await;
    user.ok("secret put default/api/OWN y --deploy", "  | 1 y two\n").await;
    user.ok("config unset api --container app A DB --release", "").await;
    user.ok("secret put default/db three --deploy", "No service uses").await;

    let missing =
        fleet.berth(&["config", "set", "api", "--container", "app", "--secret-from", "P=/none"]).await;
    assert!(format!("{missing:?}").contains("/none: there is no parameter"), "{missing:?}");

    // Neither a reference nor a release command gives the key a secret that it may not read.
    fleet.berth(&["secret", "create", "private", "value"]).await.expect("create a secret");
    let foreign = "config set api --container app --secret-from P=private";
    user.run(foreign, &[], 1, "secretsmanager:GetSecretValue").await;
    fleet.berth(&foreign.split(' ').collect::<Vec<_>>()).await.expect("an administrator may");
    user.run("config set api --container app --release env", &[], 1, "secretsmanager:GetSecretValue").await;

    let project =
        |more: &str| format!("name: shop\nservices:\n  job: {{image: 'berth-shell:1', scale: 0, {more}}}\n");
    user.write("compose.yaml", &project("x-berth: {release: 'echo 1; sleep 1; printf missing; exit 3'}"));
    user.run("apply -f compose.yaml", &[], FAILED, "3\n  | 1\n  | missing\nerror").await;
    user.write("compose.yaml", &project(""));
    user.ok("apply -f compose.yaml --wait", "").await;
    assert!(!user.ok("config show shop-job", "").await.contains("Release"));
    fleet.finish().await;
}
