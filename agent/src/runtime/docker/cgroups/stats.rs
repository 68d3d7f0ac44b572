//! Reads a container's resource usage from the files of its cgroups, in the format of Docker's stats.
//!
//! Sources: the kernel's `cgroup-v1` and `cgroup-v2` guides, and moby's `daemon/stats_unix.go`.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

use serde_json::{Map, Value, json};

use super::CGROUP_ROOT;
use super::eviction::{container_id, setting};
use crate::kernel_table::field;

/// The length of a tick in `/proc/stat` and `cpuacct.stat`. `USER_HZ` is 100 on x86-64 and ARM64.
const TICK_NS: u64 = 10_000_000;

/// Returns `None` unless the process is in this container, and the kernel counts its CPU time and memory. Blocks.
pub(in crate::runtime::docker) fn read(runtime_id: &str, pid: u32) -> Option<Value> {
    read_below(Path::new("/proc"), Path::new(CGROUP_ROOT), runtime_id, pid)
}

fn read_below(proc: &Path, root: &Path, runtime_id: &str, pid: u32) -> Option<Value> {
    let membership = text(proc, &format!("{pid}/cgroup"));
    let cgroup = |controller| directory(root, &membership, controller, runtime_id);
    let host = text(proc, "stat");
    let ticks = host.split_whitespace().skip(1).take(7).filter_map(|it| it.parse::<u64>().ok());
    Some(json!({
        "id": runtime_id,
        "cpu_stats": {
            "cpu_usage": cpu_usage(&cgroup("cpuacct")?)?,
            "system_cpu_usage": ticks.sum::<u64>().saturating_mul(TICK_NS),
            "online_cpus": host.lines().skip(1).filter(|line| line.starts_with("cpu")).count(),
            "throttling_data": cgroup("cpu").map(|it| throttling(&it)),
        },
        "memory_stats": memory(&cgroup("memory")?, &text(proc, "meminfo"))?,
        "blkio_stats": {"io_service_bytes_recursive": cgroup("blkio").map(|it| block_bytes(&it))},
        "pids_stats": {"current": cgroup("pids").and_then(|it| number(&it, "pids.current"))},
    }))
}

/// Finds the container's cgroup in `/proc/PID/cgroup`: that of a v1 controller, or else that of v2. The process may be
/// further down, if the container creates cgroups of its own.
fn directory(root: &Path, membership: &str, controller: &str, runtime_id: &str) -> Option<PathBuf> {
    [controller, ""].into_iter().find_map(|hierarchy| {
        let mut rows = membership.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
        let (_, path) = rows.find(|(names, _)| names.split(',').any(|name| name == hierarchy))?;
        let own = Path::new(path).ancestors().filter(|it| container_id(it) == Some(runtime_id)).last()?;
        Some(root.join(hierarchy).join(own))
    })
}

fn cpu_usage(cgroup: &Path) -> Option<Value> {
    let (v1, v2) = (text(cgroup, "cpuacct.stat"), text(cgroup, "cpu.stat"));
    let of_v2 = |name| scaled(&v2, name, 1_000);
    Some(json!({
        "total_usage": number(cgroup, "cpuacct.usage").or_else(|| of_v2("usage_usec"))?,
        "usage_in_usermode": scaled(&v1, "user", TICK_NS).or_else(|| of_v2("user_usec")),
        "usage_in_kernelmode": scaled(&v1, "system", TICK_NS).or_else(|| of_v2("system_usec")),
    }))
}

fn throttling(cgroup: &Path) -> Value {
    let stat = text(cgroup, "cpu.stat");
    json!({
        "periods": field(&stat, "nr_periods"),
        "throttled_periods": field(&stat, "nr_throttled"),
        "throttled_time": field(&stat, "throttled_time").or_else(|| scaled(&stat, "throttled_usec", 1_000)),
    })
}

fn memory(cgroup: &Path, meminfo: &str) -> Option<Value> {
    let counter = |line: &str| {
        let (name, value) = line.split_once(' ')?;
        Some((name.to_owned(), Value::from(value.parse::<u64>().ok()?)))
    };
    let limit = setting(cgroup, &["memory.max", "memory.limit_in_bytes"]);
    Some(json!({
        "usage": number(cgroup, "memory.current").or_else(|| number(cgroup, "memory.usage_in_bytes"))?,
        "limit": limit.or_else(|| scaled(meminfo, "MemTotal:", 1_024)),
        "stats": text(cgroup, "memory.stat").lines().filter_map(counter).collect::<Map<_, _>>(),
    }))
}

/// A line is `8:0 Read 5` with cgroup v1, and `8:0 rbytes=5 wbytes=6` with v2.
fn block_bytes(cgroup: &Path) -> Vec<Value> {
    const OPERATIONS: [(&str, &str); 4] =
        [("Read", "Read"), ("Write", "Write"), ("rbytes", "read"), ("wbytes", "write")];
    let entry = |line: &str, (name, operation): (&str, &str)| {
        let (major, minor) = line.split_once(' ')?.0.split_once(':')?;
        let (major, minor) = (major.parse::<u64>().ok()?, minor.parse::<u64>().ok()?);
        Some(json!({"major": major, "minor": minor, "op": operation, "value": field(line, name)?}))
    };
    let tables = ["blkio.throttle.io_service_bytes_recursive", "io.stat"].map(|file| text(cgroup, file));
    let table = tables.concat().replace('=', " ");
    table.lines().flat_map(|line| OPERATIONS.map(|operation| entry(line, operation))).flatten().collect()
}

fn scaled(table: &str, name: &str, factor: u64) -> Option<u64> {
    field(table, name).map(|value| value.saturating_mul(factor))
}

fn number(cgroup: &Path, file: &str) -> Option<u64> {
    text(cgroup, file).trim().parse().ok()
}

fn text(directory: &Path, file: &str) -> String {
    read_to_string(directory.join(file)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: [(&str, &str); 2] =
        [("stat", "cpu  1 1 1 1 1 1 1 9\ncpu0 1\ncpu1 1\nintr 5\n"), ("meminfo", "MemTotal: 4 kB\n")];
    const V1: [(&str, &str); 9] = [
        ("7/cgroup", "4:pids:/t/ab\n3:blkio:/t/ab\n2:memory:/t/ab\n1:cpu,cpuacct:/t/ab\n0::/t/ab\n"),
        ("cpuacct/t/ab/cpuacct.usage", "30000000\n"),
        ("cpuacct/t/ab/cpuacct.stat", "user 2\nsystem 1\n"),
        ("cpu/t/ab/cpu.stat", "nr_periods 9\nnr_throttled 8\nthrottled_time 7000\n"),
        ("memory/t/ab/memory.usage_in_bytes", "1000\n"),
        ("memory/t/ab/memory.limit_in_bytes", "9223372036854771712\n"),
        ("memory/t/ab/memory.stat", "inactive_file 300\n"),
        ("blkio/t/ab/blkio.throttle.io_service_bytes_recursive", "8:0 Read 5\n8:0 Write 6\nTotal 11\n"),
        ("pids/t/ab/pids.current", "3\n"),
    ];
    const V2: [(&str, &str); 7] = [
        ("7/cgroup", "0::/t.slice/docker-ab.scope/init.scope\n"),
        (
            "t.slice/docker-ab.scope/cpu.stat",
            "usage_usec 30000\nuser_usec 20000\nsystem_usec 10000\nnr_periods 9\nnr_throttled 8\nthrottled_usec 7\n",
        ),
        ("t.slice/docker-ab.scope/memory.current", "1000\n"),
        ("t.slice/docker-ab.scope/memory.max", "2048\n"),
        ("t.slice/docker-ab.scope/memory.stat", "inactive_file 300\n"),
        ("t.slice/docker-ab.scope/io.stat", "8:0 rbytes=5 wbytes=6 rios=1 wios=1\n"),
        ("t.slice/docker-ab.scope/pids.current", "3\n"),
    ];

    fn stats(files: &[(&str, &str)], runtime_id: &str) -> Option<Value> {
        let root = tempfile::tempdir().unwrap();
        for (name, content) in files.iter().chain(&HOST) {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        }
        read_below(root.path(), root.path(), runtime_id, 7)
    }

    #[test]
    fn both_cgroup_versions_give_dockers_format() {
        for (files, limit, read, write) in
            [(&V1[..], 4_096, "Read", "Write"), (&V2[..], 2_048, "read", "write")]
        {
            let device = |op: &str, value: u64| json!({"major": 8, "minor": 0, "op": op, "value": value});
            let expected = json!({
                "id": "ab",
                "cpu_stats": {
                    "cpu_usage": {
                        "total_usage": 30_000_000, "usage_in_usermode": 20_000_000, "usage_in_kernelmode": 10_000_000,
                    },
                    "system_cpu_usage": 70_000_000,
                    "online_cpus": 2,
                    "throttling_data": {"periods": 9, "throttled_periods": 8, "throttled_time": 7_000},
                },
                "memory_stats": {"usage": 1_000, "limit": limit, "stats": {"inactive_file": 300}},
                "blkio_stats": {"io_service_bytes_recursive": [device(read, 5), device(write, 6)]},
                "pids_stats": {"current": 3},
            });
            assert_eq!(stats(files, "ab"), Some(expected));
        }
    }

    #[test]
    fn unknown_usage_is_not_zero() {
        assert_eq!(stats(&V2, "cd"), None, "the process id now belongs to another container");
        assert_eq!(stats(&V2[1..], "ab"), None, "the process has exited");
        assert_eq!(stats(&V2[..2], "ab"), None, "the kernel does not count memory");
    }
}
