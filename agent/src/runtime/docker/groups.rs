//! Control groups of tasks: the kernel holds all containers of such a task to the limits that it has as a whole.
//!
//! A group lies where Docker has its containers anyway, so that tasks with a group and containers without one compete for the
//! processor on equal terms. Whose it is, its name says; so the kernel is asked which ones there are, and nothing has to be
//! remembered over a restart. Docker puts a container into the group that its launch names.
//!
//! With Docker's driver `cgroupfs` a group is a folder of the kernel's ([`folders`]), with `systemd` a slice ([`slices`]).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bollard::Docker as Client;
use bollard::models::{SystemInfo, SystemInfoCgroupDriverEnum as Driver, SystemInfoCgroupVersionEnum};
use parking_lot::Mutex;

use super::error::explain;
use crate::runtime::{Error, TaskLimits};

mod folders;
mod slices;
mod values;

use values::Weights;

/// Where Linux has its control groups. Docker expects them there as well.
const TOP: &str = "/sys/fs/cgroup";
/// By which groups of ours are known.
const PREFIX: &str = "berth";

/// The groups of one instance's tasks.
pub(super) struct Groups {
    instance_id: String,
    /// What Docker was told as its `--cgroup-parent`.
    parent: Option<String>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Where groups are, as it was seen last.
    place: Option<Place>,
    /// The groups that this run of the agent made, by task, as launches name them.
    made: BTreeMap<String, String>,
    /// Somebody was told that there can be none.
    is_told: bool,
}

/// Which control groups a kernel has: one tree with everything in it, or a tree for each resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    One,
    Two,
}

/// Where the groups of tasks are, and who makes them.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Place {
    version: Version,
    parent: Parent,
}

/// What Docker's containers are in unless their launch says otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Parent {
    /// A path below the top of each tree.
    Folder(String),
    /// The name of a slice.
    Slice(String),
}

// === impl Groups ===

impl Groups {
    pub(super) fn new(instance_id: &str, parent: Option<String>) -> Self {
        Self { instance_id: instance_id.to_owned(), parent, state: Mutex::default() }
    }

    /// Holds the containers of a task to these limits. The group as a launch names it; none, said once, where it cannot be made.
    pub(super) async fn make(
        &self,
        client: &Client,
        socket: Option<&Path>,
        task_id: &str,
        limits: TaskLimits,
    ) -> Result<Option<String>, Error> {
        if let Some(group) = self.state.lock().made.get(task_id) {
            return Ok(Some(group.clone()));
        }
        // Asked each time: whoever restarts Docker may give it another driver.
        let about = client.info().await.map_err(explain)?;
        match self.try_make(&about, socket, task_id, limits).await {
            Ok(group) => {
                self.state.lock().made.insert(task_id.to_owned(), group.clone());
                Ok(Some(group))
            }
            Err(error) => {
                if !std::mem::replace(&mut self.state.lock().is_told, true) {
                    tracing::info!(
                        error,
                        "task-level cgroups are unavailable on this host; task limits apply to each \
                         container separately"
                    );
                }
                Ok(None)
            }
        }
    }

    /// The tasks whose containers are held to limits together.
    pub(super) async fn tasks(&self, client: &Client, socket: Option<&Path>) -> Vec<String> {
        let known = self.state.lock().place.clone();
        let place = match known {
            Some(place) => place,
            None => {
                let Ok(about) = client.info().await else { return Vec::new() };
                let Ok(place) = self.look(&about, socket).await else { return Vec::new() };
                place
            }
        };
        let start = format!("{PREFIX}_{}_", self.instance_id);
        let list = move || {
            let names = place.trees().into_iter().flat_map(|tree| folders::names(&tree));
            let mut tasks: Vec<_> = names.filter_map(|name| place.task_of(&name, &start)).collect();
            tasks.sort();
            tasks.dedup();
            tasks
        };
        tokio::task::spawn_blocking(list).await.unwrap_or_default()
    }

    /// Takes the group of a task away. One in which something still runs stays.
    pub(super) async fn remove(&self, task_id: &str) -> Result<(), String> {
        self.state.lock().made.remove(task_id);
        let Some(place) = self.state.lock().place.clone() else { return Ok(()) };
        let folder_name = place.folder_name(&self.name(task_id)?);
        let groups: Vec<PathBuf> = place.trees().into_iter().map(|tree| tree.join(&folder_name)).collect();
        if matches!(place.parent, Parent::Slice(_)) {
            let same = groups.clone();
            if blocking(move || Ok(same.iter().any(|group| folders::is_used(group)))).await? {
                return Err(format!("{folder_name} is in use"));
            }
            slices::remove(&folder_name).await?;
        }
        // Where each resource has a tree of its own, systemd does not know all of them.
        blocking(move || folders::remove(&groups)).await
    }

    async fn try_make(
        &self,
        about: &SystemInfo,
        socket: Option<&Path>,
        task_id: &str,
        limits: TaskLimits,
    ) -> Result<String, String> {
        let place = self.look(about, socket).await?;
        let runc = about.runc_commit.as_ref().and_then(|commit| commit.id.as_deref());
        let weights = Weights::of_runc(runc.unwrap_or_default());
        let name = self.name(task_id)?;
        match &place.parent {
            Parent::Folder(parent) => {
                let (version, group) = ((place.version, weights), format!("{parent}/{name}"));
                let path = group.clone();
                blocking(move || folders::make(Path::new(TOP), version, &path, limits)).await?;
                Ok(group)
            }
            Parent::Slice(_) => {
                let slice = place.folder_name(&name);
                slices::make(&slice, &values::properties((place.version, weights), limits)).await?;
                Ok(slice)
            }
        }
    }

    /// Where groups are now, if they can be made from here.
    async fn look(&self, about: &SystemInfo, socket: Option<&Path>) -> Result<Place, String> {
        let place = place(about, self.parent.as_deref())?;
        see_same_groups(socket.ok_or("Docker runs on another host")?).await?;
        self.state.lock().place = Some(place.clone());
        Ok(place)
    }

    fn name(&self, task_id: &str) -> Result<String, String> {
        let is_plain = task_id.bytes().all(|one| one.is_ascii_alphanumeric());
        let name = format!("{PREFIX}_{}_{task_id}", self.instance_id);
        is_plain.then_some(name).ok_or_else(|| format!("the task id {task_id} is not a valid cgroup name"))
    }
}

// === impl Place ===

impl Place {
    /// The folders in which groups are, one in each tree of the kernel's.
    fn trees(&self) -> Vec<PathBuf> {
        let below = match &self.parent {
            Parent::Folder(path) => path.trim_start_matches('/').to_owned(),
            Parent::Slice(name) => slices::path(name),
        };
        let tops = match self.version {
            Version::Two => vec![PathBuf::from(TOP)],
            Version::One => folders::trees(Path::new(TOP)),
        };
        tops.into_iter().map(|top| top.join(&below)).collect()
    }

    /// What the folder of a group is called.
    fn folder_name(&self, name: &str) -> String {
        match &self.parent {
            Parent::Folder(_) => name.to_owned(),
            Parent::Slice(parent) => slices::child(parent, name),
        }
    }

    /// The task of the group in this folder, if its name begins as those of the instance do.
    fn task_of(&self, folder: &str, start: &str) -> Option<String> {
        let first = self.folder_name(start);
        let (before, after) = match self.parent {
            Parent::Folder(_) => (first.as_str(), ""),
            Parent::Slice(_) => (first.strip_suffix(slices::SUFFIX)?, slices::SUFFIX),
        };
        Some(folder.strip_prefix(before)?.strip_suffix(after)?.to_owned())
    }
}

/// Where Docker has its containers.
fn place(about: &SystemInfo, parent: Option<&str>) -> Result<Place, String> {
    let options = about.security_options.iter().flatten();
    if options.into_iter().any(|option| option.contains("name=rootless")) {
        return Err("rootless Docker's cgroups belong to its user".to_owned());
    }
    let version = match about.cgroup_version {
        Some(SystemInfoCgroupVersionEnum::_2) => Version::Two,
        _ => Version::One,
    };
    // Source of both defaults: Docker.
    let parent = match about.cgroup_driver {
        Some(Driver::CGROUPFS) => {
            Parent::Folder(format!("/{}", parent.unwrap_or("docker").trim_matches('/')))
        }
        Some(Driver::SYSTEMD) => Parent::Slice(parent.unwrap_or("system.slice").to_owned()),
        _ => return Err("Docker has no cgroup driver".to_owned()),
    };
    Ok(Place { version, parent })
}

/// Whether a path means the same group here as it does to Docker. An agent in a container, or one whose Docker is, may see a
/// part of them only, and would limit nothing.
async fn see_same_groups(socket: &Path) -> Result<(), String> {
    let told = |error: std::io::Error| format!("read Docker's cgroup driver: {error}");
    let stream = tokio::net::UnixStream::connect(socket).await.map_err(told)?;
    let peer = stream.peer_cred().map_err(told)?.pid().filter(|pid| *pid > 0);
    let peer = peer.ok_or("Docker or this agent runs in a container")?;
    let seen_by = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/cgroup"));
    if seen_by("self").map_err(told)? == seen_by(&peer.to_string()).map_err(told)? {
        return Ok(());
    }
    Err("Docker and this agent see different cgroup hierarchies".to_owned())
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn about(driver: Driver, version: SystemInfoCgroupVersionEnum) -> SystemInfo {
        SystemInfo { cgroup_driver: Some(driver), cgroup_version: Some(version), ..Default::default() }
    }

    #[test]
    fn groups_lie_where_docker_has_its_containers() {
        let two = SystemInfoCgroupVersionEnum::_2;
        let rows = [
            (Driver::CGROUPFS, None, "/sys/fs/cgroup/docker/berth_i_t"),
            (Driver::CGROUPFS, Some("/mine/"), "/sys/fs/cgroup/mine/berth_i_t"),
            (Driver::SYSTEMD, None, "/sys/fs/cgroup/system.slice/system-berth_i_t.slice"),
            (Driver::SYSTEMD, Some("a-b.slice"), "/sys/fs/cgroup/a.slice/a-b.slice/a-b-berth_i_t.slice"),
        ];
        for (driver, parent, expected) in rows {
            let place = place(&about(driver, two), parent).unwrap();
            let folder = place.folder_name("berth_i_t");
            assert_eq!(place.trees()[0].join(&folder), Path::new(expected));
            assert_eq!(place.task_of(&folder, "berth_i_"), Some("t".to_owned()), "{folder} is found again");
            assert_eq!(place.task_of(&folder, "berth_j_"), None, "{folder} is another's");
        }
    }

    #[test]
    fn without_groups_of_the_host_there_are_none() {
        let none = about(Driver::NONE, SystemInfoCgroupVersionEnum::_2);
        assert!(place(&none, None).is_err());
        let mut rootless = about(Driver::SYSTEMD, SystemInfoCgroupVersionEnum::_2);
        rootless.security_options = Some(vec!["name=rootless".to_owned()]);
        assert!(place(&rootless, None).is_err());
    }
}
