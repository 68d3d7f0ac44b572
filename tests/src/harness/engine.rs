//! Direct access to a Docker daemon, so that tests can check what really runs without relying on Berth.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::command::output;

/// The read timeout for Docker's API, which responds slowly while Docker starts many containers at once.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// A container as Docker reports it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Container {
    /// Docker's container id.
    pub id: String,
    pub labels: BTreeMap<String, String>,
    pub running: bool,
    /// Whether the container is paused. A paused container also counts as running.
    pub paused: bool,
    /// The time of the container's last start, in Docker's format.
    pub started_at: String,
}

/// A client for one Docker daemon.
#[derive(Clone, Debug)]
pub struct Engine {
    address: Option<String>,
}

// === impl Container ===

impl Container {
    /// Returns the id of the container's task, or an empty string if it has no task label.
    #[must_use]
    pub fn task_id(&self) -> &str {
        self.labels.get("berth.task").map_or("", String::as_str)
    }
}

// === impl Engine ===

impl Engine {
    /// Returns the test machine's own Docker daemon, at `DOCKER_HOST` or the default socket. Agents use the same
    /// default.
    #[must_use]
    pub fn local() -> Self {
        Self { address: std::env::var("DOCKER_HOST").ok().filter(|address| !address.is_empty()) }
    }

    /// Returns the Docker daemon at an address such as `unix:///run/x.sock`.
    #[must_use]
    pub fn at(address: String) -> Self {
        Self { address: Some(address) }
    }

    /// Returns the address that the Docker daemon listens on, as passed to an agent's `--docker-host`.
    #[must_use]
    pub fn address(&self) -> &str {
        self.address.as_deref().unwrap_or("unix:///var/run/docker.sock")
    }

    /// Returns a `docker` command that targets this daemon.
    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("docker");
        if let Some(address) = &self.address {
            command.args(["--host", address]);
        }
        command.args(arguments);
        command
    }

    /// Runs a `docker` command against this daemon, and returns its stdout.
    pub fn docker(&self, arguments: &[&str]) -> Result<String> {
        output(&mut self.command(arguments))
    }

    /// Sends a GET request to Docker's API and returns the JSON response. Tests poll often, and running the `docker`
    /// CLI each time would load the machine.
    ///
    /// # Errors
    /// If the request fails, or Docker does not respond within a minute.
    pub fn api_get(&self, path: &str) -> Result<Value> {
        let socket = self.address().trim_start_matches("unix://");
        let mut connection = UnixStream::connect(socket).with_context(|| format!("connect to {socket}"))?;
        connection.set_read_timeout(Some(READ_TIMEOUT))?;
        // With HTTP/1.0, the response ends when the connection closes.
        write!(connection, "GET {path} HTTP/1.0\r\n\r\n")?;
        let mut response = String::new();
        connection.read_to_string(&mut response).with_context(|| format!("GET {path} of {socket}"))?;
        let (head, body) = response.split_once("\r\n\r\n").context("an answer with a head")?;
        ensure!(head.split(' ').nth(1) == Some("200"), "GET {path} of {socket}: {body}");
        serde_json::from_str(body).context("parse what the engine tells")
    }

    /// Checks that the Docker daemon responds.
    pub fn ping(&self) -> Result<()> {
        self.api_get("/images/json").map(drop)
    }

    /// Returns whether the Docker daemon responds and has this image.
    #[must_use]
    pub fn has_image(&self, name: &str) -> bool {
        self.api_get(&format!("/images/{name}/json")).is_ok()
    }

    /// Returns the ids of all containers with this label, running or not.
    fn labelled(&self, label: &str) -> Result<Vec<String>> {
        // The labels that tests use contain no characters that need URL encoding.
        let listed =
            self.api_get(&format!("/containers/json?all=1&filters=%7B%22label%22:%5B%22{label}%22%5D%7D"))?;
        Ok(listed.as_array().into_iter().flatten().map(|listed| text(&listed["Id"])).collect())
    }

    /// Returns the containers with this label (`name=value`), running or not, sorted by id.
    pub fn containers(&self, label: &str) -> Result<Vec<Container>> {
        let mut containers = Vec::new();
        for id in self.labelled(label)? {
            // Skip containers that were removed after the listing.
            if let Ok(reported) = self.api_get(&format!("/containers/{id}/json")) {
                containers.push(container(&reported));
            }
        }
        containers.sort();
        Ok(containers)
    }

    /// Returns the running containers with this label.
    pub fn running(&self, label: &str) -> Result<Vec<Container>> {
        Ok(self.containers(label)?.into_iter().filter(|container| container.running).collect())
    }

    /// Kills a container with SIGKILL, as the kernel's OOM killer would. Returns an error if it is not running.
    pub fn kill(&self, id: &str) -> Result<()> {
        self.docker(&["kill", id]).map(drop)
    }

    /// Removes every container with this label. Failures are ignored.
    pub fn remove_labelled(&self, label: &str) {
        let ids = self.labelled(label).unwrap_or_default();
        if !ids.is_empty() {
            let _ = output(self.command(&["rm", "--force", "--volumes"]).args(ids));
        }
    }
}

fn container(reported: &Value) -> Container {
    let labels = reported["Config"]["Labels"].as_object();
    Container {
        id: text(&reported["Id"]),
        labels: labels.into_iter().flatten().map(|(name, label)| (name.clone(), text(label))).collect(),
        running: reported["State"]["Running"].as_bool().unwrap_or(false),
        paused: reported["State"]["Paused"].as_bool().unwrap_or(false),
        started_at: text(&reported["State"]["StartedAt"]),
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
