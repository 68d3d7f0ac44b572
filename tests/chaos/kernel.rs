//! Inspects the running containers through cgroups and /proc. This works even while Docker or an agent is frozen, dead
//! or wrong.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use berth_tests::harness::cgroups;
use serde_json::Value;

/// Finds the containers of one cluster.
#[derive(Clone, Debug)]
pub(crate) struct Kernel {
    group: PathBuf,
    /// The data directory of each host's Docker daemon.
    engines: Vec<PathBuf>,
}

/// A container that has processes.
#[derive(Clone, Debug)]
pub(crate) struct Container {
    pub(crate) id: String,
    pub(crate) host: usize,
    group: PathBuf,
    dir: PathBuf,
}

/// Returns the state letter of a process, such as `T` for stopped, or `None` if it has exited.
pub(crate) fn state(pid: u32) -> Option<char> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next().filter(|state| !"ZX".contains(*state))
}

/// Returns the id of the process that has this command-line argument.
pub(crate) fn with_argument(argument: &Path) -> Option<u32> {
    let pids = fs::read_dir("/proc").ok()?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    pids.into_iter().find(|pid| {
        let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        line.split('\0').any(|word| Path::new(word) == argument)
    })
}

/// Returns the local addresses of the network namespace that a process is in.
pub(crate) fn addresses(pid: u32) -> BTreeSet<Ipv4Addr> {
    local_addresses(&fs::read_to_string(format!("/proc/{pid}/net/fib_trie")).unwrap_or_default())
}

/// Whether an address is in the range that the cluster gives tasks, 100.64.0.0/10.
pub(crate) fn is_task_address(address: Ipv4Addr) -> bool {
    matches!(address.octets(), [100, 64..128, ..])
}

// === impl Kernel ===

impl Kernel {
    pub(crate) fn new(slot: u8, engines: Vec<PathBuf>) -> Self {
        let tree = if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() { "" } else { "/pids" };
        Self { group: format!("/sys/fs/cgroup{tree}{}", cgroups::slot_parent(slot)).into(), engines }
    }

    pub(crate) fn containers(&self) -> Vec<Container> {
        let (mut found, mut groups) = (Vec::new(), vec![self.group.clone()]);
        while let Some(parent) = groups.pop() {
            let entries = fs::read_dir(parent).into_iter().flatten().flatten();
            for entry in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
                let id = entry.file_name().to_string_lossy().into_owned();
                let dirs = self.engines.iter().map(|engine| engine.join("containers").join(&id));
                match dirs.enumerate().find(|(_, dir)| dir.exists()) {
                    Some((host, dir)) => found.push(Container { id, host, group: entry.path(), dir }),
                    None => groups.push(entry.path()),
                }
            }
        }
        found.retain(|container| !container.pids().is_empty());
        found
    }
}

// === impl Container ===

impl Container {
    pub(crate) fn pids(&self) -> Vec<u32> {
        let listed = fs::read_to_string(self.group.join("cgroup.procs")).unwrap_or_default();
        listed.lines().filter_map(|line| line.parse().ok()).collect()
    }

    pub(crate) fn label(&self, name: &str) -> Option<String> {
        self.config()?["Config"]["Labels"][name].as_str().map(str::to_owned)
    }

    /// False also while the labels cannot be read, as between the stop of a host's disks and the end of its processes.
    pub(crate) fn lacks_label(&self, name: &str) -> bool {
        self.config().is_some_and(|config| config["Config"]["Labels"][name].is_null())
    }

    /// Returns the container's name in the task definition, or `pause`.
    pub(crate) fn name(&self) -> String {
        let pause = self.label("berth.pause").map(|_| "pause".to_owned());
        pause.or_else(|| self.label("com.amazonaws.ecs.container-name")).unwrap_or_default()
    }

    pub(crate) fn task_id(&self) -> Option<String> {
        self.label("berth.task").or_else(|| self.label("berth.pause"))
    }

    /// Whether the container has this Docker volume mounted writable.
    pub(crate) fn can_write(&self, volume: &str) -> bool {
        let mut tables =
            self.pids().into_iter().map(|pid| fs::read_to_string(format!("/proc/{pid}/mountinfo")));
        tables.find_map(Result::ok).is_some_and(|table| is_writable(&table, volume))
    }

    /// Returns the identity of the container's network namespace, and the addresses in it.
    pub(crate) fn network(&self) -> Option<(PathBuf, BTreeSet<Ipv4Addr>)> {
        let pid = *self.pids().first()?;
        Some((fs::read_link(format!("/proc/{pid}/ns/net")).ok()?, addresses(pid)))
    }

    fn config(&self) -> Option<Value> {
        serde_json::from_slice(&fs::read(self.dir.join("config.v2.json")).ok()?).ok()
    }
}

fn is_writable(mountinfo: &str, volume: &str) -> bool {
    let source = format!("/volumes/{volume}/_data");
    mountinfo.lines().filter(|line| line.contains(&source)).any(|line| {
        let fields: Vec<&str> = line.split(' ').collect();
        matches!(fields[..], [_, _, _, root, _, options, ..] if root.ends_with(&source) && options.starts_with("rw"))
    })
}

fn local_addresses(trie: &str) -> BTreeSet<Ipv4Addr> {
    let (mut found, mut leaf) = (BTreeSet::new(), None);
    for line in trie.lines().map(str::trim) {
        if let Some(address) = line.strip_prefix("|-- ") {
            leaf = address.parse::<Ipv4Addr>().ok();
        } else if line == "/32 host LOCAL" {
            found.extend(leaf);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_writable_mount_of_the_volume_counts() {
        let line =
            |volume, mode| format!("9 8 0:5 /volumes/{volume}/_data /data {mode},relatime - tmpfs none rw\n");
        assert!(is_writable(&line("rows", "rw"), "rows"));
        assert!(!is_writable(&(line("rows", "ro") + &line("other", "rw")), "rows"));
    }

    #[test]
    fn routes_and_broadcast_addresses_are_not_local() {
        let trie = "Main:\n +-- 10.0.0.0/24 2 0 2\n |-- 10.0.0.0\n /24 link UNICAST\n |-- 10.0.0.7\n /32 link UNICAST\n \
                    /32 host LOCAL\n |-- 10.0.0.255\n /32 link BROADCAST\n";
        assert_eq!(local_addresses(trie), [Ipv4Addr::new(10, 0, 0, 7)].into());
    }
}
