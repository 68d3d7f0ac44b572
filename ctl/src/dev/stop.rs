//! Stops a dev cluster's processes, or removes the whole cluster.

use std::path::Path;
use std::time::Duration;

use super::state::{Kind, Member, State};
use super::{containers, layout, machines, process, up};
use crate::api;
use crate::context::Context;
use crate::failure::{Failure, OrUsage as _};
use crate::names::short;
use crate::profile::Profiles;
use crate::progress::Progress;

/// How long a process may take to exit before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for listing container instances before the dev cluster is removed.
const LIST_INSTANCES_TIMEOUT: Duration = Duration::from_secs(3);

/// Stops the processes that `chosen` selects. Controllers stop last, so that the other processes can disconnect
/// cleanly. Containers and state remain.
pub(crate) async fn stop_processes(
    state: &mut State,
    dir: &Path,
    chosen: impl Fn(&Member) -> bool,
) -> Result<(), Failure> {
    let is_controller = |member: &Member| matches!(member.kind, Kind::Controller { .. });
    let members = state.members.iter().filter(|member| chosen(member)).cloned();
    let (controllers, others): (Vec<Member>, Vec<Member>) = members.partition(is_controller);
    for group in [others, controllers] {
        let stops = group.iter().filter_map(|member| {
            let data_dir = member.data_dir(dir);
            member.pid.map(|pid| async move { process::stop(pid, &data_dir, STOP_TIMEOUT).await })
        });
        futures::future::join_all(stops).await;
    }
    for member in state.members.iter_mut().filter(|member| chosen(member)) {
        member.pid = None;
    }
    state.store(dir)
}

/// Removes a dev cluster: its processes, machines, containers, state and profile.
pub(crate) async fn down(context: &Context, dir: &Path) -> Result<(), Failure> {
    let Some(mut state) = State::load(dir)? else {
        context.output.note("There is no dev cluster here: nothing to do.");
        return Ok(());
    };
    let mut progress = Progress::start(&context.output, "stopping the processes");
    record_instances(&mut state, dir).await;
    stop_processes(&mut state, dir, |_| true).await?;
    let (mut removed, mut deleted) = (0, 0);
    if let Some(subnet) = state.machine_subnet {
        progress.update("deleting the machines");
        deleted = machines::remove(subnet, dir).await?;
    }
    if state.runtime == "docker" && !state.instance_ids.is_empty() {
        progress.update("removing the containers");
        match containers::remove(&state.instance_ids, state.docker_host.as_deref()) {
            Ok(count) => removed = count,
            Err(failure) => progress.suspend(|| context.output.failure(&failure)),
        }
        process::remove_task_network();
    }
    remove_files(&state, dir)?;
    restore_profile(context, &state)?;
    progress.done(&match (layout::counted(deleted, "machine"), layout::counted(removed, "container")) {
        _ if deleted + removed == 0 => "removed the dev cluster".to_owned(),
        (_, containers) if deleted == 0 => format!("removed the dev cluster and {containers}"),
        (machines, _) if removed == 0 => format!("removed the dev cluster and {machines}"),
        (machines, containers) => format!("removed the dev cluster, {machines} and {containers}"),
    });
    Ok(())
}

/// Records the dev cluster's container instances. Each local agent lists its instances in the file that it writes when
/// it is ready. Agents that joined from elsewhere are known only to the controllers.
async fn record_instances(state: &mut State, dir: &Path) {
    state.record_instances(dir, []);
    if !state.controllers().any(|member| member.is_running(dir)) {
        return;
    }
    let Ok(session) = up::session(state, dir) else {
        return;
    };
    // If the call fails, remove the cluster anyway, using the instances that are already known.
    if let Ok(Ok(arns)) =
        tokio::time::timeout(LIST_INSTANCES_TIMEOUT, api::instance_arns(&session, None)).await
    {
        state.record_instances(dir, arns.iter().map(|arn| short(arn).to_owned()));
    }
}

/// Removes only the files that a dev cluster writes, because the directory may contain the user's own files.
fn remove_files(state: &State, dir: &Path) -> Result<(), Failure> {
    let removing = || format!("removing the state in {}", dir.display());
    let gone = |result: std::io::Result<()>| match result {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error).or_usage(removing),
        _ => Ok(()),
    };
    for member in &state.members {
        gone(std::fs::remove_dir_all(member.data_dir(dir)))?;
        gone(std::fs::remove_file(member.log_file(dir)))?;
        gone(std::fs::remove_file(member.ready_file(dir)))?;
    }
    for file in ["controller.json", "agent.json", "proxy.json", "admin.json", "ca.pem", "state.json"] {
        gone(std::fs::remove_file(dir.join(file)))?;
    }
    // Removing the directory fails if it still contains the user's files, which must stay.
    let _ = std::fs::remove_dir(dir);
    Ok(())
}

fn restore_profile(context: &Context, state: &State) -> Result<(), Failure> {
    let mut all = Profiles::load(&context.home)?;
    all.profiles.remove(up::PROFILE);
    if all.current.as_deref() == Some(up::PROFILE) {
        all.current = state.previous_profile.clone().filter(|name| all.profiles.contains_key(name));
    }
    all.store(&context.home)
}
