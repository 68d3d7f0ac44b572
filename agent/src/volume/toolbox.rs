//! The toolbox: a container in which the volume tool runs.
//!
//! The agent's systemd unit cannot write to volumes, and an archive must not reach other files of the host. So the tool
//! runs in a container without a network, which mounts the volume and, read-only, the host's binaries.

use std::io;
use std::path::Path;
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_proto::ecs::v1 as ecs;
use berth_types::volume::Source;
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::io::AsyncWriteExt as _;

use super::tool;
use crate::pause::PauseContainers;
use crate::program;
use crate::runtime::access::{Archive, AttachedExec, ExecOptions};
use crate::runtime::{ContainerSpec, Error, Mount, Runtime, Volume, label};

const AGENT: &str = "/berth-agent";
const MOUNT_POINT: &str = "/volume";
/// The host directories that contain `tar` and the shared libraries.
const SYSTEM: [&str; 4] = ["/usr", "/bin", "/lib", "/lib64"];
/// The interval between checks for an exit code, which Docker has shortly after the output ends.
const EXIT_POLL: Duration = Duration::from_millis(50);

/// A running container in which the volume tool can be executed.
pub(crate) struct Toolbox {
    pub(crate) runtime_id: String,
    /// The volume's path inside the container.
    root: String,
}

/// What to do if a volume's source does not exist.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfMissing {
    Create,
    /// Return an error if the volume is missing. Used for read-only actions, so the volume is also mounted read-only.
    Fail,
    /// Like `Fail`, but the volume is writable, for the unnamed temporary file of a backup.
    FailButWrite,
}

/// Removes the volume tool's containers that an earlier agent process left behind, and resumes the containers that it
/// may have paused for a backup.
pub(crate) async fn remove_leftovers(runtime: &dyn Runtime) {
    for container in runtime.list().await.unwrap_or_default() {
        if container.labels.contains_key(label::TOOLBOX) {
            for writer in
                runtime.writers().await.unwrap_or_default().iter().filter(|it| it.is_own && it.is_paused)
            {
                if let Err(error) = runtime.resume(&writer.runtime_id).await {
                    tracing::warn!(runtime_id = writer.runtime_id, %error, "cannot resume a container");
                }
            }
            remove(runtime, &container.runtime_id).await;
        }
    }
}

/// Removes all of the volume tool's containers for a volume source. The caller must ensure that no request is using
/// that source.
pub(crate) async fn remove_of(runtime: &dyn Runtime, source: &Source) -> Result<(), Error> {
    for container in runtime.list().await? {
        if container.labels.get(label::TOOLBOX).is_some_and(|label| label == source.as_str()) {
            remove(runtime, &container.runtime_id).await;
        }
    }
    Ok(())
}

// === impl Toolbox ===

impl Toolbox {
    /// Starts a container for the volume tool. [`Error::NotFound`] means that the volume's source does not exist.
    /// `kept` is a second Docker volume, for the `keep` action.
    pub(crate) async fn start(
        runtime: &dyn Runtime,
        pause_containers: &PauseContainers,
        source: &Source,
        missing: IfMissing,
        kept: Option<&str>,
    ) -> Result<Self, Error> {
        let mut launch = launch(pause_containers, source).await?;
        launch.mounts.extend(kept.map(|name| Mount {
            source: name.to_owned(),
            container_path: tool::KEPT.to_owned(),
            read_only: false,
        }));
        let mount = |source: &str| Mount {
            source: source.to_owned(),
            container_path: MOUNT_POINT.to_owned(),
            read_only: missing == IfMissing::Fail,
        };
        let mut root = MOUNT_POINT.to_owned();
        let runtime_id = if let Source::Path(path) = source {
            let files = [&launch.files[..], &[mount(path)]].concat();
            match runtime.create(&ContainerSpec { files, ..launch.clone() }).await {
                Err(error) if error.to_string().contains(&format!("does not exist: {path}")) => {
                    // Mount the parent directory and let the tool create the volume there, because only the archive
                    // shows whether the volume is a file or a directory.
                    let split =
                        path.trim_end_matches('/').rsplit_once('/').filter(|_| missing == IfMissing::Create);
                    let (parent, name) = split.ok_or_else(|| Error::NotFound(error.to_string()))?;
                    launch.mounts.push(mount(&format!("{parent}/")));
                    root = format!("{MOUNT_POINT}/{name}");
                    runtime.create(&launch).await?
                }
                created => created?,
            }
        } else {
            let name = source.as_str();
            if !runtime.has_volume(name).await? {
                if missing != IfMissing::Create || matches!(source, Source::Driver(_)) {
                    return Err(Error::NotFound(format!("the Docker volume {name} does not exist")));
                }
                runtime.create_volume(&Volume { name: name.to_owned(), ..Volume::default() }).await?;
            }
            launch.mounts.push(mount(name));
            runtime.create(&launch).await?
        };
        if let Err(error) = runtime.start(&runtime_id).await {
            remove(runtime, &runtime_id).await;
            return Err(Error::Rejected(error.to_string()));
        }
        Ok(Self { runtime_id, root })
    }

    /// Returns the command line that runs an action of the volume tool.
    pub(crate) fn command(&self, action: &str) -> Vec<String> {
        [AGENT, tool::COMMAND, action, &self.root].map(str::to_owned).into()
    }

    /// Runs an action on the entry `name` of the volume, or on all of it if that is empty. Returns what it prints.
    pub(crate) async fn run(
        &self,
        runtime: &dyn Runtime,
        (action, name): (&str, &str),
        mut bytes: Archive,
    ) -> io::Result<String> {
        let mut command = self.command(action);
        if let Some(root) = command.last_mut().filter(|_| !name.is_empty()) {
            *root = format!("{root}/{name}");
        }
        let options = ExecOptions { command, ..ExecOptions::default() };
        let AttachedExec { id, mut input, mut output } =
            runtime.exec(&self.runtime_id, &options).await.map_err(io::Error::other)?;
        let send = async {
            while let Some(chunk) = bytes.try_next().await? {
                // A tool that stops reading prints why.
                if input.write_all(&chunk).await.is_err() {
                    break;
                }
            }
            let _ = input.shutdown().await;
            std::future::pending::<io::Result<()>>().await
        };
        let mut printed = Vec::new();
        let receive = async {
            while let Some(Ok((_, chunk))) = output.next().await {
                printed.extend_from_slice(&chunk);
            }
        };
        // Cancel-safe: sending ends only if the download fails, and receiving only when the tool exits.
        tokio::select! {
            sent = send => sent?,
            () = receive => {}
        }
        let printed = String::from_utf8_lossy(&printed).trim().to_owned();
        loop {
            match runtime.exec_exit_code(&id).await.map_err(io::Error::other)? {
                Some(0) if action == "seed" || !printed.is_empty() => return Ok(printed),
                Some(_) => return Err(io::Error::other(format!("the volume tool failed: {printed}"))),
                None => tokio::time::sleep(EXIT_POLL).await,
            }
        }
    }

    pub(crate) async fn remove(self, runtime: &dyn Runtime) {
        remove(runtime, &self.runtime_id).await;
    }
}

async fn launch(pause_containers: &PauseContainers, source: &Source) -> Result<ContainerSpec, Error> {
    let agent = program::own_path()
        .map_err(|error| Error::Rejected(format!("cannot find the agent's binary: {error}")))?;
    let read_only = |source: &str, path: &str| Mount {
        source: source.to_owned(),
        container_path: path.to_owned(),
        read_only: true,
    };
    let system = SYSTEM.into_iter().filter(|path| Path::new(path).exists()).map(|path| read_only(path, path));
    let labels =
        [(label::CONTAINER_INSTANCE, pause_containers.instance_id()), (label::TOOLBOX, source.as_str())];
    Ok(ContainerSpec {
        name: format!("berth-volume-{:016x}", Entropy::system().u64()),
        labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        definition: ecs::ContainerDefinition {
            image: Some(pause_containers.image().await.map_err(Error::Rejected)?.to_owned()),
            // Disable SELinux labelling, because SELinux would deny the container access to the host's binaries.
            docker_security_options: vec!["label=disable".to_owned()],
            ..ecs::ContainerDefinition::default()
        },
        network_mode: ecs::NetworkMode::None,
        // The least that a task can have. With Docker's default, a backup would starve the database that it saves.
        cpu_shares: 2,
        files: system.chain([read_only(&agent, AGENT)]).collect(),
        ..ContainerSpec::default()
    })
}

async fn remove(runtime: &dyn Runtime, runtime_id: &str) {
    let stopped = runtime.stop(runtime_id, Some(Duration::ZERO)).await;
    if let Err(error) = stopped.and(runtime.remove(runtime_id).await) {
        tracing::warn!(runtime_id, %error, "cannot remove a volume toolbox container");
    }
}
