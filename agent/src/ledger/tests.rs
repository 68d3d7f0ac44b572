//! Tests which task manifests the agent's on-disk task store accepts and rejects, and that its records survive a crash.

use std::collections::BTreeSet;

use super::memory::MemoryStore;
use super::*;

fn task(id: &str) -> wire::ManifestTask {
    wire::ManifestTask { task_id: id.to_owned(), desired_status: 1, ..Default::default() }
}

fn manifest(generation: u64, ids: &[&str]) -> wire::Manifest {
    wire::Manifest { generation, tasks: ids.iter().map(|id| task(id)).collect(), ..Default::default() }
}

fn delta(from: u64, to: u64, added: &[&str], removed: &[&str]) -> wire::ManifestDelta {
    wire::ManifestDelta {
        quarantined_task_ids: Vec::new(),
        from_generation: from,
        to_generation: to,
        tasks: added.iter().map(|id| task(id)).collect(),
        removed_task_ids: removed.iter().map(|id| (*id).to_owned()).collect(),
    }
}

async fn open(store: impl Store) -> (Ledger, RestoredRecords) {
    let entropy = Entropy::seeded(7);
    Ledger::open(Box::new(store), Arc::new(Interner::default()), &entropy).await.expect("the ledger opens")
}

fn ids(ledger: &Ledger) -> BTreeSet<String> {
    ledger.manifest().tasks.keys().cloned().collect()
}

fn verdict(verdict: &Verdict) -> (wire::manifest_reply::Verdict, bool) {
    (verdict.reply.verdict(), verdict.set.is_some())
}

use wire::manifest_reply::Verdict::{Accepted, Gap, Refused};

#[tokio::test]
async fn older_and_conflicting_manifests_are_rejected() {
    let (ledger, _) = open(MemoryStore::default()).await;
    assert_eq!(verdict(&ledger.accept(manifest(5, &["a", "b"])).await.unwrap()), (Accepted, true));
    assert_eq!(verdict(&ledger.accept(manifest(4, &[])).await.unwrap()), (Refused, false));
    assert_eq!(verdict(&ledger.accept(manifest(5, &["a"])).await.unwrap()), (Refused, false));
    assert_eq!(verdict(&ledger.accept(manifest(5, &["b", "a"])).await.unwrap()), (Accepted, true));
    assert_eq!(ids(&ledger), BTreeSet::from(["a".to_owned(), "b".to_owned()]));
}

#[tokio::test]
async fn a_delta_is_accepted_only_from_the_ledgers_generation() {
    let (ledger, _) = open(MemoryStore::default()).await;
    ledger.accept(manifest(5, &["a", "b"])).await.unwrap();
    assert_eq!(verdict(&ledger.accept_delta(delta(6, 7, &["c"], &[])).await.unwrap()), (Gap, false));
    assert_eq!(verdict(&ledger.accept_delta(delta(5, 8, &["c"], &["a"])).await.unwrap()), (Accepted, true));
    assert_eq!(verdict(&ledger.accept_delta(delta(5, 8, &["c"], &["a"])).await.unwrap()), (Accepted, true));
    assert_eq!(verdict(&ledger.accept_delta(delta(5, 8, &["d"], &["a"])).await.unwrap()), (Refused, false));
    assert_eq!(verdict(&ledger.accept_delta(delta(5, 6, &["d"], &[])).await.unwrap()), (Refused, false));
    assert_eq!(ids(&ledger), BTreeSet::from(["b".to_owned(), "c".to_owned()]));
}

#[tokio::test]
async fn a_manifest_with_too_many_tasks_is_rejected() {
    let (ledger, _) = open(MemoryStore::default()).await;
    let tasks = (0..=crate::limits::TASKS_PER_INSTANCE).map(|at| task(&at.to_string())).collect();
    let too_many = wire::Manifest { generation: 1, tasks, ..Default::default() };
    assert_eq!(verdict(&ledger.accept(too_many).await.unwrap()), (Refused, false));
}

#[tokio::test]
async fn a_snapshot_that_sled_did_not_finish_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (ledger, _) = open(disk::DiskStore::open(dir.path()).unwrap()).await;
    ledger.accept(manifest(5, &["a"])).await.unwrap();
    let id = ledger.instance_id().to_owned();
    drop(ledger);
    std::fs::write(dir.path().join("snap.7FFFFFFFFFFFFFFF.generating"), []).unwrap();
    let (ledger, _) = open(disk::DiskStore::open(dir.path()).unwrap()).await;
    assert_eq!((ledger.instance_id(), ledger.manifest().generation), (id.as_str(), 5));
}

#[tokio::test]
async fn all_records_survive_reopening_the_store() {
    let dir = tempfile::tempdir().unwrap();
    let id =
        {
            let (ledger, _) = open(disk::DiskStore::open(dir.path()).unwrap()).await;
            ledger.accept(manifest(5, &["a", "b"])).await.unwrap();
            ledger.accept_delta(delta(5, 9, &["c"], &["a"])).await.unwrap();
            let report = |id: &str, version| {
                Arc::new(wire::TaskReport { task_id: id.to_owned(), version, ..Default::default() })
            };
            ledger.record(vec![report("b", 3), report("c", 1)]).await.unwrap();
            ledger.forget(vec!["c".to_owned()]).await.unwrap();
            let image = PulledImage { reference: "web:1".to_owned(), pulled_at_ms: 1, used_at_ms: 2 };
            ledger.record_image(image).await.unwrap();
            ledger.record_controllers(vec!["c:7400".to_owned()]).await.unwrap();
            let progress = [LogDestination::Archive, LogDestination::Collector].map(|destination| {
                LogProgress { runtime_id: "d0c".to_owned(), destination, ..LogProgress::default() }
            });
            ledger.record_logs(progress.to_vec(), Vec::new()).await.unwrap();
            ledger.record_logs(Vec::new(), progress[..1].to_vec()).await.unwrap();
            ledger.instance_id().to_owned()
        };
    let (ledger, remembered) = open(disk::DiskStore::open(dir.path()).unwrap()).await;
    assert_eq!(ledger.instance_id(), id);
    assert_eq!(ledger.manifest().generation, 9);
    assert_eq!(ids(&ledger), BTreeSet::from(["b".to_owned(), "c".to_owned()]));
    assert_eq!(remembered.reports.iter().map(|report| report.version).collect::<Vec<_>>(), [3]);
    assert_eq!(remembered.images[0].reference, "web:1");
    assert_eq!(remembered.controllers, ["c:7400"]);
    let logs: Vec<_> = remembered.logs.iter().map(|progress| progress.destination).collect();
    assert_eq!(logs, [LogDestination::Collector], "each has a progress of its own");
    assert_eq!(verdict(&ledger.accept(manifest(8, &[])).await.unwrap()), (Refused, false));
    assert_eq!(verdict(&ledger.accept(manifest(9, &[])).await.unwrap()), (Refused, false));
}

#[tokio::test]
async fn the_id_of_a_pulled_image_is_kept_until_its_removal() {
    let dir = tempfile::tempdir().unwrap();
    let (ledger, _) = open(disk::DiskStore::open(dir.path()).unwrap()).await;
    for (reference, id) in [("r.test/web:1", "a"), ("r.test/web:1", "b"), ("db:1", "c")] {
        ledger.record_pulled_id(reference, id, Some("sha256:1")).await.unwrap();
    }
    ledger.forget_image("db:1").await.unwrap();
    drop(ledger);
    let (ledger, restored) = open(disk::DiskStore::open(dir.path()).unwrap()).await;
    assert_eq!((ledger.pulled_id("r.test/web:1"), ledger.pulled_id("db:1")), (Some("b".to_owned()), None));
    assert_eq!(ledger.pulled_digest("r.test/web:1").as_deref(), Some("sha256:1"));
    assert!(restored.images.is_empty(), "an id does not allow the agent to remove the image");
}

#[tokio::test]
async fn the_newest_image_id_is_kept_at_the_limit() {
    let store = MemoryStore::default();
    let (ledger, _) = open(store.clone()).await;
    for tag in (0..=CACHED_PULL_RESULTS).rev() {
        ledger.record_pulled_id(&format!("web:{tag}"), "a", None).await.unwrap();
    }
    let ids = store.load().unwrap().pulled_ids;
    assert_eq!((ids.len(), ids.contains_key("web:0")), (CACHED_PULL_RESULTS, true));
}

/// Simulates a killed process by copying the task ledger's directory while the database is still open.
#[tokio::test]
async fn an_accepted_manifest_survives_a_killed_process() {
    let (dir, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (ledger, _) = open(disk::DiskStore::open(dir.path()).unwrap()).await;
    for generation in 1..20 {
        ledger.accept(manifest(generation, &["a", "b"])).await.unwrap();
    }
    copy_dir(dir.path(), copy.path());
    let (survivor, _) = open(disk::DiskStore::open(copy.path()).unwrap()).await;
    assert_eq!(survivor.manifest().generation, 19);
    assert_eq!(survivor.instance_id(), ledger.instance_id());
}

fn copy_dir(from: &std::path::Path, to: &std::path::Path) {
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            std::fs::create_dir_all(&target).unwrap();
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), &target).unwrap();
        }
    }
}

#[test]
fn opening_waits_for_another_process_to_release_the_lock() {
    let dir = tempfile::tempdir().unwrap();
    let held = super::disk::DiskStore::open(dir.path()).unwrap();
    let (sender, opened) = std::sync::mpsc::channel();
    let path = dir.path().to_owned();
    std::thread::spawn(move || sender.send(super::disk::DiskStore::open(&path).is_ok()));
    assert!(opened.recv_timeout(std::time::Duration::from_millis(200)).is_err(), "it is held");
    drop(held);
    assert!(opened.recv_timeout(std::time::Duration::from_secs(10)).unwrap(), "it was let go");
}
