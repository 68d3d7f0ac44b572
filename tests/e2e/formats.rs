//! The compatibility checks that the tests of all earlier storage formats share.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use berth_tests::harness::client::localhost;
use berth_tests::harness::command::output;
use berth_tests::harness::fleet::{Fleet, Member, unpack};
use berth_tests::harness::requirement::require_faketime;
use berth_tests::harness::slot::acquire_permit;
use berth_tests::harness::wait::until;
use berth_tests::harness::{binary, http, require_aws_clients, require_docker};
use serde_json::Value;

use super::SOON;

/// The CLI commands whose output was recorded, each with its fixture file.
const RECORDED_COMMANDS: [(&str, &[&str]); 6] = [
    ("task-definition.json", &["task-definition", "describe", "web:1"]),
    ("parameter.json", &["parameter", "get", "/prod/db"]),
    ("secret.json", &["secret", "get", "token"]),
    ("security-groups.json", &["security-group", "list"]),
    ("service.json", &["service", "describe", "web"]),
    ("clusters.json", &["cluster", "list"]),
];

/// The fields that describe live state, which are not compared with the recording.
const LIVE_FIELDS: [&str; 16] = [
    "StateReasonData",
    "StateTransitionedTimestamp",
    "StateUpdatedTimestamp",
    "events",
    "lastError",
    "lastErrorTime",
    "pending",
    "runningCount",
    "pendingCount",
    "runningTasksCount",
    "pendingTasksCount",
    "repositoryUri",
    "rolloutState",
    "rolloutStateReason",
    "storedBytes",
    "updatedAt",
];

/// The environment variable that marks a test process whose clock is set back to the time when the fixture data was
/// recorded.
pub(crate) const REWOUND: &str = "BERTH_TEST_CLOCK_REWOUND";

/// The port of the HTTP listener in the stored fixture data.
const LISTENER_PORT: u16 = 19_090;

/// An earlier storage format, identified by its directory in `tests/fixtures`.
pub(crate) struct Format(pub(crate) &'static str);

// === impl Format ===

impl Format {
    /// Starts a controller, an agent and a proxy on the data of format 3 or later, and checks what they serve. The calling
    /// test must be called `stored_data_opens`.
    pub(crate) async fn check_installation(
        &self,
        check_additions: impl AsyncFnOnce(&mut Fleet) -> Result<()>,
    ) {
        let Some(python) = require_aws_clients().filter(|_| require_docker() && require_faketime()) else {
            return;
        };
        if std::env::var_os(REWOUND).is_none() {
            let _turn = acquire_permit().await;
            return self.rerun_after_the_recording(&format!("{}::stored_data_opens", self.module()));
        }
        let archive = self.file("stored.tar.gz");
        let fleet = Fleet::builder().controllers(1).agents(0).spare_agents(1).stored_in(&archive);
        let fleet = fleet.controller_flag("--instance-lost-after 1h").controller_flag("--regions eu-west-1");
        let mut fleet = fleet.start().await;
        self.check_cli_output(&fleet).await;
        self.check_aws_responses(&python, &fleet);
        self.check_command(&fleet, "volumes.json", &["volume", "list"]).await;
        self.check_command(&fleet, "second-volumes.json", &["volume", "list", "--region", "eu-west-1"]).await;
        self.check_command(&fleet, "runs.json", &["schedule", "history", "yearly"]).await;
        check_additions(&mut fleet).await.expect("the format's further resources are served");

        // The agent registers as the same instance, and reports that the container of its recorded task does not exist.
        fleet.berth(&["service", "scale", "web", "0"]).await.expect("the service is scaled");
        unpack(&archive, "agent", &fleet.data_dir(Member::Agent(0))).expect("the agent's data is unpacked");
        fleet.join(0).await;
        assert_eq!(fleet.instance(0), self.text("instance").trim());
        until("the recorded task stops", SOON, async || {
            let listed = fleet.berth_json(&["task", "list", "--all", "--service", "web"]).await?;
            ensure!(listed["tasks"][0]["lastStatus"] == "STOPPED", "{listed}");
            Ok(())
        })
        .await;

        // No controller is running, so the proxy can only know the listener from its own data directory.
        fleet.stop(Member::Agent(0)).await;
        fleet.stop(Member::Controller(0)).await;
        unpack(&archive, "proxy", &fleet.scratch("proxy").join("data"))
            .expect("the proxy's data is unpacked");
        let proxy = fleet.start_proxy("proxy").await.expect("the proxy starts");
        let body =
            until("the proxy listens", SOON, async || http::get(localhost(LISTENER_PORT), "/format").await)
                .await;
        assert_eq!(body, self.0.replace('-', " "));
        drop(proxy);
        fleet.finish().await;
    }

    /// Checks that the CLI's output still contains everything that was recorded for this data.
    pub(crate) async fn check_cli_output(&self, fleet: &Fleet) {
        until("it serves", SOON, async || fleet.api().cluster().await.map(drop)).await;
        for (name, requested) in RECORDED_COMMANDS {
            self.check_command(fleet, name, requested).await;
        }
    }

    /// Checks that a command's output still contains everything in the fixture `name`.
    pub(crate) async fn check_command(&self, fleet: &Fleet, name: &str, arguments: &[&str]) {
        self.check_json(name, &fleet.berth_json(arguments).await.expect("the command succeeds"));
    }

    /// Checks that the output of the format's `queries.py` still contains everything in `aws.json`.
    pub(crate) fn check_aws_responses(&self, python: &Path, fleet: &Fleet) {
        let mut command = Command::new(python);
        command.arg(root().join("tests/e2e").join(self.module()).join("queries.py"));
        command.arg(self.text("recorded-at").trim()).envs([
            ("AWS_ENDPOINT_URL", format!("http://{}", fleet.aws_address()).as_str()),
            ("AWS_ACCESS_KEY_ID", fleet.admin_key().access_key_id.as_str()),
            ("AWS_SECRET_ACCESS_KEY", fleet.admin_key().secret_access_key.as_str()),
            ("AWS_DEFAULT_REGION", "us-east-1"),
            ("AWS_CONFIG_FILE", "/nonexistent"),
            ("NO_PROXY", "127.0.0.1"),
            ("PYTHONDONTWRITEBYTECODE", "1"),
        ]);
        let printed = output(&mut command).expect("the queries succeed");
        self.check_json("aws.json", &serde_json::from_str(&printed).expect("the script prints JSON"));
    }

    /// Reruns `test` with its clock, and those of its child processes, set back to the time of the recording, because
    /// metrics and certificates expire.
    pub(crate) fn rerun_after_the_recording(&self, test: &str) {
        let recorded_at: i64 = self.text("recorded-at").trim().parse().expect("the fixture is a Unix time");
        let mut command = Command::new("faketime");
        command.args(["-m", "--exclude-monotonic", &format!("@{}", recorded_at + 60)]);
        command.arg(std::env::current_exe().expect("the test binary exists"));
        let printed = output(command.args(["--exact", test, "--nocapture"]).env(REWOUND, "1"));
        assert!(printed.expect("the test passes").contains(" 1 passed"), "{test} did not run");
    }

    /// Returns the name of the format's test module, and of the folder with its scripts.
    fn module(&self) -> String {
        self.0.replace('-', "_")
    }

    fn check_json(&self, name: &str, now: &Value) {
        let then: Value = serde_json::from_str(&self.text(name)).expect("the fixture is JSON");
        check_superset(name, &then, now).expect("the output contains every recorded field");
    }

    /// Checks that the binaries still have every recorded flag and environment variable.
    pub(crate) fn check_flags(&self, programs: &[&str]) {
        for program in programs {
            let help =
                Command::new(binary::path(program).expect("the binary is built")).arg("--help").output();
            let now = words(&String::from_utf8_lossy(&help.expect("the binary runs").stdout));
            let then = words(&self.text(&format!("{program}.help")));
            let gone: Vec<_> = then.difference(&now).collect();
            assert!(then.len() > 20 && gone.is_empty(), "{program} no longer has {gone:?}");
        }
    }

    /// Checks that the schema still has or reserves every recorded field number: old clients send them, and they are on disk.
    pub(crate) fn check_field_numbers(&self) {
        let schema =
            prost_reflect::DescriptorPool::decode(berth_proto::DESCRIPTOR_SET).expect("the schema is valid");
        let mut now = BTreeSet::new();
        for message in schema.all_messages() {
            let name = message.full_name();
            now.extend(message.fields().map(|field| format!("{name} {} {}", field.number(), field.name())));
        }
        for choice in schema.all_enums() {
            let name = choice.full_name();
            now.extend(choice.values().map(|value| format!("{name} {} {}", value.number(), value.name())));
        }
        let then = self.text("proto.lock");
        // A reserved number can never get another meaning.
        let is_reserved = |line: &str| {
            let mut parts = line.split(' ');
            let message = parts.next().and_then(|name| schema.get_message_by_name(name));
            let number = parts.next().and_then(|number| number.parse::<u32>().ok());
            let Some((message, number)) = message.zip(number) else { return false };
            message.reserved_ranges().any(|range| range.contains(&number))
        };
        let gone: Vec<_> = then.lines().filter(|line| !now.contains(*line) && !is_reserved(line)).collect();
        assert!(gone.is_empty(), "the schema no longer has {gone:?}");
    }

    pub(crate) fn text(&self, name: &str) -> String {
        std::fs::read_to_string(self.file(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        root().join("tests/fixtures").join(self.0).join(name)
    }
}

/// Checks that every field of `then` is in `now` with the same value, except fields that change at run time, such as
/// task counts.
pub(crate) fn check_superset(path: &str, then: &Value, now: &Value) -> Result<()> {
    match (then, now) {
        (Value::Object(then), Value::Object(now)) => {
            for (name, value) in then.iter().filter(|(name, _)| !LIVE_FIELDS.contains(&name.as_str())) {
                check_superset(&format!("{path}.{name}"), value, now.get(name).unwrap_or(&Value::Null))?;
            }
        }
        (Value::Array(then), Value::Array(now)) => {
            ensure!(then.len() == now.len(), "{path}: {} of {}", now.len(), then.len());
            for (at, (then, now)) in then.iter().zip(now).enumerate() {
                check_superset(&format!("{path}[{at}]"), then, now)?;
            }
        }
        _ => ensure!(then == now, "{path} was {then}, and is {now}"),
    }
    Ok(())
}

/// Returns the flags and environment variables that a help text mentions.
fn words(help: &str) -> BTreeSet<String> {
    let is_word =
        |word: &&str| word.starts_with("--") || word.starts_with("BERTH_") || word.starts_with("OTEL_");
    let words = help.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-' && letter != '_');
    words.filter(is_word).map(str::to_owned).collect()
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("..")
}
