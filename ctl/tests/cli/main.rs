//! End-to-end tests of the CLI: they run the binary against a small mock server with scripted responses.
//!
//! Like a real controller, the server uses TLS with a certificate from the CA that `berth init` created, and rejects
//! calls that are not signed with the administrator's key.
#![forbid(unsafe_code)]

mod compose_config;
mod connection;
mod credentials;
mod documents;
mod running;
mod scheduling;
mod server;
mod services;

use std::path::Path;
use std::process::{Output, Stdio};

use berth_process::identity::{CONTROLLER_FILE, ClusterIdentity};
use berth_process::net::{Listen as _, bind, serve};
use berth_process::shutdown::{OnError, Shutdown};
use tempfile::TempDir;
use tokio::process::Command;

pub(crate) use server::Script;

/// A test fixture: a mock server, and a Berth home directory with a profile that points to it.
pub(crate) struct Fixture {
    pub(crate) home: TempDir,
    pub(crate) address: String,
    shutdown: Shutdown,
}

/// The exit code and output of one run of the CLI.
pub(crate) struct CliOutput {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

// === impl Fixture ===

impl Fixture {
    /// Creates keys and a profile with `berth init`, as a user would, and starts a mock server that uses them.
    pub(crate) async fn new(script: Script) -> Self {
        let home = tempfile::tempdir().expect("a temporary directory is created");
        let listen = bind(([127, 0, 0, 1], 0).into()).expect("a loopback port is free");
        let address = listen.local_addr().expect("the listener is bound").to_string();
        let made = run_in(home.path(), &format!("init --endpoint {address}")).await;
        assert_eq!(made.code, 0, "{}", made.stderr);
        let identity = ClusterIdentity::load(&home.path().join(CONTROLLER_FILE))
            .expect("init wrote a valid identity file");
        let certificate =
            identity.authority.issue(&["127.0.0.1".to_owned()]).expect("the CA issues a certificate");
        let shutdown = Shutdown::new();
        let routes = server::routes(script, identity);
        let stop = shutdown.clone();
        shutdown.spawn("serve", OnError::Log, async move {
            serve(routes, listen, Some(&certificate), &stop).await
        });
        Self { home, address, shutdown }
    }

    /// Runs `berth` with these arguments, split at spaces.
    pub(crate) async fn berth(&self, line: &str) -> CliOutput {
        run_in(self.home.path(), line).await
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.shutdown.trigger();
    }
}

/// Returns a command that runs `berth` with `home` as `BERTH_HOME`. No environment variables are inherited.
pub(crate) fn berth(home: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_berth"));
    command
        .env_clear()
        .env("BERTH_HOME", home)
        .env("PATH", "/usr/bin:/bin")
        .stdin(Stdio::null())
        .kill_on_drop(true);
    command
}

pub(crate) async fn run_in(home: &Path, line: &str) -> CliOutput {
    berth(home).args(line.split_whitespace()).output().await.expect("the binary runs").into()
}

// === impl CliOutput ===

impl From<Output> for CliOutput {
    fn from(output: Output) -> Self {
        Self {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8(output.stdout).expect("standard output is UTF-8"),
            stderr: String::from_utf8(output.stderr).expect("standard error is UTF-8"),
        }
    }
}
