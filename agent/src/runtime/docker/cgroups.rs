//! Task-level cgroups, with which the kernel enforces a task's limits on all its containers together.
//!
//! A task's cgroup is created under the same parent as Docker's containers, so tasks with a cgroup and containers
//! without one compete equally for CPU. The cgroup's name contains the instance and task ids, so the agent can list the
//! cgroups from the kernel and stores nothing across restarts. Each container's create request tells Docker which
//! cgroup to put it in.
//!
//! With `--protect-host`, that parent is one cgroup for all containers ([`ceiling`]).
//!
//! With Docker's `cgroupfs` driver a cgroup is a directory ([`cgroupfs`]). With the `systemd` driver it is a slice
//! ([`slices`]).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bollard::Docker as Client;
use bollard::models::{SystemInfo, SystemInfoCgroupDriverEnum as Driver, SystemInfoCgroupVersionEnum};
use parking_lot::Mutex;

use super::error::to_runtime_error;
use crate::reserve::Reserve;
use crate::runtime::{Error, TaskLimits};

mod ceiling;
mod cgroupfs;
mod eviction;
mod pressure;
mod slices;
pub(super) mod stats;
mod values;

use values::WeightFormula;

/// The cgroup mount point, where Docker also expects it.
const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// The name prefix that identifies Berth's cgroups.
const PREFIX: &str = "berth";

/// The cgroups of one container instance's tasks.
pub(super) struct TaskCgroups {
    instance_id: String,
    /// The value of the Docker daemon's `--cgroup-parent` option.
    parent: Option<String>,
    reserve: Option<Reserve>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The last detected location of the task cgroups.
    location: Option<CgroupLocation>,
    /// The cgroups that this agent process created, by task id. Each value is the cgroup parent for the task's
    /// containers.
    created: BTreeMap<String, String>,
    /// Whether the agent has already logged that task-level cgroups are unavailable.
    has_logged_unavailable: bool,
    /// The cgroup of all containers, and when Docker last confirmed its location. It is `None` if it could not be created.
    ceiling: Option<(tokio::time::Instant, Option<ceiling::Ceiling>)>,
    kills: eviction::Kills,
    /// The containers that this agent has created or inspected, by id.
    containers: BTreeMap<String, eviction::Settings>,
}

/// The cgroup version: v1 has one hierarchy per controller, and v2 has a single unified hierarchy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

/// The location of task cgroups, which also determines whether the agent or systemd creates them.
#[derive(Clone, Debug, PartialEq, Eq)]
struct CgroupLocation {
    version: Version,
    parent: Parent,
}

/// The default parent cgroup of Docker's containers.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Parent {
    /// A path relative to the root of each cgroup hierarchy.
    Directory(String),
    /// The name of a systemd slice.
    Slice(String),
}

// === impl TaskCgroups ===

impl TaskCgroups {
    pub(super) fn new(instance_id: &str, parent: Option<String>, reserve: Option<Reserve>) -> Self {
        Self { instance_id: instance_id.to_owned(), parent, reserve, state: Mutex::default() }
    }

    /// Creates a task's cgroup with these limits, and returns the cgroup parent for its containers. Returns `None` if
    /// it cannot be created, which is logged only once.
    pub(super) async fn create(
        &self,
        client: &Client,
        socket: Option<&Path>,
        task_id: &str,
        limits: TaskLimits,
    ) -> Result<Option<String>, Error> {
        if let Some(group) = self.state.lock().created.get(task_id) {
            return Ok(Some(group.clone()));
        }
        // Query Docker every time, because it may have been restarted with another cgroup driver.
        let about = client.info().await.map_err(to_runtime_error)?;
        match self.try_create(&about, socket, task_id, limits).await {
            Ok(group) => {
                self.state.lock().created.insert(task_id.to_owned(), group.clone());
                Ok(Some(group))
            }
            Err(error) => {
                if !std::mem::replace(&mut self.state.lock().has_logged_unavailable, true) {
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

    /// Returns the ids of the tasks that have a cgroup.
    pub(super) async fn tasks(&self, client: &Client, socket: Option<&Path>) -> Vec<String> {
        let Some(place) = self.location(client, socket).await else { return Vec::new() };
        let start = format!("{PREFIX}_{}_", self.instance_id);
        let list = move || {
            let names = place.parent_directories().into_iter().flat_map(|tree| cgroupfs::names(&tree));
            let mut tasks: Vec<_> = names.filter_map(|name| place.task_of(&name, &start)).collect();
            tasks.sort();
            tasks.dedup();
            tasks
        };
        tokio::task::spawn_blocking(list).await.unwrap_or_default()
    }

    /// Returns those of these containers whose cgroups contain a process, each with the cgroup's directory.
    pub(super) async fn used_by_containers(
        &self,
        client: &Client,
        socket: Option<&Path>,
        runtime_ids: Vec<String>,
    ) -> Vec<(String, PathBuf)> {
        let Some(place) = self.location(client, socket).await else { return Vec::new() };
        let start = format!("{PREFIX}_{}_", self.instance_id);
        let find = move || {
            let wanted: BTreeMap<String, String> =
                runtime_ids.into_iter().map(|id| (place.container_dir_name(&id), id)).collect();
            let parent = place.main_parent_directory();
            let tasks = cgroupfs::names(&parent).into_iter().filter(|it| place.task_of(it, &start).is_some());
            let mut found = Vec::new();
            for above in tasks.map(|task| parent.join(task)).chain([parent.clone()]) {
                let groups = cgroupfs::names(&above).into_iter();
                found.extend(groups.filter_map(|name| Some((wanted.get(&name)?.clone(), above.join(name)))));
            }
            found.retain(|(_, group)| cgroupfs::is_used(group));
            found
        };
        tokio::task::spawn_blocking(find).await.unwrap_or_default()
    }

    /// Removes a task's cgroup. Fails if it still contains a process.
    pub(super) async fn remove(&self, task_id: &str) -> Result<(), String> {
        self.state.lock().created.remove(task_id);
        let Some(place) = self.state.lock().location.clone() else { return Ok(()) };
        let folder_name = place.dir_name(&self.name(task_id)?);
        let groups: Vec<PathBuf> =
            place.parent_directories().into_iter().map(|tree| tree.join(&folder_name)).collect();
        if matches!(place.parent, Parent::Slice(_)) {
            let same = groups.clone();
            if blocking(move || Ok(same.iter().any(|group| cgroupfs::is_used(group)))).await? {
                return Err(format!("{folder_name} is in use"));
            }
            slices::remove(&folder_name).await?;
        }
        // With cgroup v1, systemd does not manage every hierarchy, so some directories may remain.
        blocking(move || cgroupfs::remove(&groups)).await
    }

    async fn try_create(
        &self,
        about: &SystemInfo,
        socket: Option<&Path>,
        task_id: &str,
        limits: TaskLimits,
    ) -> Result<String, String> {
        let place = self.detect_location(about, socket).await?;
        let runc = about.runc_commit.as_ref().and_then(|commit| commit.id.as_deref());
        let weights = WeightFormula::of_runc(runc.unwrap_or_default());
        Self::create_in(&place, weights, &self.name(task_id)?, limits).await
    }

    async fn create_in(
        place: &CgroupLocation,
        weights: WeightFormula,
        name: &str,
        limits: TaskLimits,
    ) -> Result<String, String> {
        match &place.parent {
            Parent::Directory(parent) => {
                let (version, group) = ((place.version, weights), format!("{parent}/{name}"));
                let path = group.clone();
                blocking(move || cgroupfs::create(Path::new(CGROUP_ROOT), version, &path, limits)).await?;
                Ok(group)
            }
            Parent::Slice(_) => {
                let slice = place.dir_name(name);
                slices::create(&slice, &values::properties((place.version, weights), limits)).await?;
                Ok(slice)
            }
        }
    }

    async fn location(&self, client: &Client, socket: Option<&Path>) -> Option<CgroupLocation> {
        let known = self.state.lock().location.clone();
        match known {
            Some(place) => Some(place),
            None => self.detect_location(&client.info().await.ok()?, socket).await.ok(),
        }
    }

    /// Detects and caches the current location of task cgroups. Returns an error if this agent cannot create them.
    async fn detect_location(
        &self,
        about: &SystemInfo,
        socket: Option<&Path>,
    ) -> Result<CgroupLocation, String> {
        let mut place = docker_cgroup_location(about, self.parent.as_deref())?;
        if self.reserve.is_some() {
            place.parent = place.child(ceiling::NAME);
        }
        check_same_cgroup_namespace(socket.ok_or("Docker runs on another host")?).await?;
        self.state.lock().location = Some(place.clone());
        Ok(place)
    }

    fn name(&self, task_id: &str) -> Result<String, String> {
        let is_plain = task_id.bytes().all(|one| one.is_ascii_alphanumeric());
        let name = format!("{PREFIX}_{}_{task_id}", self.instance_id);
        is_plain.then_some(name).ok_or_else(|| format!("the task id {task_id} is not a valid cgroup name"))
    }
}

// === impl CgroupLocation ===

impl CgroupLocation {
    /// Returns the parent directory of the task cgroups in each cgroup hierarchy.
    fn parent_directories(&self) -> Vec<PathBuf> {
        let below = self.parent_path();
        let tops = match self.version {
            Version::V2 => vec![PathBuf::from(CGROUP_ROOT)],
            Version::V1 => cgroupfs::hierarchies(Path::new(CGROUP_ROOT)),
        };
        tops.into_iter().map(|top| top.join(&below)).collect()
    }

    /// Returns the parent directory in one hierarchy that has every container. Docker requires `devices` with cgroup v1.
    fn main_parent_directory(&self) -> PathBuf {
        let hierarchy = if self.version == Version::V1 { "devices" } else { "" };
        Path::new(CGROUP_ROOT).join(hierarchy).join(self.parent_path())
    }

    fn parent_path(&self) -> String {
        match &self.parent {
            Parent::Directory(path) => path.trim_start_matches('/').to_owned(),
            Parent::Slice(name) => slices::path(name),
        }
    }

    /// Returns the directory name of the cgroup that Docker creates for a container.
    fn container_dir_name(&self, runtime_id: &str) -> String {
        match self.parent {
            Parent::Directory(_) => runtime_id.to_owned(),
            Parent::Slice(_) => format!("docker-{runtime_id}.scope"),
        }
    }

    fn child(&self, name: &str) -> Parent {
        match &self.parent {
            Parent::Directory(path) => Parent::Directory(format!("{path}/{name}")),
            Parent::Slice(parent) => Parent::Slice(slices::child(parent, name)),
        }
    }

    /// Returns the directory name of the cgroup with this name.
    fn dir_name(&self, name: &str) -> String {
        match &self.parent {
            Parent::Directory(_) => name.to_owned(),
            Parent::Slice(parent) => slices::child(parent, name),
        }
    }

    /// Returns the task id in a cgroup's directory name. Returns `None` unless the cgroup's name begins with `start`,
    /// this instance's prefix.
    fn task_of(&self, dir: &str, start: &str) -> Option<String> {
        let first = self.dir_name(start);
        let (before, after) = match self.parent {
            Parent::Directory(_) => (first.as_str(), ""),
            Parent::Slice(_) => (first.strip_suffix(slices::SUFFIX)?, slices::SUFFIX),
        };
        Some(dir.strip_prefix(before)?.strip_suffix(after)?.to_owned())
    }
}

/// Kills the processes of a cgroup and its descendants, and returns how many there were.
pub(super) async fn kill_processes(group: PathBuf) -> Result<usize, String> {
    blocking(move || cgroupfs::kill(&group)).await
}

/// Returns the cgroup version and the parent cgroup that Docker uses for its containers.
fn docker_cgroup_location(about: &SystemInfo, parent: Option<&str>) -> Result<CgroupLocation, String> {
    let options = about.security_options.iter().flatten();
    if options.into_iter().any(|option| option.contains("name=rootless")) {
        return Err("rootless Docker's cgroups belong to its user".to_owned());
    }
    let version = match about.cgroup_version {
        Some(SystemInfoCgroupVersionEnum::_2) => Version::V2,
        _ => Version::V1,
    };
    // `docker` and `system.slice` are Docker's own defaults for the parent cgroup.
    let parent = match about.cgroup_driver {
        Some(Driver::CGROUPFS) => {
            Parent::Directory(format!("/{}", parent.unwrap_or("docker").trim_matches('/')))
        }
        Some(Driver::SYSTEMD) => Parent::Slice(parent.unwrap_or("system.slice").to_owned()),
        _ => return Err("Docker has no cgroup driver".to_owned()),
    };
    Ok(CgroupLocation { version, parent })
}

/// Checks that Docker and this agent are in the same cgroup namespace. If either runs in a container, a path may mean
/// different cgroups to them, and the limits would have no effect.
async fn check_same_cgroup_namespace(socket: &Path) -> Result<(), String> {
    let reported = |error: std::io::Error| format!("read Docker's cgroup driver: {error}");
    let stream = tokio::net::UnixStream::connect(socket).await.map_err(reported)?;
    let peer = stream.peer_cred().map_err(reported)?.pid().filter(|pid| *pid > 0);
    let peer = peer.ok_or("Docker or this agent runs in a container")?;
    let seen_by = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/cgroup"));
    if seen_by("self").map_err(reported)? == seen_by(&peer.to_string()).map_err(reported)? {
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
    fn task_cgroups_are_under_dockers_parent_cgroup() {
        let two = SystemInfoCgroupVersionEnum::_2;
        let rows = [
            (Driver::CGROUPFS, None, "/sys/fs/cgroup/docker/berth_i_t"),
            (Driver::CGROUPFS, Some("/mine/"), "/sys/fs/cgroup/mine/berth_i_t"),
            (Driver::SYSTEMD, None, "/sys/fs/cgroup/system.slice/system-berth_i_t.slice"),
            (Driver::SYSTEMD, Some("a-b.slice"), "/sys/fs/cgroup/a.slice/a-b.slice/a-b-berth_i_t.slice"),
        ];
        for (driver, parent, expected) in rows {
            let place = docker_cgroup_location(&about(driver, two), parent).unwrap();
            let dir = place.dir_name("berth_i_t");
            assert_eq!(place.parent_directories()[0].join(&dir), Path::new(expected));
            assert_eq!(place.task_of(&dir, "berth_i_"), Some("t".to_owned()), "{dir} is found again");
            assert_eq!(place.task_of(&dir, "berth_j_"), None, "{dir} is another's");
        }
    }

    #[test]
    fn no_task_cgroups_without_a_cgroup_driver_or_when_rootless() {
        let none = about(Driver::NONE, SystemInfoCgroupVersionEnum::_2);
        assert!(docker_cgroup_location(&none, None).is_err());
        let mut rootless = about(Driver::SYSTEMD, SystemInfoCgroupVersionEnum::_2);
        rootless.security_options = Some(vec!["name=rootless".to_owned()]);
        assert!(docker_cgroup_location(&rootless, None).is_err());
    }
}
