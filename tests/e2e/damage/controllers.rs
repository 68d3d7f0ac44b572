//! Damages the files of a controller that has others to copy from, and of one that is alone.

use anyhow::{Context as _, Result, ensure};
use berth_proto::ecr::v1::CreateRepositoryRequest;
use berth_proto::ecs::v1::LogDriver;
use berth_tests::harness::api::id_of;
use berth_tests::harness::command::run;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::oci::{Client, Layer};
use berth_tests::harness::require_docker;
use berth_tests::harness::wait::until;

use super::files::{self, Kind};
use super::{LATER, LIMIT, SOON, finish};

const DAMAGED: Member = Member::Controller(0);
const REPOSITORY: &str = "app";
const LOG_LINES: usize = 200;

/// With a snapshot after every 40 entries, some secrets are in a snapshot and the last ones only in the log.
const SECRETS: usize = 50;

/// What the installation has acknowledged.
struct Data {
    layer: Layer,
    task: String,
    log: String,
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_three_controllers_heals_whichever_file_is_damaged() {
    if !require_docker() {
        return;
    }
    let (mut fleet, data) = start(3).await;
    let dir = fleet.data_dir(DAMAGED);
    fleet.stop(DAMAGED).await;
    for case in files::cases("controller", &dir) {
        eprintln!("{case:?}");
        case.apply(&dir);
        fleet.start(DAMAGED).await;
        until("it votes, and has copied everything", LATER, async || {
            fleet.api_of(0).cluster().await?;
            let members = fleet.api_of(0).controllers().await?;
            let healed = members.iter().filter(|one| one.voter && one.reachable && one.copying.is_empty());
            ensure!((healed.count(), members.len()) == (3, 3), "{members:?}");
            ensure!(secrets(&fleet).await? == SECRETS, "secrets are missing");
            data.ensure_whole(&fleet).await
        })
        .await;
        fleet.stop(DAMAGED).await;
    }
    finish(fleet, &[Member::Controller(1), Member::Controller(2)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_controller_heals_or_names_a_cure_whichever_file_is_damaged() {
    if !require_docker() {
        return;
    }
    let (mut fleet, data) = start(1).await;
    let backup = fleet.scratch("backup").display().to_string();
    fleet.berth(&["backup", "save", &backup]).await.unwrap();
    fleet.stop(DAMAGED).await;
    let dir = fleet.data_dir(DAMAGED);
    let whole = fleet.scratch("whole");
    run(&format!("cp -a {} {}", dir.display(), whole.display())).unwrap();
    for case in files::cases("controller", &dir) {
        eprintln!("{case:?}");
        case.apply(&dir);
        let outcome = start_or_cure(&mut fleet, &backup).await;
        eprintln!("  {outcome:?}");
        let kept = until("it serves", SOON, async || secrets(&fleet).await).await;
        assert!(kept == SECRETS || outcome == Outcome::DroppedWrites, "{case:?}: {kept} secrets are left");
        if case.kind == Kind::Derived {
            assert_eq!(outcome, Outcome::Started, "{case:?}");
            until("nothing is lost", SOON, async || data.ensure_whole(&fleet).await).await;
        } else {
            data.assert_nothing_wrong(&fleet).await;
        }
        fleet.berth(&["secret", "create", "later", "value"]).await.unwrap();
        fleet.stop(DAMAGED).await;
        fleet.lose_disk(DAMAGED);
        run(&format!("cp -a {} {}", whole.display(), dir.display())).unwrap();
    }

    // A write that is in no snapshot is lost only with both copies of the log, and only once the operator accepts that.
    fleet.daemon_mut(DAMAGED).set_flag("--snapshot-entries", "100000");
    fleet.start(DAMAGED).await;
    fleet.berth(&["secret", "create", &format!("s{SECRETS}"), "lost"]).await.unwrap();
    fleet.stop(DAMAGED).await;
    for name in ["raft/db", "raft/journal"] {
        std::fs::write(dir.join(name), "").unwrap();
    }
    assert_eq!(start_or_cure(&mut fleet, &backup).await, Outcome::DroppedWrites);
    assert!(until("it serves", SOON, async || secrets(&fleet).await).await <= SECRETS);
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Started,
    Recovered,
    DroppedWrites,
    Restored,
}

/// Starts the controller, and does what its errors say.
async fn start_or_cure(fleet: &mut Fleet, backup: &str) -> Outcome {
    let Err(advice) = try_start(fleet, &[]).await else { return Outcome::Started };
    assert!(advice.contains("use --recover"), "{advice}");
    let Err(advice) = try_start(fleet, &["--recover"]).await else { return Outcome::Recovered };
    if let Some((_, rest)) = advice.split_once("`--drop-after ") {
        let revision = rest.split('`').next().unwrap();
        try_start(fleet, &["--recover", "--drop-after", revision]).await.unwrap();
        return Outcome::DroppedWrites;
    }
    assert!(advice.contains("move its directory `raft` away") && advice.contains("--restore"), "{advice}");
    let dir = fleet.data_dir(DAMAGED);
    std::fs::rename(dir.join("raft"), dir.join("before-restore")).unwrap();
    try_start(fleet, &["--restore", backup]).await.unwrap();
    Outcome::Restored
}

/// Returns the last line of the log if the controller exits.
async fn try_start(fleet: &mut Fleet, flags: &[&str]) -> Result<(), String> {
    let host = fleet.namespaces(DAMAGED).unwrap();
    let daemon = fleet.daemon_mut(DAMAGED);
    daemon.spawn_with(&host, flags).unwrap();
    let ready = daemon.ready().await;
    ready.map(drop).map_err(|_exited| daemon.log().lines().last().unwrap_or_default().to_owned())
}

/// Starts the controllers, and gives them a log, an image and secrets. The agent is stopped again.
async fn start(controllers: usize) -> (Fleet, Data) {
    let builder = Fleet::builder().controllers(controllers).agents(1).limit(LIMIT);
    let mut fleet = builder.controller_flag("--snapshot-entries 40").start().await;
    let options = [
        ("awslogs-group", "/ecs/test"),
        ("awslogs-region", "us-east-1"),
        ("awslogs-create-group", "true"),
        ("awslogs-stream-prefix", "s"),
    ];
    let lines = LOG_LINES.to_string();
    fleet.register_logged("web", &[("LOG_LINES", &lines)], LogDriver::Awslogs, &options).await.unwrap();
    let task = id_of(&fleet.start_task_on("web", 0).await.unwrap()).to_owned();
    let log_with = async |text: &str| {
        until("the log is stored", LATER, async || {
            let log = fleet.berth(&["logs", &task]).await?;
            ensure!(log.contains(text), "{log}");
            Ok(log)
        })
        .await
    };
    log_with(&format!("line {LOG_LINES}")).await;
    fleet.berth(&["task", "stop", &task]).await.unwrap();
    let log = log_with("drained").await;
    fleet.stop(Member::Agent(0)).await;
    let request = CreateRepositoryRequest { repository_name: Some(REPOSITORY.into()), ..Default::default() };
    fleet.api().registries.create_repository(request).await.unwrap();
    let layer = Layer::random(1, 100_000);
    Client::of(&fleet, 0).push_image(REPOSITORY, "1", &layer).await.unwrap();
    // The restart makes the databases write the files that only a second run has.
    for number in 0..SECRETS {
        if number == SECRETS - 3 {
            fleet.stop(DAMAGED).await;
            fleet.start(DAMAGED).await;
            fleet.leader().await;
        }
        fleet.berth(&["secret", "create", &format!("s{number}"), &format!("value {number}")]).await.unwrap();
    }
    (fleet, Data { layer, task, log })
}

/// Returns how many secrets are left. They must be the first ones, and the newest must have its value.
async fn secrets(fleet: &Fleet) -> Result<usize> {
    let names = fleet.berth(&["secret", "list", "--output", "name"]).await?;
    let count = names.lines().count();
    assert!((0..count).all(|number| names.lines().any(|name| name == format!("s{number}"))), "{names}");
    let newest = count.checked_sub(1).context("there is no secret")?;
    assert_eq!(
        fleet.berth(&["secret", "get", &format!("s{newest}")]).await?.trim(),
        format!("value {newest}")
    );
    Ok(count)
}

impl Data {
    async fn ensure_whole(&self, fleet: &Fleet) -> Result<()> {
        ensure!(fleet.berth(&["logs", &self.task]).await? == self.log, "the log differs");
        fleet.berth(&["audit", "--since", "1h"]).await?;
        Client::of(fleet, 0).pull_image(REPOSITORY, "1", &self.layer).await
    }

    /// A read may fail or lack data, if the only copy was damaged.
    async fn assert_nothing_wrong(&self, fleet: &Fleet) {
        let log = fleet.berth(&["logs", &self.task]).await.unwrap_or_default();
        assert!(log.lines().all(|line| self.log.lines().any(|written| written == line)), "{log}");
        let Ok(download) = Client::of(fleet, 0).open(REPOSITORY, &self.layer).await else { return };
        if let Ok(bytes) = download.bytes().await {
            let digest = ring::digest::digest(&ring::digest::SHA256, &bytes);
            assert_eq!(format!("{digest:?}").to_lowercase(), self.layer.digest);
        }
    }
}
