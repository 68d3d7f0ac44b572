//! The blob store, through the OCI API: lost controllers, damage, a full disk, backups and an S3-compatible store.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use berth_proto::admin::v1::RemoveControllerRequest;
use berth_proto::ecr::v1::{CreateRepositoryRequest, DeleteRepositoryRequest};
use berth_tests::harness::command::run;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::fleet::Member::Controller;
use berth_tests::harness::oci::{self, Client, Layer};
use berth_tests::harness::require_hosts;
use berth_tests::harness::requirement::require_seaweed;
use berth_tests::harness::seaweed::Seaweed;
use berth_tests::harness::wait::until;
use reqwest::{Method, StatusCode};

use super::SOON;

const MIB: u64 = 1 << 20;
const APP: &str = "app";

#[tokio::test(flavor = "multi_thread")]
async fn an_acknowledged_push_survives_controllers_that_die_during_pushes_and_pulls() {
    let mut fleet = start(3).await;
    // The layer is larger than the buffers between a controller and a client.
    let layer = Layer::random(1, 40 * MIB);
    let half = layer.size / 2;

    // When the controller that stages an upload dies, the upload is lost and leaves nothing behind.
    let upload = until("an upload is half done", SOON, async || {
        let upload = Client::of(&fleet, 2).begin(APP).await?;
        Client::of(&fleet, 0).append(&upload, &layer, 0..MIB).await
    })
    .await;
    fleet.kill(Controller(2));
    assert!(Client::of(&fleet, 0).append(&upload, &layer, MIB..2 * MIB).await.is_err());

    // With one controller down, either of the other two can continue an upload, and together they form a majority.
    until("the image is pushed", SOON, async || {
        let (first, second) = (Client::of(&fleet, 0), Client::of(&fleet, 1));
        let upload = first.append(&first.begin(APP).await?, &layer, 0..half).await?;
        second.commit(&second.append(&upload, &layer, half..layer.size).await?, &layer).await?;
        first.push_image(APP, "1", &layer).await
    })
    .await;
    assert!(file(&fleet, 0, &layer).exists() && file(&fleet, 1, &layer).exists());

    // Controller 2 has no space for a copy, so it reads from a peer. That peer dies during the pull.
    fleet.allow("this controller cannot copy all blobs");
    fleet.start_with(Controller(2), &["--blob-mib", "1"]).await;
    until("the upload is unknown", SOON, async || {
        oci::expect(Client::of(&fleet, 0).request(Method::GET, &upload), StatusCode::NOT_FOUND).await
    })
    .await;
    assert!(!fleet.data_dir(Controller(2)).join("blobs/uploads").read_dir().is_ok_and(|mut left| {
        left.any(|file| file.and_then(|file| file.metadata()).is_ok_and(|file| file.len() >= MIB))
    }));
    let (download, source) = until("a pull is under way", SOON, async || {
        let download = Client::of(&fleet, 2).open(APP, &layer).await?;
        let source = (0..2).find(|source| has_open(&fleet, *source, &layer));
        Ok((download, source.context("no controller reads the layer")?))
    })
    .await;
    fleet.kill(Controller(source));
    fleet.lose_disk(Controller(source));
    layer.check(download).await.unwrap();

    // The controller that lost its disk copies the blobs from its peers when it restarts.
    fleet.start(Controller(source)).await;
    has_metric(&fleet, source, "berth_blobs_missing", 0).await;
    assert!(file(&fleet, source, &layer).exists());
    pull(&fleet, source, "1", &layer).await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_found_by_a_read_and_by_the_scrub_and_repaired_from_a_peer() {
    let mut fleet = start(2).await;
    fleet.allow("deleted a damaged blob");
    let layer = Layer::random(2, MIB);
    push(&fleet, "1", &layer).await;
    has_copy(&fleet, 1, &layer).await;

    damage(&fleet, 0, &layer);
    let download =
        until("the layer is served", SOON, async || Client::of(&fleet, 0).open(APP, &layer).await).await;
    layer.check(download).await.unwrap();
    has_metric(&fleet, 0, "berth_blobs_repaired_total", 1).await;

    fleet.stop(Controller(1)).await;
    damage(&fleet, 1, &layer);
    fleet.start_with(Controller(1), &["--blob-scrub-every", "200ms"]).await;
    has_metric(&fleet, 1, "berth_blobs_repaired_total", 1).await;
    assert!(fs::read(file(&fleet, 0, &layer)).unwrap() == fs::read(file(&fleet, 1, &layer)).unwrap());

    // Removing the controller that has the only copy of a blob must be rejected.
    fleet.allow("this controller cannot copy all blobs");
    fleet.stop(Controller(1)).await;
    fs::remove_file(file(&fleet, 1, &layer)).unwrap();
    fleet.start_with(Controller(1), &["--blob-mib", "0"]).await;
    until("the removal is rejected", SOON, async || {
        let controllers = fleet.api().controllers().await?;
        let first = controllers.into_iter().find(|one| one.address == fleet.controller_address(0));
        let request = RemoveControllerRequest { controller_id: first.context("it is gone")?.controller_id };
        let rejection =
            fleet.api().admin.remove_controller(request).await.expect_err("the controller has the only copy");
        ensure!(rejection.message().contains("only reachable copy of 1 blobs"), "{rejection}");
        Ok(())
    })
    .await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_that_does_not_fit_is_rejected_and_leaves_the_disk_to_raft() {
    if !require_hosts() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(0).start().await;
    fleet.stop(Controller(0)).await;
    let data = fleet.data_dir(Controller(0));
    run(&format!("mount -t tmpfs -o size=200m,mode=700 none {}", data.display())).unwrap();
    fleet.start(Controller(0)).await;
    create_repository(&fleet).await;

    // On a disk this small, blobs may use three sixteenths of the space, minus what other data uses.
    let large = Layer::random(3, 48 * MIB);
    until("the registry says that it is full", SOON, async || {
        let error = Client::of(&fleet, 0).push_blob(APP, &large).await.expect_err("the layer does not fit");
        ensure!(format!("{error:#}").contains("full"), "{error:#}");
        Ok(())
    })
    .await;
    has_metric(&fleet, 0, "berth_blob_upload_bytes", 0).await;
    assert_eq!(fs::read_dir(data.join("blobs/uploads")).unwrap().count(), 0);
    let small = Layer::random(4, MIB);
    push(&fleet, "1", &small).await;
    pull(&fleet, 0, "1", &small).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_restores_images_if_it_includes_them_and_otherwise_they_can_be_pushed_again() {
    let mut fleet = start(1).await;
    fleet.allow("recovering the cluster from");
    let layer = Layer::random(5, 3 * MIB);
    push(&fleet, "1", &layer).await;
    let [with, without, periodic] =
        ["with", "without", "periodic"].map(|name| fleet.scratch(name).display().to_string());
    let saved = fleet.berth_json(&["backup", "save", "--images", &with]).await.unwrap();
    assert!(saved["includesImages"] == true && saved["includedBlobs"] == saved["blobs"], "{saved}");
    let saved = fleet.berth(&["backup", "save", &without]).await.unwrap();
    assert!(saved.contains("not included"), "{saved}");

    restore(&mut fleet, &["--restore", &with, "--backup-images", "--backup-dir", &periodic]).await;
    pull(&fleet, 0, "1", &layer).await;
    let periodic = until("a periodic backup is written", SOON, async || {
        let mut files = fs::read_dir(&periodic)?.flatten().map(|file| file.path().display().to_string());
        files.find(|file| file.ends_with(".berth-backup")).context("there is none")
    })
    .await;
    let inspected = fleet.berth(&["backup", "inspect", &periodic]).await.unwrap();
    assert!(inspected.contains("images     included") && !inspected.contains("except"), "{inspected}");

    fleet.allow("no controller has some blobs");
    restore(&mut fleet, &["--restore", &without]).await;
    let has =
        until("the registry responds", SOON, async || Client::of(&fleet, 0).has(APP, &layer).await).await;
    assert!(!has, "a client must upload it again");
    let lost = fleet.berth(&["controller", "lost-content"]).await.unwrap();
    assert!(lost.contains("/app:1"), "{lost}");
    fleet.allow("the backup lacks blobs");
    fleet.berth(&["backup", "save", "--images", &with]).await.expect_err("the backup is incomplete");
    fleet.berth(&["backup", "inspect", &with]).await.expect("the complete backup stays");
    push(&fleet, "1", &layer).await;
    pull(&fleet, 0, "1", &layer).await;
    has_metric(&fleet, 0, "berth_blobs_missing", 0).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn images_move_to_an_s3_compatible_store_and_are_swept_there() {
    let Some(weed) = require_seaweed() else { return };
    let mut fleet = start(1).await;
    let seaweed = Seaweed::spawn(&weed).unwrap();
    // The second layer is large enough to need a multipart upload.
    let (old, new) = (Layer::random(6, MIB), Layer::random(7, 18 * MIB));
    push(&fleet, "old", &old).await;
    let bucket = seaweed.ready().await.unwrap();
    let flags: Vec<&str> = bucket.iter().map(String::as_str).chain(["--blob-sweep-every=300ms"]).collect();

    fleet.stop(Controller(0)).await;
    fleet.start_with(Controller(0), &flags).await;
    push(&fleet, "new", &new).await;
    until("the disk has no blobs", SOON, async || {
        ensure!(
            !file(&fleet, 0, &old).exists() && fleet.metric(Controller(0), "berth_blob_bytes").await? == 0.0
        );
        Ok(())
    })
    .await;

    fleet.stop(Controller(0)).await;
    fleet.start_with(Controller(0), &[&flags[..], &["--blob-grace=1s"]].concat()).await;
    until("the sweep runs", SOON, async || {
        ensure!(fleet.metric(Controller(0), "berth_blob_bucket_bytes").await? > 0.0);
        Ok(())
    })
    .await;
    pull(&fleet, 0, "old", &old).await;
    pull(&fleet, 0, "new", &new).await;
    let delete =
        DeleteRepositoryRequest { repository_name: Some(APP.into()), force: Some(true), registry_id: None };
    fleet.api().registries.delete_repository(delete).await.unwrap();
    has_metric(&fleet, 0, "berth_blob_bucket_bytes", 0).await;
    fleet.finish().await;
}

async fn start(controllers: usize) -> Fleet {
    let fleet = Fleet::builder().controllers(controllers).agents(0).start().await;
    create_repository(&fleet).await;
    fleet
}

async fn create_repository(fleet: &Fleet) {
    let request = CreateRepositoryRequest { repository_name: Some(APP.into()), ..Default::default() };
    until("the repository exists", SOON, async || {
        match fleet.api().registries.create_repository(request.clone()).await {
            Err(status) if !status.message().contains("already exists") => Err(status.into()),
            _ => Ok(()),
        }
    })
    .await;
}

async fn push(fleet: &Fleet, tag: &str, layer: &Layer) {
    until("the image is pushed", SOON, async || Client::of(fleet, 0).push_image(APP, tag, layer).await).await;
}

async fn pull(fleet: &Fleet, controller: usize, tag: &str, layer: &Layer) {
    until("the image is pulled", SOON, async || {
        Client::of(fleet, controller).pull_image(APP, tag, layer).await
    })
    .await;
}

async fn restore(fleet: &mut Fleet, flags: &[&str]) {
    fleet.kill(Controller(0));
    fleet.lose_disk(Controller(0));
    fleet.start_with(Controller(0), flags).await;
}

async fn has_copy(fleet: &Fleet, controller: usize, layer: &Layer) {
    until("the controller has a copy", SOON, async || Ok(fs::metadata(file(fleet, controller, layer))?))
        .await;
}

async fn has_metric(fleet: &Fleet, controller: usize, name: &str, expected: u32) {
    until(name, SOON, async || {
        let value = fleet.metric(Controller(controller), name).await?;
        ensure!(value == f64::from(expected), "it is {value}");
        Ok(())
    })
    .await;
}

fn file(fleet: &Fleet, controller: usize, layer: &Layer) -> PathBuf {
    let hex = layer.digest.trim_start_matches("sha256:");
    fleet.data_dir(Controller(controller)).join("blobs/sha256").join(&hex[..2]).join(hex)
}

fn damage(fleet: &Fleet, controller: usize, layer: &Layer) {
    let file = File::options().write(true).open(file(fleet, controller, layer)).expect("open a blob");
    file.write_all_at(b"damage", layer.size / 2).expect("write to a blob");
}

fn has_open(fleet: &Fleet, controller: usize, layer: &Layer) -> bool {
    let pid = fleet.pid(Controller(controller)).expect("the controller runs");
    let mut open = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    open.any(|open| fs::read_link(open.path()).is_ok_and(|path| path == file(fleet, controller, layer)))
}
