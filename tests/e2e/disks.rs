//! Tests of disks that fill up completely and then get space again.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use berth_tests::harness::command::run;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::require_hosts;
use berth_tests::harness::wait::{throughout, until};

use super::{LATER, SOON, deploy};

mod write_errors;

/// A small tmpfs that is mounted over a directory and holds its previous contents. It is removed with the fleet's
/// directory.
struct SmallDisk {
    dir: PathBuf,
}

// === impl SmallDisk ===

impl SmallDisk {
    fn below(dir: &Path, mib: u32) -> Self {
        let (dir, kept) = (dir.to_owned(), dir.with_extension("kept"));
        std::fs::rename(&dir, &kept).expect("move the data");
        std::fs::create_dir(&dir).expect("create the mount point");
        run(&format!("mount -t tmpfs -o size={mib}m,mode=700 none {}", dir.display())).expect("mount a disk");
        run(&format!("cp -a {}/. {}", kept.display(), dir.display())).expect("move the data back");
        Self { dir }
    }

    fn fill(&self) {
        let mut ballast = File::create(self.dir.join("ballast")).expect("create the ballast file");
        while ballast.write_all(&[1; 512]).is_ok() {}
    }

    fn free(&self) {
        std::fs::remove_file(self.dir.join("ballast")).expect("remove the file");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_crashes_nothing_and_work_resumes_once_space_is_free() {
    if !require_hosts() {
        return;
    }
    let (controller, agent) = (Member::Controller(0), Member::Agent(0));
    let mut fleet = Fleet::builder().controllers(1).agents(1).start().await;
    deploy(&fleet, "web", 2).await;
    let mut disks = Vec::new();
    for (member, mib) in [(controller, 96), (agent, 24)] {
        fleet.stop(member).await;
        disks.push(SmallDisk::below(&fleet.data_dir(member), mib));
        fleet.start(member).await;
    }
    until("the agent is back", SOON, async || fleet.running("web", 2).await.map(drop)).await;

    disks[1].fill();
    fleet.scale("web", 3).await.unwrap();
    until("the agent refuses what is new, and says why", SOON, async || {
        let tasks = fleet.berth(&["task", "list", "--all", "--output", "json"]).await?;
        // If the agent has reported its disk first, the task is not even placed.
        let events = fleet.berth(&["service", "events", "web"]).await?;
        let is_explained = tasks.contains("data directory is full") || events.contains("IMPAIRED");
        ensure!(fleet.is_running(agent) && is_explained, "{tasks}\n{events}");
        Ok(())
    })
    .await;
    disks[1].free();
    until("three tasks run", LATER, async || fleet.running("web", 3).await.map(drop)).await;

    disks[0].fill();
    let refused = fleet.berth_output(&["cluster", "create", "later"]).await.unwrap();
    assert!(!refused.status.success(), "there is no room to remember it");
    let (error, directory) = (String::from_utf8_lossy(&refused.stderr), fleet.data_dir(controller));
    assert!(error.contains("disk is full") && error.contains(directory.to_str().unwrap()), "{error}");
    assert!(!fleet.berth(&["cluster", "list"]).await.unwrap().contains("later"));
    fleet.berth(&["backup", "save", fleet.scratch("full.backup").to_str().unwrap()]).await.unwrap();
    throughout("it waits for room, and keeps its agent", Duration::from_secs(8), async || {
        ensure!(fleet.is_running(controller) && fleet.readiness(agent)?.ends_with("200"));
        Ok(())
    })
    .await;
    await_named_disk(&fleet, controller).await;
    disks[0].free();
    until("it takes writes again", SOON, async || {
        fleet.berth(&["cluster", "create", "later"]).await.map(drop)
    })
    .await;
    fleet.allow("is full");
    fleet.allow("cannot write metrics to disk");
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hosts_leave_a_leader_whose_disk_is_full_and_status_names_the_disk() {
    if !require_hosts() {
        return;
    }
    let mut fleet = Fleet::builder().agents(0).spare_agents(3).simulated().start().await;
    let mut disks = Vec::new();
    for controller in (0..3).map(Member::Controller) {
        fleet.stop(controller).await;
        disks.push(SmallDisk::below(&fleet.data_dir(controller), 96));
        fleet.start(controller).await;
    }
    let leader = fleet.leader().await;
    let other = (leader + 1) % 3;
    // Only one host is with the leader, because none is declared lost while most are silent.
    for (agent, controller) in [leader, other, other].into_iter().enumerate() {
        let address = fleet.controller_address(controller).to_owned();
        fleet.daemon_mut(Member::Agent(agent)).set_flag("--controllers", &address);
        fleet.join(agent).await;
    }
    deploy(&fleet, "web", 3).await;

    disks[leader].fill();
    until("the others take a write", SOON, async || {
        fleet.berth(&["parameter", "put", "/later", "value"]).await.map(drop)
    })
    .await;
    await_named_disk(&fleet, Member::Controller(leader)).await;
    throughout("no host is lost", Duration::from_secs(20), async || {
        ensure!(fleet.instances_declared_lost() == 0);
        Ok(())
    })
    .await;
    assert!(fleet.log(Member::Controller(leader)).contains("disconnecting agents"));
    disks[leader].free();
    until("the controller resumes", SOON, async || fleet.api_of(leader).cluster().await).await;
    fleet.allow("is full");
    fleet.allow("cannot write metrics to disk");
    fleet.allow_disturbance();
    fleet.finish().await;
}

async fn await_named_disk(fleet: &Fleet, controller: Member) {
    let cause = format!("is full at {}", fleet.data_dir(controller).display());
    until("status names the disk, and advises no restart", SOON, async || {
        let status = String::from_utf8(fleet.berth_output(&["status"]).await?.stdout)?;
        ensure!(
            status.contains(&cause) && !status.contains("restart") && !status.contains("no leader"),
            "{status}"
        );
        Ok(())
    })
    .await;
}
