//! Tells the runtime's observer about containers and commands. Nothing that fails here keeps them from starting.

use std::path::PathBuf;
use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_process::entropy::Entropy;
use bollard::Docker as Client;
use bollard::models::{ContainerConfig, ContainerInspectResponse};

use super::{Docker, exec, state};
use crate::runtime::access::{AttachedExec, ExecOptions};
use crate::runtime::observer::{ExecProcess, Profile};
use crate::runtime::{Error, Mount, Status, label};
use crate::{limits, sandbox};

/// Returns `None` for Berth's own containers, and for sandboxed ones, whose processes the host's kernel does not know.
pub(super) fn profile(found: ContainerInspectResponse) -> Option<Profile> {
    let state = state::container(found.clone());
    let (config, host) = (found.config?, found.host_config?);
    if !state.labels.contains_key(label::TASK) || host.runtime.as_deref() == Some(sandbox::RUNTIME) {
        return None;
    }
    let storage = found.graph_driver.map(|driver| driver.data).unwrap_or_default();
    let layers = ["UpperDir", "LowerDir"].into_iter().filter_map(|name| storage.get(name));
    let mounts = found.mounts.into_iter().flatten().filter_map(|mount| {
        let source = mount.source.filter(|source| !source.is_empty())?;
        Some(Mount { source, container_path: mount.destination?, read_only: mount.rw == Some(false) })
    });
    Some(Profile {
        runtime_id: state.runtime_id,
        labels: state.labels,
        health_check: health_check(&config),
        image: config.image.unwrap_or_default(),
        is_privileged: host.privileged == Some(true),
        added_capabilities: host.cap_add.unwrap_or_default(),
        mounts: mounts.collect(),
        layers: layers.flat_map(|list| list.split(':')).map(PathBuf::from).collect(),
        pid: state.pid.filter(|_| state.status == Status::Running),
        started_at_ms: state.started_at_ms,
    })
}

// === impl Docker ===

impl Docker {
    pub(super) async fn announce_start(&self, runtime_id: &str) {
        if let Some(observer) = self.observer.get().filter(|observer| observer.is_active())
            && let Some(profile) = self.inspect_any(runtime_id).await.ok().flatten().and_then(profile)
        {
            observer.before_start(profile).await;
        }
    }

    pub(super) async fn announced_exec(
        &self,
        runtime_id: &str,
        options: &ExecOptions,
    ) -> Result<AttachedExec, Error> {
        let client = self.client().await?;
        let Some(observer) = self.observer.get().filter(|_| !options.attach) else {
            return exec::start(&client, runtime_id, options).await;
        };
        let process = observer.before_exec(runtime_id, &options.caller);
        let started = exec::start(&client, runtime_id, options).await?;
        if observer.is_active() {
            let found = tokio::time::timeout(limits::EXEC_PID_TIMEOUT, exec_process(&client, &started.id));
            process.send_replace(found.await.unwrap_or(ExecProcess::Unknown));
        }
        Ok(started)
    }
}

/// Docker attaches to a command before it starts it, so the process id appears a little later.
async fn exec_process(client: &Client, id: &str) -> ExecProcess {
    let mut backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(100), Entropy::system());
    while let Ok(found) = client.inspect_exec(id).await {
        match found.pid.and_then(|pid| u32::try_from(pid).ok()) {
            Some(pid @ 1..) => return ExecProcess::Started { pid },
            _ if found.exit_code.is_some_and(|code| code != 0) => return ExecProcess::Failed,
            _ => tokio::time::sleep(backoff.next_delay()).await,
        }
    }
    ExecProcess::Unknown
}

fn health_check(config: &ContainerConfig) -> Vec<String> {
    match config.healthcheck.as_ref().and_then(|check| check.test.as_deref()) {
        Some([kind, command @ ..]) if kind == "CMD" => command.to_vec(),
        Some([kind, command @ ..]) if kind == "CMD-SHELL" => {
            let shell = config.shell.clone().filter(|shell| !shell.is_empty());
            [shell.unwrap_or_else(|| vec!["/bin/sh".to_owned(), "-c".to_owned()]), command.to_vec()].concat()
        }
        _ => Vec::new(),
    }
}
