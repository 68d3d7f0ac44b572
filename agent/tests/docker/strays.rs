//! Tests of processes that outlive a crash of Docker, in the cgroup of a container that Docker lists as created.

use std::fs;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_agent::runtime::{Runtime as _, Status};
use tokio::process::Command;

use crate::host::{Host, shell, task};
use crate::image::skip;

/// Returns the directory of a process's cgroup.
fn cgroup_of(pid: u32) -> PathBuf {
    let listed = fs::read_to_string(format!("/proc/{pid}/cgroup")).expect("the process runs");
    let find = |marker: &str, root: &str| {
        listed.lines().find_map(|line| Some(Path::new(root).join(line.split_once(marker)?.1)))
    };
    let found = find(":devices:/", "/sys/fs/cgroup/devices").or_else(|| find("0::/", "/sys/fs/cgroup"));
    found.expect("the process has a cgroup")
}

#[tokio::test]
async fn processes_that_docker_has_lost_are_killed() {
    const TEST: &str = "processes_that_docker_has_lost_are_killed";
    let Some(mut host) = Host::start(TEST).await else { return };
    if !rustix::process::geteuid().is_root() {
        return skip(TEST, "root");
    }
    for task_memory in [None, Some("128".to_owned())] {
        let mut broken = shell("broken", "");
        (broken.command, broken.essential) = (vec!["/nowhere".to_owned()], Some(false));
        let mut wanted = task(vec![shell("good", "sleep 600"), broken]);
        wanted.task_definition.as_mut().unwrap().memory = task_memory;
        let id = host.add_task(wanted).await;
        let report = host
            .until(&id, |it| {
                it.containers.iter().map(|it| it.last_status.as_str()).eq(["RUNNING", "STOPPED"])
            })
            .await;
        let [good, broken] = [0, 1].map(|at| report.containers[at].runtime_id.as_str());
        let inspect = async || host.runtime.inspect(good).await.unwrap().unwrap();
        let sibling = cgroup_of(inspect().await.pid.unwrap());
        let group = PathBuf::from(sibling.to_str().unwrap().replace(good, broken));
        for call in ["list", "start", "remove"] {
            fs::create_dir_all(&group).unwrap();
            let mut stray = Command::new("sleep").arg("600").kill_on_drop(true).spawn().unwrap();
            fs::write(group.join("cgroup.procs"), stray.id().unwrap().to_string()).unwrap();
            match call {
                "list" => drop(host.runtime.list().await.unwrap()),
                "start" => drop(host.runtime.start(broken).await.unwrap_err()),
                _ => host.runtime.remove(broken).await.unwrap(),
            }
            let left = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
            assert_eq!(left, "", "after {call}");
            let ended = tokio::time::timeout(Duration::from_secs(60), stray.wait()).await;
            assert_eq!(ended.unwrap().unwrap().signal(), Some(9), "after {call}");
        }
        drop(fs::remove_dir(&group));
        assert_eq!(inspect().await.status, Status::Running);
        host.stop_task(&id).await;
        host.until_status(&id, "STOPPED").await;
        drop(host.runtime.remove_task_cgroup(&id).await);
    }
}
