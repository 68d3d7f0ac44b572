//! A container engine, seen past Berth: what really runs.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::command::output;

/// An engine that starts many containers at once is slow to tell of them.
const PATIENCE: Duration = Duration::from_secs(60);

/// One container as the engine itself tells it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Container {
    /// The engine's id.
    pub id: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Whether it runs now.
    pub running: bool,
    /// Whether it is held where it is; it counts as running.
    pub paused: bool,
    /// When it last started, as the engine spells it.
    pub started_at: String,
}

/// A container engine.
#[derive(Clone, Debug)]
pub struct Engine {
    address: Option<String>,
}

// === impl Container ===

impl Container {
    /// The id of the task it belongs to.
    #[must_use]
    pub fn task_id(&self) -> &str {
        self.labels.get("berth.task").map_or("", String::as_str)
    }
}

// === impl Engine ===

impl Engine {
    /// The machine's own, where agents look for it too.
    #[must_use]
    pub fn local() -> Self {
        Self { address: std::env::var("DOCKER_HOST").ok().filter(|address| !address.is_empty()) }
    }

    /// The one at an address, such as `unix:///run/x.sock`.
    #[must_use]
    pub fn at(address: String) -> Self {
        Self { address: Some(address) }
    }

    /// Where it listens: what an agent on its host is told.
    #[must_use]
    pub fn address(&self) -> &str {
        self.address.as_deref().unwrap_or("unix:///var/run/docker.sock")
    }

    /// A `docker` command line for this engine.
    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("docker");
        if let Some(address) = &self.address {
            command.args(["--host", address]);
        }
        command.args(arguments);
        command
    }

    /// Runs a `docker` command.
    ///
    /// # Errors
    /// When it fails.
    pub fn docker(&self, arguments: &[&str]) -> Result<String> {
        output(&mut self.command(arguments))
    }

    /// What its API answers. Tests look again and again, and a `docker` each time would be a load of its own.
    ///
    /// # Errors
    /// When it fails, or does not respond within a minute.
    pub fn ask(&self, path: &str) -> Result<Value> {
        let socket = self.address().trim_start_matches("unix://");
        let mut connection = UnixStream::connect(socket).with_context(|| format!("connect to {socket}"))?;
        connection.set_read_timeout(Some(PATIENCE))?;
        // By this version of HTTP the answer ends with the connection.
        write!(connection, "GET {path} HTTP/1.0\r\n\r\n")?;
        let mut answer = String::new();
        connection.read_to_string(&mut answer).with_context(|| format!("GET {path} of {socket}"))?;
        let (head, body) = answer.split_once("\r\n\r\n").context("an answer with a head")?;
        ensure!(head.split(' ').nth(1) == Some("200"), "GET {path} of {socket}: {body}");
        serde_json::from_str(body).context("parse what the engine tells")
    }

    /// Whether it answers.
    ///
    /// # Errors
    /// When it does not.
    pub fn answers(&self) -> Result<()> {
        self.ask("/images/json").map(drop)
    }

    /// Whether it answers, and has this image.
    #[must_use]
    pub fn has_image(&self, name: &str) -> bool {
        self.ask(&format!("/images/{name}/json")).is_ok()
    }

    /// The ids of the containers with a label.
    fn labelled(&self, label: &str) -> Result<Vec<String>> {
        // Labels here have nothing that would be written otherwise in a query.
        let listed =
            self.ask(&format!("/containers/json?all=1&filters=%7B%22label%22:%5B%22{label}%22%5D%7D"))?;
        Ok(listed.as_array().into_iter().flatten().map(|listed| text(&listed["Id"])).collect())
    }

    /// The containers with a label (`name=value`), running or not, in the order of their ids.
    ///
    /// # Errors
    /// When the engine does not answer.
    pub fn containers(&self, label: &str) -> Result<Vec<Container>> {
        let mut containers = Vec::new();
        for id in self.labelled(label)? {
            // One that is gone since the listing does not count.
            if let Ok(told) = self.ask(&format!("/containers/{id}/json")) {
                containers.push(container(&told));
            }
        }
        containers.sort();
        Ok(containers)
    }

    /// Those of them that run.
    ///
    /// # Errors
    /// When the engine does not answer.
    pub fn running(&self, label: &str) -> Result<Vec<Container>> {
        Ok(self.containers(label)?.into_iter().filter(|container| container.running).collect())
    }

    /// Kills a container at once, as the kernel does when memory is short.
    ///
    /// # Errors
    /// When it does not run.
    pub fn kill(&self, id: &str) -> Result<()> {
        self.docker(&["kill", id]).map(drop)
    }

    /// Removes every container with the label; what cannot be removed stays.
    pub fn remove_labelled(&self, label: &str) {
        let ids = self.labelled(label).unwrap_or_default();
        if !ids.is_empty() {
            let _ = output(self.command(&["rm", "--force", "--volumes"]).args(ids));
        }
    }
}

fn container(told: &Value) -> Container {
    let labels = told["Config"]["Labels"].as_object();
    Container {
        id: text(&told["Id"]),
        labels: labels.into_iter().flatten().map(|(name, label)| (name.clone(), text(label))).collect(),
        running: told["State"]["Running"].as_bool().unwrap_or(false),
        paused: told["State"]["Paused"].as_bool().unwrap_or(false),
        started_at: text(&told["State"]["StartedAt"]),
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
