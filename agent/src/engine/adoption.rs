//! Rebuilds the agent's tasks at startup, from its on-disk task ledger and the containers that have this instance's
//! label.
//!
//! Nothing is started or stopped here. A task on the manifest resumes from the current state of its containers. Running
//! containers whose task is not on the manifest become orphans. Stopped containers of unknown tasks are left for
//! cleanup.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_proto::agent::v1 as wire;
use futures::StreamExt as _;

use super::{EventLoop, Options, Parts, runtime_backoff};
use crate::definition::Definition;
use crate::manifest::{BuiltinImages, DesiredSet, DesiredTask, Unversioned};
use crate::runtime::{self, Runtime, Status, label};
use crate::task::{ManifestStatus, Outage, Task};

/// The maximum number of concurrent container inspections.
const INSPECT_CONCURRENCY: usize = 16;

/// Rebuilds the tasks of a restarted agent from its manifest, its stored reports and the containers that it found.
pub(super) fn adopt(
    desired_set: &DesiredSet,
    reports: &[wire::TaskReport],
    found: &[runtime::Container],
    now_ms: i64,
) -> BTreeMap<String, Task> {
    let reports: BTreeMap<_, _> = reports.iter().map(|report| (&report.task_id, report)).collect();
    let mut containers: BTreeMap<String, Vec<runtime::Container>> = BTreeMap::new();
    for container in found {
        if let Some(task_id) = container.labels.get(label::TASK).cloned() {
            containers.entry(task_id).or_default().push(container.clone());
        }
    }

    let is_running = |container: &runtime::Container| container.status == Status::Running;
    let running = containers.iter().filter(|(_, of_task)| of_task.iter().any(is_running)).map(|(id, _)| id);
    let ids: BTreeSet<String> =
        desired_set.tasks.keys().chain(reports.keys().copied()).chain(running).cloned().collect();

    let tasks = ids.into_iter().map(|id| {
        let found = containers.remove(&id).unwrap_or_default();
        let report = reports.get(&id).copied();
        let task = match desired_set.tasks.get(&id) {
            Some(desired) => {
                Task::restore(desired.clone(), ManifestStatus::InManifest, report, &found, now_ms)
            }
            None => {
                let desired = Arc::new(reconstruct(&id, report, &found));
                Task::restore(desired, ManifestStatus::Orphan, report, &found, now_ms)
            }
        };
        (id, task)
    });
    tasks.collect()
}

/// Reconstructs a task that is not on the manifest from its containers' labels and its last report.
pub(super) fn reconstruct(
    id: &str,
    report: Option<&wire::TaskReport>,
    found: &[runtime::Container],
) -> DesiredTask {
    let of_label =
        |key: &str| found.iter().find_map(|container| container.labels.get(key)).cloned().unwrap_or_default();

    let labelled = found.iter().filter_map(|container| container.labels.get(label::CONTAINER_NAME).cloned());
    let reported =
        report.into_iter().flat_map(|report| &report.containers).map(|container| container.name.clone());
    let names: BTreeSet<String> = labelled.chain(reported).collect();

    let running = found.iter().filter(|container| container.status == Status::Running);
    let running: BTreeSet<_> =
        running.filter_map(|container| container.labels.get(label::CONTAINER_NAME)).collect();
    // A container that has exited beside running ones, such as one that initialises a volume, was not essential.
    let containers = names.into_iter().map(|name| {
        let is_essential = running.is_empty() || running.contains(&name);
        (name, is_essential)
    });

    let revision = of_label(label::REVISION).parse().unwrap_or(0);
    DesiredTask {
        id: id.to_owned(),
        arn: of_label(label::TASK_ARN),
        stopped: false,
        is_standby: false,
        definition: Arc::new(Definition::of_orphan(&of_label(label::FAMILY), revision, containers)),
        cluster: of_label(label::CLUSTER),
        group: String::new(),
        traceparent: String::new(),
        gpu_ids: Vec::new(),
        volumes: Vec::new(),
        is_fenced: false,
        security_groups: Vec::new(),
        interface: None,
        is_host_isolated: false,
        awaited_ports: Vec::new(),
        search_domain: String::new(),
        builtin_images: BuiltinImages::default(),
        keeps_logs: Unversioned::default(),
        local_restart: Unversioned(wire::LocalRestart::Never),
        is_reconstructed: true,
    }
}

/// Lists and inspects every container of this instance.
async fn inspect_containers(runtime: &dyn Runtime) -> Result<Vec<runtime::Container>, runtime::Error> {
    let listed = runtime.list().await?;
    let inspections =
        listed.into_iter().map(|listed| async move { runtime.inspect(&listed.runtime_id).await });
    let found: Vec<_> =
        futures::stream::iter(inspections).buffer_unordered(INSPECT_CONCURRENCY).collect().await;
    found.into_iter().filter_map(Result::transpose).collect()
}

// === impl EventLoop ===

impl EventLoop {
    /// Builds the engine's state from the existing containers. Retries until the runtime responds, because the agent
    /// must know what is running before it reports or acts.
    pub(super) async fn adopt(options: Options, mut parts: Parts) -> Self {
        let mut backoff = runtime_backoff(&parts.entropy);
        let found = loop {
            match inspect_containers(&*parts.runtime).await {
                Ok(found) => break found,
                Err(error) => tracing::warn!(error = %error, "cannot list running containers"),
            }
            tokio::time::sleep(backoff.next_delay()).await;
        };

        let set = parts.ledger.manifest();
        let reports = std::mem::take(&mut parts.reports);
        let has_host_restarted = parts.has_host_restarted;
        let mut state = Self::new(options, parts);
        state.generation = set.generation;
        state.tasks = adopt(&set, &reports, &found, state.clock.unix_ms());

        if has_host_restarted {
            for task in state.tasks.values_mut() {
                task.blame(Outage::Host);
            }
        }
        for task in state.tasks.values_mut() {
            task.settle_found_exits();
        }
        state.adopt_pauses(&found);

        let adopted = state.tasks.values().filter(|task| task.is_admitted() && !task.is_finished()).count();
        if adopted > 0 {
            tracing::info!(tasks = adopted, "adopted the running tasks");
        }

        for task in state.tasks.values() {
            for (at, container) in task.containers().iter().enumerate() {
                if let Some(runtime_id) = container.runtime_id.clone() {
                    state.by_runtime_id.insert(runtime_id, (task.desired().id.clone(), at));
                }
            }
        }

        let ids: Vec<_> = state.tasks.keys().cloned().collect();
        for (id, desired) in &set.tasks {
            if desired.stopped {
                state.update_task(id, |task, _| task.stop());
            }
        }
        for id in ids {
            state.advance(&id);
        }
        state
    }
}

#[cfg(test)]
mod tests;
