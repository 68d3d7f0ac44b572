//! Runs the Python test scripts in `clients/`.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use berth_tests::harness::fleet::{Fleet, Member};
use tokio::process::Command;

/// The default deadline of a script, which is long enough for the slowest script on two busy cores.
const DEADLINE: Duration = Duration::from_secs(300);

/// A runner for the scripts in `clients/`, with the environment that points AWS clients at one test fleet.
pub(crate) struct Clients {
    python: PathBuf,
    environment: Vec<(&'static str, String)>,
}

// === impl Clients ===

impl Clients {
    /// Creates a runner that uses the administrator's access key.
    pub(crate) fn new(python: &Path, fleet: &Fleet) -> Self {
        let key = fleet.admin_key();
        let environment = vec![
            ("AWS_ENDPOINT_URL", format!("http://{}", fleet.aws_address())),
            ("AWS_ACCESS_KEY_ID", key.access_key_id.clone()),
            ("AWS_SECRET_ACCESS_KEY", key.secret_access_key.clone()),
            ("AWS_DEFAULT_REGION", "us-east-1".to_owned()),
            // Ignore this machine's own AWS configuration and credentials.
            ("AWS_CONFIG_FILE", "/nonexistent".to_owned()),
            ("AWS_SHARED_CREDENTIALS_FILE", "/nonexistent".to_owned()),
            ("AWS_EC2_METADATA_DISABLED", "true".to_owned()),
            ("NO_PROXY", "127.0.0.1".to_owned()),
            ("PYTHONDONTWRITEBYTECODE", "1".to_owned()),
        ];
        Self { python: python.to_owned(), environment }
    }

    /// Adds a variable to the scripts' environment.
    pub(crate) fn with(mut self, name: &'static str, value: &str) -> Self {
        self.environment.push((name, value.to_owned()));
        self
    }

    /// Like [`Self::new`], for an endpoint with TLS.
    pub(crate) fn over_tls(python: &Path, fleet: &Fleet) -> Self {
        let mut clients = Self::new(python, fleet);
        clients.environment.retain(|(name, _)| *name != "AWS_ENDPOINT_URL");
        clients.environment.extend([
            ("AWS_ENDPOINT_URL", format!("https://{}", fleet.aws_address())),
            ("AWS_CA_BUNDLE", fleet.ca_file().display().to_string()),
        ]);
        clients
    }

    /// Runs a script, and asserts that it exits with 0.
    pub(crate) async fn run(&self, program: &str) {
        self.run_within(program, DEADLINE).await;
    }

    /// Like [`Self::run`], on the host of a member.
    pub(crate) fn run_on_host(&self, program: &str, fleet: &Fleet, member: Member) {
        let mut line = vec!["timeout".to_owned(), DEADLINE.as_secs().to_string(), "env".to_owned()];
        line.extend(self.environment.iter().map(|(name, value)| format!("{name}={value}")));
        line.push(self.python.display().to_string());
        line.push(format!("{}/api/clients/{program}", env!("CARGO_MANIFEST_DIR")));
        let line: Vec<&str> = line.iter().map(String::as_str).collect();
        fleet.on_host(member, &line).expect("the script succeeds");
    }

    /// Like [`Self::run`], with a custom deadline.
    pub(crate) async fn run_within(&self, program: &str, deadline: Duration) {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("api/clients");
        let command = Command::new(&self.python)
            .arg(dir.join(program))
            .envs(self.environment.iter().map(|(name, value)| (*name, value)))
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let output = tokio::time::timeout(deadline, command)
            .await
            .expect("the script finishes before the deadline")
            .expect("the script starts");
        let (said, wrong) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "{program}: {}\n{said}\n{wrong}", output.status);
    }
}
