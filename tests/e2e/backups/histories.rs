//! The store as a witness: the data directories of real controllers are copied and rolled back.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::command::{output, run};
use berth_tests::harness::fleet::{Fleet, Member, ServiceSpec};
use berth_tests::harness::requirement::require_seaweed;
use berth_tests::harness::seaweed::{BUCKET, KEY, Seaweed};
use berth_tests::harness::wait::until;
use berth_tests::harness::{binary, require_docker, require_hosts, require_restic, require_shell_image};
use serde_json::{Value, json};

use super::{LATER, assert_fails, berth, enable, register, shell, volumes, wait_for_output};

const PASSPHRASE: &str = "correct horse battery";
const REFUSED: &str = "is a copy or was rolled back";
const ORIGINAL: Member = Member::Controller(0);
const COPY: Member = Member::Controller(1);
const ALL: [Member; 3] = [Member::Controller(0), Member::Controller(1), Member::Controller(2)];

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_is_refused_and_a_rebuild_asks_which_history_is_meant() {
    let Some(weed) = require_seaweed().filter(|_| require_restic()) else { return };
    let seaweed = Seaweed::spawn(&weed).unwrap();
    let mut fleet = Fleet::builder().controllers(1).spare_controllers(1).agents(0).start().await;
    let url = enable_bucket(&fleet, &seaweed).await;
    back_up(&fleet, ORIGINAL, "shared").await.unwrap();

    // The copy finds no original at its start, as behind a firewall, and is the first to write.
    fleet.stop(ORIGINAL).await;
    replace(&fleet.data_dir(ORIGINAL), &fleet.data_dir(COPY));
    fleet.start(COPY).await;
    until("the copy backs up", LATER, async || back_up(&fleet, COPY, "of-the-copy").await).await;
    fleet.start(ORIGINAL).await;
    let refusal = await_condition(&fleet, ORIGINAL, "backup-history").await;
    assert!(refusal["cause"].to_string().contains(&endpoint(&fleet, COPY)), "{refusal}");
    let error = back_up(&fleet, ORIGINAL, "of-the-original").await.unwrap_err();
    assert!(error.to_string().contains(REFUSED), "{error}");
    await_condition(&fleet, COPY, "backup-history:copy").await;
    let question = fetch(&fleet, &url, None).unwrap_err().to_string();
    assert!(!has_parameter(&fetch(&fleet, &url, Some(other_history(&question))).unwrap(), "of-the-copy"));

    cure(&fleet, ORIGINAL, &refusal).await;
    back_up(&fleet, ORIGINAL, "after-the-cure").await.unwrap();
    let error = back_up(&fleet, COPY, "too-late").await.unwrap_err();
    assert!(error.to_string().contains(REFUSED), "{error}");
    await_condition(&fleet, COPY, "backup-history").await;
    fleet.stop(COPY).await;

    let question = fetch(&fleet, &url, None).unwrap_err().to_string();
    let other = fetch(&fleet, &url, Some(other_history(&question))).unwrap();
    assert!(has_parameter(&other, "of-the-copy") && !has_parameter(&other, "of-the-original"));
    let current = fetch(&fleet, &url, Some("current")).unwrap();
    assert!(has_parameter(&current, "of-the-original") && !has_parameter(&current, "of-the-copy"));
    let mut restic = Command::new("restic");
    restic.args(["--no-cache", "--no-lock", "-r", &format!("s3:{url}/installation"), "check", "--read-data"]);
    restic.envs([
        ("AWS_ACCESS_KEY_ID", KEY.0),
        ("AWS_SECRET_ACCESS_KEY", KEY.1),
        ("RESTIC_PASSWORD", PASSPHRASE),
    ]);
    output(&mut restic).unwrap();
    finish(fleet).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_of_three_controllers_is_noticed_twice_but_no_crash_or_rebuild() {
    let Some(weed) = require_seaweed() else { return };
    let seaweed = Seaweed::spawn(&weed).unwrap();
    let mut fleet = Fleet::builder().agents(0).start().await;
    let url = enable_bucket(&fleet, &seaweed).await;
    back_up(&fleet, ORIGINAL, "old").await.unwrap();

    // The leader crashes during a backup, and then all controllers do, as in a power cut.
    for is_power_cut in [false, true, false] {
        let leader = Member::Controller(fleet.leader().await);
        let victims = if is_power_cut { ALL.to_vec() } else { vec![leader] };
        let started =
            fleet.berth_output(&["backup", "run", "--installation", "--timeout", "0s"]).await.unwrap();
        assert!(matches!(started.status.code(), Some(0 | 4)), "{started:?}");
        victims.iter().for_each(|member| fleet.kill(*member));
        start(&mut fleet, &victims).await;
        until("a backup succeeds", LATER, async || back_up(&fleet, ORIGINAL, "crashed").await).await;
        assert_eq!(condition(&fleet, ORIGINAL, "backup-history").await.unwrap(), None);
    }

    let snapshots = ALL.map(|member| fleet.data_dir(member).with_extension("snapshot"));
    ALL.into_iter().for_each(|member| fleet.kill(member));
    ALL.into_iter().zip(&snapshots).for_each(|(member, snapshot)| replace(&fleet.data_dir(member), snapshot));
    start(&mut fleet, &ALL).await;
    for lost in ["first-loss", "second-loss"] {
        until("a backup succeeds", LATER, async || back_up(&fleet, ORIGINAL, lost).await).await;
        ALL.into_iter().for_each(|member| fleet.kill(member));
        ALL.into_iter()
            .zip(&snapshots)
            .for_each(|(member, snapshot)| replace(snapshot, &fleet.data_dir(member)));
        start(&mut fleet, &ALL).await;
        let refusal = await_condition(&fleet, ORIGINAL, "backup-history").await;
        cure(&fleet, ORIGINAL, &refusal).await;
    }
    back_up(&fleet, ORIGINAL, "kept").await.unwrap();
    let question = fetch(&fleet, &url, None).unwrap_err().to_string();
    assert_eq!(question.matches("has lost the store").count(), 2, "{question}");
    assert!(has_parameter(&fetch(&fleet, &url, Some(other_history(&question))).unwrap(), "first-loss"));

    ALL.into_iter().for_each(|member| fleet.kill(member));
    let fetched = claim(&fleet, json!({"url": url, "history": "current"})).unwrap();
    ALL.into_iter().for_each(|member| fleet.lose_disk(member));
    let data = fleet.data_dir(ORIGINAL);
    replace(&fetched, &data);
    fleet.allow("recovering the cluster from");
    fleet.start_with(ORIGINAL, &["--restore", data.join("state.berth-backup").to_str().unwrap()]).await;
    until("the rebuilt installation backs up", LATER, async || back_up(&fleet, ORIGINAL, "rebuilt").await)
        .await;
    assert_eq!(condition(&fleet, ORIGINAL, "backup-history").await.unwrap(), None);
    at(&fleet, ORIGINAL, &["parameter", "get", "/kept"]).await.unwrap();
    finish(fleet).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_rollback_a_restore_asks_and_a_recovery_stays_in_its_history() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(2).on_hosts().start().await;
    register(&fleet, volumes(&["rows"]), json!({"berth.backup.recover": "35s"})).await;
    berth(&fleet, &["service", "create", "db", "-t", "db", "--at-most-one"]).await;
    let (first, _) = shell(&fleet, "echo old >/rows/row").await;
    enable(&fleet).await;
    berth(&fleet, &["backup", "run"]).await;
    let data = fleet.data_dir(ORIGINAL);
    let snapshot = fleet.scratch("snapshot");
    fleet.signal(ORIGINAL, "STOP");
    replace(&data, &snapshot);
    fleet.signal(ORIGINAL, "CONT");
    shell(&fleet, "echo newer >/rows/row").await;
    berth(&fleet, &["backup", "run"]).await;
    let newer = super::latest(&fleet, "rows").await["id"].take();
    let newer = &newer.as_str().unwrap()[..8];
    fleet.kill(ORIGINAL);
    replace(&snapshot, &data);
    fleet.start(ORIGINAL).await;

    let refusal = await_condition(&fleet, ORIGINAL, "backup-history").await;
    assert!(refusal["cause"].to_string().contains("default/rows"), "{refusal}");
    assert_fails(&fleet, &["backup", "restore", "rows"], &format!("The newest of the other is {newer}"))
        .await;
    fleet.partition(Member::Agent(first));
    wait_for_output(&fleet, &["events"], "in cluster default succeeded. The data is from").await;
    fleet.heal(Member::Agent(first));
    assert_eq!(shell(&fleet, "cat /rows/row").await, (1 - first, "old\n".to_owned()));

    cure(&fleet, ORIGINAL, &refusal).await;
    berth(&fleet, &["backup", "run"]).await;
    assert_fails(&fleet, &["backup", "restore", "rows"], "two histories").await;
    berth(&fleet, &["backup", "restore", "rows", newer]).await;
    assert_eq!(shell(&fleet, "cat /rows/row").await.1, "newer\n");
    finish(fleet).await;
}

/// Enables backups to the bucket, and returns its URL.
#[tokio::test(flavor = "multi_thread")]
async fn hosts_that_are_ahead_of_a_rolled_back_controller_are_named_and_follow_after_the_cure() {
    if !require_docker() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(1).start().await;
    fleet.register("web", "1", &[]).await.unwrap();
    fleet.create_service(&ServiceSpec::new("web", 1)).await.unwrap();
    until("one task runs", LATER, async || fleet.running("web", 1).await).await;
    let snapshot = fleet.scratch("snapshot");
    fleet.stop(ORIGINAL).await;
    replace(&fleet.data_dir(ORIGINAL), &snapshot);
    fleet.start(ORIGINAL).await;
    for number in 0..100 {
        fleet.berth(&["parameter", "put", &format!("/{number}"), "value"]).await.unwrap();
    }
    fleet.scale("web", 2).await.unwrap();
    until("two tasks run", LATER, async || fleet.running("web", 2).await).await;
    assert_eq!(condition(&fleet, ORIGINAL, "state-rolled-back").await.unwrap(), None);

    fleet.stop(ORIGINAL).await;
    replace(&snapshot, &fleet.data_dir(ORIGINAL));
    fleet.start(ORIGINAL).await;
    let cure = await_condition(&fleet, ORIGINAL, "state-rolled-back").await["cure"].to_string();
    assert!(cure.contains("--recover"), "{cure}");
    fleet.stop(ORIGINAL).await;
    fleet.start_with(ORIGINAL, &["--recover"]).await;
    fleet.scale("web", 3).await.unwrap();
    until("the host follows", LATER, async || {
        fleet.running("web", 3).await?;
        ensure!(fleet.containers(0)?.len() == 3);
        ensure!(condition(&fleet, ORIGINAL, "state-rolled-back").await?.is_none());
        Ok(())
    })
    .await;
    fleet.allow("recover");
    fleet.allow("manifest");
    finish(fleet).await;
}

async fn enable_bucket(fleet: &Fleet, seaweed: &Seaweed) -> String {
    seaweed.ready().await.expect("the bucket exists");
    let url = format!("http://{}/{BUCKET}/backups", seaweed.address());
    let mut command =
        fleet.berth_command(&["backup", "enable", &url, "--store-credentials"]).expect("berth is built");
    let enabled =
        command.arg(seaweed.credentials()).env("BERTH_BACKUP_PASSPHRASE", PASSPHRASE).output().await;
    assert!(enabled.as_ref().is_ok_and(|output| output.status.success()), "{enabled:?}");
    url
}

fn endpoint(fleet: &Fleet, controller: Member) -> String {
    let Member::Controller(number) = controller else { unreachable!("only controllers have the API") };
    fleet.controller_address(number).to_owned()
}

/// Runs `berth` with only this controller.
async fn at(fleet: &Fleet, controller: Member, arguments: &[&str]) -> Result<String> {
    fleet.berth(&[arguments, &["--endpoints", &endpoint(fleet, controller)]].concat()).await
}

/// Stores a parameter by which the backup can be recognised, and backs up the installation.
async fn back_up(fleet: &Fleet, controller: Member, name: &str) -> Result<()> {
    at(fleet, controller, &["parameter", "put", &format!("/{name}"), "value"]).await?;
    at(fleet, controller, &["backup", "run", "--installation"]).await.map(drop)
}

async fn condition(fleet: &Fleet, controller: Member, id: &str) -> Result<Option<Value>> {
    let arguments = ["status", "--output", "json", "--endpoints", &endpoint(fleet, controller)];
    let status: Value = serde_json::from_slice(&fleet.berth_output(&arguments).await?.stdout)?;
    let sections = status["sections"].as_array().context("the status has no sections")?;
    let findings = sections.iter().filter_map(|section| section["findings"].as_array()).flatten();
    Ok(findings.map(|finding| &finding["condition"]).find(|condition| condition["id"] == id).cloned())
}

async fn await_condition(fleet: &Fleet, controller: Member, id: &str) -> Value {
    until(id, LATER, async || condition(fleet, controller, id).await?.context("it is not listed")).await
}

/// Runs the command of a condition's cure, which must end it.
async fn cure(fleet: &Fleet, controller: Member, refusal: &Value) {
    let command =
        refusal["cure"].as_str().and_then(|cure| cure.split('`').nth(1)).expect("the cure has a command");
    at(fleet, controller, &Vec::from_iter(command.split(' ').skip(1))).await.expect("the cure works");
    assert_eq!(condition(fleet, controller, "backup-history").await.expect("the status is read"), None);
}

/// A controller is not ready without a quorum, so all are started before any is awaited.
async fn start(fleet: &mut Fleet, controllers: &[Member]) {
    for member in controllers {
        let place = fleet.namespaces(*member).expect("it has a place");
        fleet.daemon_mut(*member).spawn_with(&place, &[]).expect("it starts");
    }
    for member in controllers {
        fleet.daemon_mut(*member).ready().await.expect("it becomes ready");
    }
}

fn replace(from: &Path, to: &Path) {
    run(&format!("rm -rf {}", to.display())).expect("the folder is removed");
    run(&format!("cp -a {} {}", from.display(), to.display())).expect("the folder is copied");
}

/// Downloads the installation as a drill does, and returns its folder.
fn fetch(fleet: &Fleet, url: &str, history: Option<&str>) -> Result<PathBuf> {
    claim(fleet, json!({"url": url, "history": history, "isDrill": true}))
}

/// Runs what `berth install --restore` runs on its first host.
fn claim(fleet: &Fleet, mut order: Value) -> Result<PathBuf> {
    order["access"] = json!({"accessKeyId": KEY.0, "secretAccessKey": KEY.1});
    order["passphrase"] = PASSPHRASE.into();
    order["isDrill"] = order["isDrill"].as_bool().unwrap_or(false).into();
    let data = tempfile::tempdir_in(fleet.scratch(""))?.keep();
    let file = data.with_extension("json");
    fs::write(&file, order.to_string())?;
    let mut command = Command::new(binary::path("berth-controller")?);
    let fetched = command.arg("fetch-backup").arg(&data).stdin(fs::File::open(file)?).output()?;
    ensure!(fetched.status.success(), "{}", String::from_utf8_lossy(&fetched.stderr));
    Ok(data)
}

/// Returns the first history in a rebuild's question that does not have the store.
fn other_history(question: &str) -> &str {
    let line = question.lines().find(|line| line.contains("has lost the store")).expect(question);
    line.split_whitespace().nth(1).expect(question)
}

fn has_parameter(data: &Path, name: &str) -> bool {
    output(Command::new("grep").args(["-q", name]).arg(data.join("state.berth-backup"))).is_ok()
}

async fn finish(mut fleet: Fleet) {
    fleet.allow("a backup job failed");
    fleet.allow_disturbance();
    fleet.finish().await;
}
