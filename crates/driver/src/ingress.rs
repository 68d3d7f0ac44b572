//! The contract of ingress programs: `PROGRAM < request.json`. `docs/network/ingress.md` describes it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{child, exec};

/// The programs that are part of the CLI, which runs them as `berth ingress run NAME`.
pub const BUILT_IN: [&str; 4] = ["hetzner", "digitalocean", "cloudflare", "rfc2136"];

/// After this time the program is killed.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The desired state.
#[derive(Clone, Serialize, Deserialize)]
pub struct Request {
    /// The ready hosts. Never empty.
    pub hosts: Vec<Host>,
    /// The one of `hosts` that should have the floating IP.
    pub holder: Host,
    #[serde(default)]
    pub domains: Vec<String>,
    pub options: BTreeMap<String, String>,
    pub token: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Host {
    pub name: String,
    /// The address at which the other hosts reach this one.
    pub address: Option<IpAddr>,
    pub public_addresses: Vec<IpAddr>,
}

/// Runs a built-in program, or the file `name` in `dir`. Dropping the future kills the program.
pub async fn run(dir: &Path, name: &str, request: &Request) -> Result<(), String> {
    let mut command = exec::command(&dir.join(name));
    if BUILT_IN.contains(&name) {
        let own =
            std::env::current_exe().map_err(|error| format!("cannot find the program berth: {error}"))?;
        command = exec::command(&own.with_file_name("berth"));
        command.args(["ingress", "run", name]).env("BERTH_HOME", "/nonexistent");
    }
    let input = format!("{}\n", serde_json::json!(request));
    let output = child::run(&mut command, input.as_bytes(), TIMEOUT).await.map_err(|error| error.message)?;
    if output.status.success() { Ok(()) } else { Err(output.failure(name).message) }
}
