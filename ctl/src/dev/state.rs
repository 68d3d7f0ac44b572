//! The state of a dev cluster that persists between CLI invocations, in `state.json` in its directory.

use std::path::{Path, PathBuf};

use berth_driver::local::Subnet;
use serde::{Deserialize, Serialize};

use super::process;
use crate::failure::{Failure, OrUsage as _};
use crate::profile::write_private;

/// The processes of a dev cluster, and the data that `berth dev down` needs to clean up.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct State {
    pub(crate) members: Vec<Member>,
    /// The container runtime: `docker` or `sim`.
    pub(crate) runtime: String,
    #[serde(default)]
    pub(crate) docker_host: Option<String>,
    /// The CLI profile that was current before `berth dev`. `berth dev down` restores it.
    #[serde(default)]
    pub(crate) previous_profile: Option<String>,
    /// The IDs of all container instances seen so far. Their containers belong to this dev cluster.
    #[serde(default)]
    pub(crate) instance_ids: Vec<String>,
    /// The subnet of the `local` driver, if the cluster has one.
    #[serde(default)]
    pub(crate) machine_subnet: Option<Subnet>,
}

/// One process of a dev cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Member {
    /// The name of the process and of its data directory, such as `controller-1` or `agent-2`.
    pub(crate) name: String,
    #[serde(flatten)]
    pub(crate) kind: Kind,
    #[serde(default)]
    pub(crate) pid: Option<u32>,
}

/// The role of a dev cluster's process.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "kind")]
pub(crate) enum Kind {
    #[serde(rename_all = "camelCase")]
    Controller {
        port: u16,
        ops_port: u16,
        /// The port of the AWS API, or 0 for any free port. State files written before this field existed default to 0.
        #[serde(default)]
        aws_port: u16,
    },
    #[serde(rename_all = "camelCase")]
    Agent { zone: String, cpu_units: u64, memory_mib: u64 },
    /// The load balancer proxy, which routes requests to services.
    Proxy,
    /// An agent in a separate ECS cluster, used only if the dev cluster has no other agent. It sets up the network
    /// routes through which the proxy reaches `awsvpc` tasks on the driver's machines.
    Router,
}

// === impl State ===

impl State {
    fn path(dir: &Path) -> PathBuf {
        dir.join("state.json")
    }

    /// Loads the state of the dev cluster in `dir`. Returns `None` if there is no dev cluster.
    pub(crate) fn load(dir: &Path) -> Result<Option<Self>, Failure> {
        let path = Self::path(dir);
        let reading = || format!("reading {}", path.display());
        match std::fs::read_to_string(&path) {
            Ok(text) => serde_json::from_str(&text).or_usage(reading).map(Some),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).or_usage(reading),
        }
    }

    /// Writes the state to `state.json` in `dir`.
    pub(crate) fn store(&self, dir: &Path) -> Result<(), Failure> {
        let path = Self::path(dir);
        let writing = || format!("writing {}", path.display());
        let text = serde_json::to_string_pretty(self).or_usage(writing)?;
        write_private(&path, &text).or_usage(writing)
    }

    pub(crate) fn controllers(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| matches!(member.kind, Kind::Controller { .. }))
    }

    pub(crate) fn agents(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| matches!(member.kind, Kind::Agent { .. }))
    }

    /// Records the container instances that are listed in `others` or in the agents' ready files (the files that agents
    /// write once they have started).
    pub(crate) fn record_instances(&mut self, dir: &Path, others: impl IntoIterator<Item = String>) {
        let own: Vec<String> =
            self.members.iter().flat_map(|member| instances_of(&member.ready_file(dir))).collect();
        self.instance_ids.extend(own);
        self.instance_ids.extend(others);
        self.instance_ids.sort();
        self.instance_ids.dedup();
    }

    /// Returns the addresses of the controllers.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.controllers().filter_map(Member::address).collect()
    }
}

/// Returns the container instances listed in the file that an agent writes when it is ready. The list is empty if there
/// is no file yet.
fn instances_of(ready_file: &Path) -> Vec<String> {
    #[derive(Default, Deserialize)]
    struct Ready {
        #[serde(default)]
        container_instances: Vec<String>,
    }
    let text = std::fs::read_to_string(ready_file).unwrap_or_default();
    serde_json::from_str::<Ready>(&text).unwrap_or_default().container_instances
}

// === impl Member ===

impl Member {
    /// Returns the listen address of a controller, or `None` for other processes.
    pub(crate) fn address(&self) -> Option<String> {
        match self.kind {
            Kind::Controller { port, .. } => Some(format!("127.0.0.1:{port}")),
            Kind::Agent { .. } | Kind::Proxy | Kind::Router => None,
        }
    }

    pub(crate) fn data_dir(&self, dir: &Path) -> PathBuf {
        dir.join(&self.name)
    }

    pub(crate) fn log_file(&self, dir: &Path) -> PathBuf {
        dir.join(format!("{}.log", self.name))
    }

    /// Returns the path of the file that the process writes when it is ready.
    pub(crate) fn ready_file(&self, dir: &Path) -> PathBuf {
        dir.join(format!("{}.ready.json", self.name))
    }

    /// Returns whether this process of the dev cluster is still running.
    pub(crate) fn is_running(&self, dir: &Path) -> bool {
        self.pid.is_some_and(|pid| process::is_running(pid, &self.data_dir(dir)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_accumulates_instance_ids() {
        let dir = tempfile::tempdir().expect("a temporary directory can be created");
        let kind = Kind::Agent { zone: "a".to_owned(), cpu_units: 1, memory_mib: 1 };
        let agent = Member { name: "agent-1".to_owned(), kind, pid: Some(7) };
        let mut state = State { members: vec![agent.clone()], ..State::default() };
        state.record_instances(dir.path(), ["b".to_owned()]);
        assert_eq!(state.instance_ids, ["b"]);
        std::fs::write(agent.ready_file(dir.path()), r#"{"ops":"127.0.0.1:1","container_instances":["a"]}"#)
            .expect("the ready file can be written");
        state.record_instances(dir.path(), ["b".to_owned()]);
        assert_eq!(state.instance_ids, ["a", "b"]);
        state.store(dir.path()).expect("the state can be written");
        assert_eq!(State::load(dir.path()).expect("the state can be read"), Some(state));
    }
}
