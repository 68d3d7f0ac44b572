//! Tests of disaster recovery: loss of quorum, restoring a backup, and corrupt data.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt as _;

use anyhow::{Result, ensure};
use berth_tests::harness::command::run;
use berth_tests::harness::engine::Container;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_docker, require_hosts};

use super::{LATER, SOON, deploy};

const ALL: [Member; 3] = [Member::Controller(0), Member::Controller(1), Member::Controller(2)];

#[tokio::test(flavor = "multi_thread")]
async fn recovers_from_one_surviving_controller_and_then_from_a_backup() {
    if !require_docker() {
        return;
    }
    let mut fleet = Fleet::builder().agents(1).start().await;
    // A controller that recovers the Raft cluster logs this warning.
    fleet.allow("recovering the cluster from");
    deploy(&fleet, "web", 3).await;
    let before = fleet.all_containers().unwrap();

    for lost in [0, 1] {
        fleet.kill(Member::Controller(lost));
        fleet.lose_disk(Member::Controller(lost));
    }
    fleet.stop(Member::Controller(2)).await;
    fleet.start_with(Member::Controller(2), &["--recover"]).await;
    assert_containers_unchanged(&fleet, &before).await;
    for lost in [1, 0] {
        fleet.start(Member::Controller(lost)).await;
    }
    until("all of them vote", SOON, async || ensure_voters(&fleet, 3).await).await;
    fleet.scale("web", 4).await.unwrap();
    until("four tasks run", LATER, async || fleet.running("web", 4).await.map(drop)).await;

    let file = fleet.scratch("backup");
    let file = file.to_str().unwrap();
    fleet.berth(&["backup", "save", file]).await.unwrap();
    let saved = fleet.berth_json(&["backup", "inspect", file]).await.unwrap();
    assert_eq!((&saved["runningTasks"], &saved["services"]), (&4.into(), &1.into()));
    let before = fleet.all_containers().unwrap();
    for member in ALL {
        fleet.kill(member);
        fleet.lose_disk(member);
    }
    fleet.start_with(Member::Controller(0), &["--restore", file]).await;
    assert_containers_unchanged(&fleet, &before).await;
    // Restarting with `--restore` still set is harmless.
    fleet.stop(Member::Controller(0)).await;
    fleet.start_with(Member::Controller(0), &["--restore", file]).await;
    for other in [1, 2] {
        fleet.start(Member::Controller(other)).await;
    }
    until("all of them vote", SOON, async || ensure_voters(&fleet, 3).await).await;
    assert_containers_unchanged(&fleet, &before).await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_raft_log_is_quarantined_and_replicated_again() {
    let mut fleet = Fleet::builder().agents(1).simulated().start().await;
    fleet.allow("quarantined this controller's data");
    deploy(&fleet, "web", 3).await;
    let damaged = (fleet.leader().await + 1) % 3;
    fleet.stop(Member::Controller(damaged)).await;
    let database = fleet.data_dir(Member::Controller(damaged)).join("raft/db");
    let database = OpenOptions::new().write(true).open(database).unwrap();
    database.write_all_at(&[255, 0, 255], database.metadata().unwrap().len() / 2).unwrap();
    fleet.start(Member::Controller(damaged)).await;
    until("it takes part again, and nobody else is counted", SOON, async || ensure_voters(&fleet, 3).await)
        .await;
    until("it has everything", SOON, async || {
        let tasks = fleet.api_of(damaged).tasks(Some("web")).await?;
        ensure!(tasks.len() == 3, "{} tasks", tasks.len());
        Ok(())
    })
    .await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_that_is_moved_by_its_snapshot_leaves_no_stale_voter() {
    let mut fleet = Fleet::builder().spare_controllers(2).agents(0).start().await;
    fleet.allow("quarantined this controller's data");
    fleet.allow("this controller does not join the cluster");
    let copy = |fleet: &Fleet, from, to| {
        run(&format!("cp -aT {} {}", fleet.data_dir(from).display(), fleet.data_dir(to).display())).unwrap()
    };
    let original = Member::Controller((fleet.leader().await + 1) % 3);
    let older = Member::Controller(3);
    let resized = Member::Controller(4);

    // An older snapshot takes over while the leader still counts the original as reachable.
    fleet.signal(original, "STOP");
    copy(&fleet, original, older);
    fleet.signal(original, "CONT");
    for name in ["/one", "/two", "/three"] {
        fleet.berth(&["parameter", "put", name, "value"]).await.unwrap();
    }
    fleet.kill(original);
    fleet.start(older).await;
    until("it has replaced the original", SOON, async || ensure_one_of_three(&fleet, 3).await).await;

    fleet.stop(older).await;
    copy(&fleet, older, resized);
    fleet.start(resized).await;
    until("it has moved", SOON, async || ensure_one_of_three(&fleet, 4).await).await;
    let place = fleet.namespaces(older).unwrap();
    fleet.daemon_mut(older).spawn_with(&place, &[]).unwrap();
    until("the machine that was left behind is refused", SOON, async || {
        ensure!(fleet.data_dir(older).join(berth_process::boot::COPY_MARKER).exists());
        Ok(())
    })
    .await;
    fleet.kill(older);
    until("three controllers vote", SOON, async || ensure_one_of_three(&fleet, 4).await).await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_older_than_the_tasks_is_restored_twice_without_a_failed_request() {
    if !require_hosts() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    fleet.allow("recovering the cluster from");
    let client = fleet.build_client("e2e/names/ask.c").unwrap();
    let proxy = fleet.start_proxy_on_host(0).await.unwrap();
    fleet.set_default_namespace("shop").await.unwrap();
    fleet.register_named("api", berth_proto::ecs::v1::NetworkMode::Bridge).await.unwrap();
    fleet.create_named("api", 1, None).await.unwrap();
    deploy(&fleet, "client", 1).await;
    let caller = fleet.running("client", 1).await.unwrap().remove(0);
    let mut seen = Vec::new();
    let mut next_task = async |fleet: &Fleet| {
        let arn = until("a new task is the only one, at the recorded port", LATER, async || {
            let task = fleet.running("api", 1).await?.remove(0);
            ensure!(!seen.contains(&task.task_arn) && fleet.containers(0)?.len() == 2);
            berth_tests::harness::http::get(fleet.endpoint(&task)?, "/").await?;
            Ok(task.task_arn)
        })
        .await;
        seen.push(arn);
    };
    next_task(&fleet).await;
    let file = fleet.scratch("backup").display().to_string();
    fleet.berth(&["backup", "save", &file]).await.unwrap();
    fleet.register_named("api", berth_proto::ecs::v1::NetworkMode::Bridge).await.unwrap();
    fleet.deploy_newest("api").await.unwrap();
    next_task(&fleet).await;

    let asking = fleet.start_lookup_client(&caller, &client, "api").unwrap();
    for _ in 0..2 {
        fleet.kill(Member::Controller(0));
        fleet.lose_disk(Member::Controller(0));
        fleet.start_with(Member::Controller(0), &["--restore", &file]).await;
        next_task(&fleet).await;
    }
    let (requested, errors) = asking.finish().unwrap();
    assert!(requested.attempts > 0 && requested.failures == 0, "{requested:?} {errors}");
    drop(proxy);
    fleet.allow_disturbance();
    fleet.finish().await;
}

/// Asserts that the service `web` runs, and still has all the containers in `before`.
async fn assert_containers_unchanged(fleet: &Fleet, before: &[Container]) {
    until("the service is as it was", LATER, async || fleet.running("web", before.len()).await.map(drop))
        .await;
    let after = fleet.all_containers().expect("Docker lists the containers");
    assert!(before.iter().all(|container| after.contains(container)), "no container was touched");
}

async fn ensure_one_of_three(fleet: &Fleet, controller: usize) -> Result<()> {
    let listed = fleet.berth(&["controller", "list", "--output", "json"]).await?;
    ensure!(listed.contains(fleet.controller_address(controller)), "{listed}");
    ensure_voters(fleet, 3).await
}

pub(super) async fn ensure_voters(fleet: &Fleet, count: usize) -> Result<()> {
    let controllers = fleet.api().controllers().await?;
    let voters = controllers.iter().filter(|controller| controller.voter && controller.reachable).count();
    ensure!(
        (voters, controllers.len()) == (count, count),
        "{voters} of {} controllers vote",
        controllers.len()
    );
    Ok(())
}
