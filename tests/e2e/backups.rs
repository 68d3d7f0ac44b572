//! Scheduled backups to a folder, on hosts with real Docker daemons. `install::restore` rebuilds a whole installation.

mod databases;
mod histories;
mod mixed_versions;
mod passphrase;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;
use berth_tests::harness::command::{output, run};
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{binary, require_browser, require_hosts, require_restic, require_shell_image};
use serde_json::{Value, json};

use super::LATER;
use super::volumes::{assert_fails, describe, register, shell, wait_for_output};

const FILL: &str = "cd /rows && head -c 3000000 /dev/urandom >table && ln table hard && ln -s table soft && mkfifo pipe && \
                    chown 70:71 . table && chmod 4750 table && chmod 700 . && echo 1 >/log/a";
const LIST: &str =
    "cd /rows && stat -c '%N %F %a %u:%g' . * && stat -c '%h %s %Y' table && sha256sum table /log/*";
const REPOSITORY: &str = "volumes/us-east-1/default/rows";
const STORE_0_4: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/backup-store.tar.gz");
const STORE_0_5: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/format-5/stored.tar.gz");
const STORE_0_6: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/format-6/stored.tar.gz");
const CONSOLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/console/volumes.py");

#[tokio::test(flavor = "multi_thread")]
async fn volumes_are_backed_up_verified_restored_and_recovered() {
    if !require_hosts() || !require_shell_image() || !require_restic() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(2).on_hosts().start().await;
    register(&fleet, volumes(&["rows", "log"]), json!({"berth.backup.recover": "35s"})).await;
    fleet.berth(&["service", "create", "db", "-t", "db", "--at-most-one"]).await.unwrap();
    let (first, content) = shell(&fleet, &format!("{FILL} && {LIST}")).await;
    wait_for_output(&fleet, &["status"], "default/rows has no backup").await;

    let store = enable(&fleet).await;
    let wrong = fleet.scratch("wrong");
    fs::write(&wrong, "another passphrase").unwrap();
    assert_fails(
        &fleet,
        &["backup", "enable", "--passphrase-file", wrong.to_str().unwrap()],
        "passphrase is wrong",
    )
    .await;
    fleet.berth(&["backup", "run"]).await.unwrap();
    let (rows, log) = (latest(&fleet, "rows").await, latest(&fleet, "log").await);
    assert_eq!(rows["createdAt"], log["createdAt"], "one task writes to both");
    let metrics = fleet.ops_response(Member::Controller(0), "/metrics").unwrap();
    assert!(
        metrics.contains(&format!(
            "berth_backup_last_success_timestamp_seconds{{repository=\"{REPOSITORY}\"}} 1"
        ))
    );

    let keys = fleet.scratch("controller.json");
    let store_flag = format!("-r {}/installation", store.display());
    fs::write(&keys, restic(&fleet, &format!("{store_flag} dump latest /controller.json"))).unwrap();
    berth_process::identity::ClusterIdentity::load(&keys).unwrap();

    let plain = fleet.scratch("plain").display().to_string();
    restic(&fleet, "check --read-data");
    restic(&fleet, &format!("restore latest --target {plain}"));
    assert!(content.contains(&run(&format!("sha256sum {plain}/volume/table")).unwrap()[..64]));
    assert_eq!(run(&format!("stat -c %a:%u:%h {plain}/volume/table")).unwrap().trim(), "4750:70:2");

    Box::pin(a_restore_keeps_what_it_replaces(&fleet, rows["id"].as_str().unwrap(), &content)).await;
    Box::pin(a_restore_from_a_file_supersedes_a_bad_backup(&fleet)).await;
    Box::pin(a_damaged_backup_gives_way_to_the_one_before(&fleet, &store, &content)).await;
    Box::pin(a_rebuild_falls_back_too(&fleet, &store)).await;
    Box::pin(faults_of_the_store_are_reported(&fleet, &store)).await;
    Box::pin(a_cut_off_host_is_replaced(&mut fleet, first, &content)).await;
    Box::pin(a_dump_is_saved_instead_of_the_files(&fleet, 1 - first)).await;
    Box::pin(a_volume_is_replaced_only_on_request(&fleet)).await;
    fleet.allow("a backup job failed");
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[test]
fn the_installation_is_fetched_from_a_store_of_version_0_4() {
    let dir = tempfile::tempdir().unwrap();
    output(Command::new("tar").args(["-xzf", STORE_0_4]).current_dir(&dir)).unwrap();
    let data = dir.path().join("data");
    assert_eq!(fetch_installation(&dir.path().join("store"), &data, false)["damage"], "");
    for (path, text) in [("state.berth-backup", "berth-shell:1"), ("audit", "EnableBackups")] {
        output(Command::new("grep").args(["-rq", text]).arg(data.join(path))).expect(text);
    }
    assert_eq!(fs::read_dir(data.join("blobs/sha256")).unwrap().count(), 1, "the content of an S3 object");
}

#[test]
fn the_installation_is_fetched_from_a_store_of_version_0_5() {
    check_fetched_installation(STORE_0_5);
}

/// The passphrase of this store was replaced.
#[test]
fn the_installation_is_fetched_from_a_store_of_version_0_6() {
    check_fetched_installation(STORE_0_6);
}

fn check_fetched_installation(archive: &str) {
    let dir = tempfile::tempdir().expect("a folder is created");
    output(Command::new("tar").args(["-xzf", archive, "store"]).current_dir(&dir))
        .expect("the store is unpacked");
    let data = dir.path().join("data");
    assert_eq!(fetch_installation(&dir.path().join("store"), &data, false)["damage"], "");
    for (path, text) in
        [("state.berth-backup", "alias/shop"), ("audit", "EnableBackups"), ("blobs", "layer layer")]
    {
        output(Command::new("grep").args(["-rq", text]).arg(data.join(path))).expect(text);
    }
}

async fn a_restore_keeps_what_it_replaces(fleet: &Fleet, id: &str, content: &str) {
    shell(fleet, "echo second >/rows/later").await;
    berth(fleet, &["backup", "run", "rows"]).await;
    let (host, _) = shell(fleet, "echo third >/rows/later").await;
    assert_fails(fleet, &["backup", "restore", "rows", "--at", "1d"], "No backup matches").await;
    berth(fleet, &["backup", "restore", "rows", &id[..8]]).await;
    assert_eq!(shell(fleet, LIST).await.1, content);
    let newest = restic(fleet, "ls latest");
    assert!(newest.contains("table") && !newest.contains("later"), "the restored data is the newest backup");
    assert_eq!(latest(fleet, "rows").await["method"], "stopped");
    let kept = kept_volumes(fleet).await;
    assert_eq!(kept.len(), 2, "the log was saved with the rows, and is restored with them");
    assert_eq!(read(fleet, host, &kept[1], "later"), "third\n");
    assert!(berth(fleet, &["backup", "list", "rows"]).await.contains(&format!("from {id:.8}")));
    for name in kept {
        berth(fleet, &["volume", "delete", &name]).await;
    }
}

async fn a_restore_from_a_file_supersedes_a_bad_backup(fleet: &Fleet) {
    let file = fleet.scratch("rows.tar").display().to_string();
    berth(fleet, &["volume", "backup", "rows", &file]).await;
    shell(fleet, "echo bad >/rows/mistake").await;
    berth(fleet, &["backup", "run", "rows"]).await;
    let bad = latest(fleet, "rows").await["id"].take();
    berth(fleet, &["volume", "restore", "rows", &file]).await;
    until("the restored data is backed up", LATER, async || {
        ensure!(latest(fleet, "rows").await["id"] != bad);
        Ok(())
    })
    .await;
    assert!(!restic(fleet, "ls latest").contains("mistake"));
    for name in kept_volumes(fleet).await {
        berth(fleet, &["volume", "delete", &name]).await;
    }
    // The next step needs a backup of both volumes from one instant.
    shell(fleet, "true").await;
    berth(fleet, &["backup", "run", "rows"]).await;
}

async fn a_damaged_backup_gives_way_to_the_one_before(fleet: &Fleet, store: &Path, content: &str) {
    let packs =
        || run(&format!("find {}/{REPOSITORY}/data -size +100k", store.display())).expect("find runs");
    let before = packs();
    shell(fleet, "head -c 500000 /dev/urandom >/rows/later && echo 2 >/log/a").await;
    berth(fleet, &["backup", "run", "rows"]).await;
    let (after, damaged) = (packs(), latest(fleet, "rows").await["id"].take());
    let (pack, away) =
        (after.lines().find(|pack| !before.contains(pack)).expect("a new pack"), fleet.scratch("pack"));
    fs::rename(pack, &away).expect("the pack is lost");

    assert_fails(fleet, &["backup", "restore", "rows", damaged.as_str().expect("an ID")], "is damaged").await;
    assert_eq!(kept_volumes(fleet).await, [""; 0], "the log is not restored without the rows");
    let restored = fleet.berth_json(&["backup", "restore", "rows"]).await.expect("it falls back");
    assert_ne!(restored["recoveryPoint"]["id"], damaged);
    assert_eq!(shell(fleet, LIST).await.1, content);
    wait_for_output(fleet, &["events"], "An earlier one was restored").await;
    wait_for_output(fleet, &["backup", "list"], "UNVERIFIED").await;
    fs::rename(away, pack).expect("the pack is back");
    berth(fleet, &["backup", "verify", "rows"]).await;
    for name in kept_volumes(fleet).await {
        berth(fleet, &["volume", "delete", &name]).await;
    }
}

async fn a_rebuild_falls_back_too(fleet: &Fleet, store: &Path) {
    let packs = || run(&format!("find {}/installation/data -type f", store.display())).expect("find runs");
    let before = packs();
    berth(fleet, &["backup", "run", "--installation"]).await;
    let (after, away) = (packs(), fleet.scratch("pack"));
    let pack = after.lines().find(|pack| !before.contains(pack)).expect("a new pack");
    fs::rename(pack, &away).expect("the pack is lost");
    let fetched = fetch_installation(store, &fleet.scratch("fetched"), true);
    assert!(fetched["damage"].to_string().contains("is damaged"), "{}", fetched["damage"]);
    fs::rename(away, pack).expect("the pack is back");
}

/// Downloads the installation into the new folder `data`, as `berth install --restore` does on its first host.
fn fetch_installation(store: &Path, data: &Path, is_drill: bool) -> Value {
    let text =
        json!({"url": store, "access": {}, "passphrase": "correct horse battery", "isDrill": is_drill});
    let order = data.with_extension("json");
    fs::write(&order, text.to_string()).and_then(|()| fs::create_dir(data)).expect("write");
    let mut fetch = Command::new(binary::path("berth-controller").expect("it is built"));
    fetch.arg("fetch-backup").arg(data).stdin(fs::File::open(order).expect("open"));
    let fetched = fetch.output().expect("it starts");
    assert!(fetched.status.success(), "{}", String::from_utf8_lossy(&fetched.stderr));
    serde_json::from_slice(&fetched.stdout).expect("it prints JSON")
}

async fn kept_volumes(fleet: &Fleet) -> Vec<String> {
    let names = berth(fleet, &["volume", "list", "-o", "name"]).await;
    names.lines().filter(|name| name.starts_with("replaced-")).map(str::to_owned).collect()
}

async fn faults_of_the_store_are_reported(fleet: &Fleet, store: &Path) {
    // This is how a folder looks when its disk is not mounted.
    let away = store.with_extension("away");
    fs::rename(store, &away).and_then(|()| fs::create_dir(store)).expect("unmount");
    assert_fails(fleet, &["backup", "run", "rows"], "is not mounted").await;
    wait_for_output(fleet, &["events"], "The backup of volume rows in cluster default failed").await;
    assert!(!fleet.berth_output(&["status"]).await.expect("berth runs").status.success());
    if require_browser().is_some() {
        let link = berth(fleet, &["console", "--no-browser"]).await;
        let page = output(Command::new("python3").args([CONSOLE, link.trim()])).expect("the page loads");
        assert!(page.to_uppercase().contains("FAILED"), "{page}");
    }
    fs::rename(&away, store).expect("nothing was written to the empty folder");

    berth(fleet, &["backup", "verify"]).await;
    let packs = run(&format!("find {}/{REPOSITORY}/data -size +1M", store.display())).expect("find runs");
    run(&format!("dd if=/dev/zero of={} seek=9 count=1 conv=notrunc", packs.trim())).expect("dd runs");
    assert_fails(fleet, &["backup", "verify", "rows"], "damaged").await;
    berth(fleet, &["backup", "verify", "rows", "--repair"]).await;
    berth(fleet, &["backup", "run", "rows"]).await;
    berth(fleet, &["status"]).await;
}

async fn a_cut_off_host_is_replaced(fleet: &mut Fleet, old: usize, content: &str) {
    shell(fleet, "echo unsaved >/rows/later").await;
    let last_restore = describe(fleet, "log").await.expect("the volume exists")["operation"]["id"].take();
    fleet.partition(Member::Agent(old));
    until("the recovery begins", LATER, async || {
        ensure!(describe(fleet, "log").await?["operation"]["id"] != last_restore);
        Ok(())
    })
    .await;
    assert_eq!(fleet.containers(old).expect("Docker responds"), [], "the old writer has ended");
    wait_for_output(fleet, &["events"], "in cluster default succeeded. The data is from").await;
    fleet.heal(Member::Agent(old));
    wait_for_output(fleet, &["status"], "2 of 2 connected").await;
    assert_eq!(shell(fleet, LIST).await, (1 - old, content.to_owned()));
    assert_eq!(read(fleet, old, "rows", "later"), "unsaved\n");
}

async fn a_dump_is_saved_instead_of_the_files(fleet: &Fleet, host: usize) {
    let stranger =
        ["run", "--detach", "--name=stranger", "--network=none", "-v", "rows:/rows", "berth-shell:1"];
    fleet.engine(host).docker(&stranger).expect("a container outside Berth starts");
    register(fleet, volumes(&["rows"]), json!({"berth.backup.command": "echo BEGIN; cat /rows/sql"})).await;
    fleet.deploy_newest("db").await.expect("deploy");
    wait_for_output(fleet, &["events"], "the container stranger outside Berth writes to volume rows").await;
    fleet.engine(host).docker(&["rm", "--force", "stranger"]).expect("it is removed");

    shell(fleet, "true").await;
    assert_fails(fleet, &["backup", "run", "rows"], "No such file").await;
    shell(fleet, "echo COMMIT >/rows/sql").await;
    berth(fleet, &["backup", "run", "rows"]).await;
    assert_eq!(restic(fleet, "dump latest /volume/dump"), "BEGIN\nCOMMIT\n");
    assert_fails(fleet, &["backup", "restore", "rows"], "is a dump").await;
    berth(fleet, &["backup", "restore", "rows", "--as", "sql", "--to", fleet.instance(host)]).await;
    assert_eq!(read(fleet, host, "sql", "dump"), "BEGIN\nCOMMIT\n");
}

async fn a_volume_is_replaced_only_on_request(fleet: &Fleet) {
    register(fleet, volumes(&["renamed"]), json!({})).await;
    let update = ["service", "update", "db", "-t", "db", "--replace-volume", "rows"];
    assert_fails(fleet, &update[..5], "would start it without that data").await;
    berth(fleet, &update).await;
}

fn volumes(names: &[&str]) -> Value {
    let shared = |name| json!({"scope": "shared", "autoprovision": true, "labels": {"berth.volume": name}});
    names.iter().map(|name| json!({"name": name, "dockerVolumeConfiguration": shared(name)})).collect()
}

/// Enables backups, and returns their folder.
async fn enable(fleet: &Fleet) -> PathBuf {
    let (store, passphrase) = (fleet.scratch("store"), fleet.scratch("passphrase"));
    fs::create_dir(&store).and_then(|()| fs::write(&passphrase, "correct horse battery\r\n")).expect("write");
    berth(
        fleet,
        &["backup", "enable", &store.to_string_lossy(), "--passphrase-file", &passphrase.to_string_lossy()],
    )
    .await;
    store
}

async fn berth(fleet: &Fleet, arguments: &[&str]) -> String {
    fleet.berth(arguments).await.expect("the command succeeds")
}

async fn latest(fleet: &Fleet, volume: &str) -> Value {
    describe(fleet, volume).await.expect("the volume exists")["backup"]["latest"].take()
}

fn restic(fleet: &Fleet, arguments: &str) -> String {
    let (repository, passphrase) = (fleet.scratch("store").join(REPOSITORY), fleet.scratch("passphrase"));
    run(&format!(
        "restic --no-cache --quiet -r {} -p {} {arguments}",
        repository.display(),
        passphrase.display()
    ))
    .expect("restic")
}

fn read(fleet: &Fleet, host: usize, volume: &str, file: &str) -> String {
    let line = [
        "run",
        "--rm",
        "--network=none",
        "-w",
        "/v",
        "-v",
        &format!("{volume}:/v:ro"),
        "berth-shell:1",
        "cat",
        file,
    ];
    fleet.engine(host).docker(&line).expect("the file exists")
}
