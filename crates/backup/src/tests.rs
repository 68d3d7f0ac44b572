//! Backups, restores and moves of real files, with a store in memory and writers that act between the steps.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use proptest::prelude::*;
use rustic_core::repofile::{MasterKey, Node, NodeType};
use tempfile::{TempDir, tempdir};

use crate::blocks::{BLOCK_BYTES, SETTLED_AFTER};
use crate::protocol::{self, Job, Request, Server, Summary, sha256};
use crate::repository::{Chunking, Item, Key, Point, Repository, Retention, expired, is_damage};
use crate::unpack::Unpacker;
use crate::volume::Session;
use crate::{entry, transfer};

type Hook = Box<dyn FnMut(&Request) -> io::Result<()> + Send>;

#[derive(Default)]
struct Memory {
    files: Mutex<BTreeMap<String, Bytes>>,
    hook: Mutex<Option<Hook>>,
    done: Mutex<Summary>,
    dump: Mutex<Option<Bytes>>,
}

struct Store {
    memory: Arc<Memory>,
    key: Key,
    repository: Repository,
}

impl Server for Memory {
    fn call(&self, request: Request, body: Vec<Bytes>) -> io::Result<Option<Bytes>> {
        self.hook.lock().iter_mut().try_for_each(|hook| hook(&request))?;
        let mut files = self.files.lock();
        Ok(match request {
            Request::List(dir) => {
                let found = files.iter().filter(|(path, _)| path.starts_with(&dir));
                let names: Vec<_> = found.map(|(path, it)| (path.rsplit('/').next(), it.len())).collect();
                Some(serde_json::to_vec(&names)?.into())
            }
            Request::Read(path, None) => files.get(&path).cloned(),
            Request::Read(path, Some((at, length))) => {
                files.get(&path).map(|it| it.slice(at as usize..it.len().min((at + length) as usize)))
            }
            Request::Write(path) => files.insert(path, body.concat().into()),
            Request::Remove(path) => files.remove(&path),
            Request::Done(summary) => {
                *self.done.lock() = summary;
                None
            }
            Request::Dump => self.dump.lock().take(),
            Request::Pause | Request::Resume | Request::Staged | Request::Damaged(_) => None,
        })
    }
}

impl Store {
    fn new() -> Self {
        let (memory, key) = (Arc::new(Memory::default()), Key(MasterKey::new()));
        // A key file that exists saves the time of deriving one from a passphrase.
        memory.files.lock().insert(format!("keys/{}", sha256(b"")), Bytes::new());
        let repository = Repository::create(&(memory.clone() as _), &key, "", Chunking::Fixed).unwrap();
        Self { memory, key, repository }
    }

    fn session(&self, job: Job) -> Session {
        Session { job, key: self.key.0.clone(), server: self.memory.clone() }
    }

    fn back_up(&self, root: &Path) -> io::Result<Point> {
        let last = self.repository.points()?.pop();
        let at_ms = last.as_ref().map_or(0, |last| last.at_ms + 1);
        self.session(Job::Files { parent: last.map(|last| last.summary.tree) }).back_up(root)?;
        let summary = self.memory.done.lock().clone();
        self.repository.record(Point { at_ms, summary, ..Point::default() })
    }

    fn restore(&self, point: &Point) -> io::Result<TempDir> {
        let dir = tempdir()?;
        self.session(Job::Restore {
            tree: point.summary.tree.clone(),
            is_concurrent: true,
            concurrent_reads: None,
        })
        .restore(dir.path())
        .map(|()| dir)
    }
}

/// Describes everything that a copy must preserve.
fn listing(dir: &Path) -> Vec<String> {
    let mut paths: Vec<PathBuf> = fs::read_dir(dir).unwrap().map(|it| it.unwrap().path()).collect();
    paths.sort();
    let describe = |path: &PathBuf| {
        let it = fs::symlink_metadata(path).unwrap();
        let content = it.is_file().then(|| sha256(&fs::read(path).unwrap()));
        let (inner, note) = (it.is_dir().then(|| listing(path)), xattr::get(path, "user.note").ok());
        let numbers = (it.mode(), it.uid(), it.nlink(), it.mtime(), it.mtime_nsec());
        format!("{:?}", (path.file_name(), numbers, content, fs::read_link(path).ok(), note, inner))
    };
    paths.iter().map(describe).collect()
}

fn noise(seed: u8, bytes: u64) -> Vec<u8> {
    (0..bytes / 16)
        .flat_map(|at| crate::blocks::hash(&(at << 8 | u64::from(seed)).to_le_bytes()).to_le_bytes())
        .collect()
}

fn volume() -> TempDir {
    let dir = tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    for seed in 0..3 {
        fs::write(path(&seed.to_string()), noise(seed, 3 * BLOCK_BYTES + 160)).unwrap();
    }
    fs::create_dir_all(path("a/empty")).unwrap();
    fs::hard_link(path("0"), path("a/-odd\n\"\\name")).unwrap();
    symlink("/nowhere", path("a.link")).unwrap();
    File::create(path("sparse")).unwrap().write_all_at(b"end", 4 << 20).unwrap();
    fs::set_permissions(path("a"), fs::Permissions::from_mode(0o3750)).unwrap();
    let _ = xattr::set(path("1"), "user.note", b"kept");
    dir
}

/// Waits until the timestamps of all files are trusted, on a file system where they can be.
fn settle(root: &Path) {
    let newest = entry::walk(root).flatten().filter_map(|entry| entry.node.meta.ctime).max().unwrap();
    while rustic_core::jiff::Timestamp::now() <= newest + SETTLED_AFTER {
        std::thread::yield_now();
    }
}

/// A kind of change, two files and an offset.
type Edit = (u8, u8, u8, u64);

fn edits() -> impl Strategy<Value = Vec<Edit>> {
    prop::collection::vec((0..8_u8, 0..4_u8, 0..4_u8, 0..10_u64), 0..6)
}

fn edit(root: &Path, edits: &[Edit]) {
    for &(kind, one, other, at) in edits {
        let (path, to, at) = (root.join(one.to_string()), root.join(other.to_string()), at * BLOCK_BYTES / 2);
        let file = File::options().write(true).create(true).truncate(false).open(&path).unwrap();
        let time = file.metadata().unwrap().modified().unwrap();
        let _ = match kind {
            0 => fs::remove_file(path),
            1 => fs::rename(path, to),
            2 => fs::hard_link(path, to),
            3 => file.set_len(at),
            4 => file.write_all_at(&crate::blocks::ZEROS, at),
            _ => file.write_all_at(&[kind, other], at).and_then(|()| file.set_modified(time)),
        };
    }
}

/// Runs a function when it is read from.
struct OnRead<F>(F);

impl<F: FnMut()> Read for OnRead<F> {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        self.0();
        Ok(1)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_backup_is_the_volume_at_the_pause(rounds in prop::collection::vec((edits(), edits(), edits(), any::<bool>()), 3)) {
        let (store, dir) = (Store::new(), volume());
        for (mut early, late, after, is_settled) in rounds {
            if is_settled {
                settle(dir.path());
            }
            let (root, paused) = (dir.path().to_owned(), Arc::new(Mutex::new(Vec::new())));
            let seen = Arc::clone(&paused);
            *store.memory.hook.lock() = Some(Box::new(move |request| {
                match request {
                    Request::Write(_) => edit(&root, &std::mem::take(&mut early)),
                    Request::Pause => {
                        edit(&root, &late);
                        *seen.lock() = listing(&root);
                    }
                    Request::Resume => edit(&root, &after),
                    _ => {}
                }
                Ok(())
            }));
            let restored = store.restore(&store.back_up(dir.path()).unwrap()).unwrap();
            prop_assert_eq!(listing(restored.path()), paused.lock().clone());
            prop_assert!(fs::metadata(restored.path().join("sparse")).unwrap().blocks() < 1_000);
        }
        store.repository.verify().unwrap();
    }

    #[test]
    fn a_move_has_the_last_changes(last in edits(), is_settled: bool, cut in 0..2_000_000_usize) {
        let (from, to, mut stream) = (volume(), tempdir().unwrap(), Vec::new());
        if is_settled {
            settle(from.path());
        }
        transfer::send(from.path(), &mut OnRead(|| edit(from.path(), &last)), &mut stream).unwrap();
        transfer::receive(to.path(), &mut &stream[..], &mut io::sink()).unwrap();
        prop_assert_eq!(listing(to.path()), listing(from.path()));
        let ready = stream.windows(7).position(|bytes| bytes == b"\"Ready\"").unwrap();
        prop_assert!(((stream.len() - ready) as u64) < (3 * last.len() as u64 + 1) * BLOCK_BYTES);

        prop_assert!(transfer::receive(tempdir().unwrap().path(), &mut &stream[..cut], &mut io::sink()).is_err());
        stream[1_000] ^= 1;
        prop_assert!(transfer::receive(tempdir().unwrap().path(), &mut &stream[..], &mut io::sink()).is_err());
    }

    #[test]
    fn a_frame_is_taken_once_it_is_complete(path: String, body: Vec<u8>, garbage: Vec<u8>) {
        let (request, mut buffer) = (Request::Write(path), BytesMut::new());
        for byte in [protocol::head(&request, body.len()).unwrap(), body.clone()].concat() {
            prop_assert_eq!(protocol::take::<Request>(&mut buffer).unwrap(), None);
            buffer.extend([byte]);
        }
        prop_assert!(!request.is_allowed_for_host(&body, true));
        prop_assert_eq!(protocol::take(&mut buffer).unwrap(), Some((request, body.into())));
        prop_assert!(!matches!(protocol::take::<Request>(&mut garbage[..].into()), Ok(Some(_))));
    }
}

#[test]
fn dumps_share_their_data_in_a_repository_that_was_created_for_files() {
    let (store, dir, rows) = (Store::new(), tempdir().unwrap(), noise(1, 24 << 20));
    let (root, config) = (dir.path().join("rows"), store.memory.files.lock()["config"].clone());
    fs::create_dir(&root).unwrap();
    let [first, second] = [&b"a"[..], b"a longer head"].map(|head| {
        *store.memory.dump.lock() = Some([head, &rows].concat().into());
        store.session(Job::Dump).back_up(&root).unwrap();
        store.memory.done.lock().clone()
    });
    assert!(second.added_bytes < first.added_bytes / 2, "{first:?} {second:?}");
    assert_eq!(store.memory.files.lock()["config"], config);
    let restored = store.restore(&Point { summary: second, ..Point::default() }).unwrap();
    assert!(fs::read(restored.path().join("dump")).unwrap().ends_with(&rows));
}

#[test]
fn a_small_change_adds_little_and_an_interrupted_backup_damages_nothing() {
    let (store, dir) = (Store::new(), volume());
    let (first, before) = (store.back_up(dir.path()).unwrap(), listing(dir.path()));
    let paths = || store.memory.files.lock().keys().cloned().collect::<Vec<_>>();
    let needed = paths();
    edit(dir.path(), &[(5, 1, 0, 0)]);
    let full = |request: &Request| match request {
        Request::Write(path) if path.starts_with("index") => Err(io::Error::other("the store is full")),
        _ => Ok(()),
    };
    *store.memory.hook.lock() = Some(Box::new(full));
    assert!(store.back_up(dir.path()).unwrap_err().to_string().contains("the store is full"));
    *store.memory.hook.lock() = None;
    assert_ne!(paths(), needed);
    // A host can upload an old pack again, so the list may name packs that are needed.
    store.repository.discard(paths().into_iter().filter(|path| path.starts_with("data/")).collect()).unwrap();
    assert_eq!(paths(), needed);
    assert_eq!(store.repository.points().unwrap(), std::slice::from_ref(&first));
    assert_eq!(listing(store.restore(&first).unwrap().path()), before);

    let second = store.back_up(dir.path()).unwrap();
    assert!(second.summary.added_bytes < first.summary.added_bytes / 2);
    store.repository.forget(&[first.id]).unwrap();
    store.repository.prune().unwrap();
    store.repository.verify().unwrap();
    assert_eq!(listing(store.restore(&second).unwrap().path()), listing(dir.path()));
}

#[test]
fn the_leftovers_of_an_interrupted_backup_are_no_damage_after_two_prunes() {
    let (store, dir) = (Store::new(), volume());
    store.memory.files.lock().insert(format!("data/ab/{}", "ab".repeat(32)), vec![0; 100].into());
    for _ in 0..3 {
        store.repository.forget(&[store.back_up(dir.path()).unwrap().id]).unwrap();
        store.repository.prune().unwrap();
        store.repository.verify().unwrap();
    }
}

/// Opens the repository at `path` of the store in an archive of `tests/fixtures`.
fn recorded_store(archive: &str, path: &str) -> Store {
    let dir = tempdir().unwrap();
    let mut tar = std::process::Command::new("tar");
    tar.args(["-xzf", &format!("{}/../../tests/fixtures/{archive}", env!("CARGO_MANIFEST_DIR"))]);
    assert!(tar.current_dir(&dir).status().unwrap().success());
    let load = |repository: &str| {
        let root = dir.path().join("store").join(repository);
        let files = entry::walk(&root).flatten().filter(|it| it.node.is_file()).map(|it| {
            let path = it.path.strip_prefix(entry::ROOT).unwrap();
            (path.display().to_string(), Bytes::from(fs::read(root.join(path)).unwrap()))
        });
        Arc::new(Memory { files: Mutex::new(files.collect()), ..Memory::default() })
    };
    let key =
        Key::unlock(&(load("installation") as _), "correct horse battery").unwrap().unwrap().derive(path);
    let memory = load(path);
    let repository = Repository::open(&(memory.clone() as _), &key).unwrap().unwrap();
    Store { memory, key, repository }
}

/// The recorded volumes belong to root, and a restore sets the owner. Reports a skip for any other user.
fn may_restore_files_of_root() -> bool {
    let is_root = fs::metadata("/proc/self").unwrap().uid() == 0;
    if !is_root {
        let mut skip =
            std::process::Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/skip.sh"));
        assert!(skip.arg("restoring a recorded volume needs root").status().unwrap().success());
    }
    is_root
}

#[test]
fn a_volume_and_its_history_are_read_from_a_store_of_version_0_5() {
    check_recorded_history("format-5/stored.tar.gz");
}

#[test]
fn a_volume_and_its_history_are_read_from_a_store_of_version_0_6() {
    check_recorded_history("format-6/stored.tar.gz");
}

fn check_recorded_history(archive: &str) {
    let store = recorded_store(archive, "volumes/us-east-1/default/data");
    store.repository.verify().unwrap();
    let points = store.repository.points().unwrap();
    let newest = points.iter().max_by_key(|point| point.at_ms).unwrap();
    assert!(newest.owner.is_some() && points.iter().any(|point| point.id == newest.parent), "{points:?}");
    if !may_restore_files_of_root() {
        return;
    }
    assert_eq!(fs::read_to_string(store.restore(newest).unwrap().path().join("link")).unwrap(), "saved\n");
}

#[test]
fn a_volume_is_restored_from_a_store_of_version_0_4() {
    if !may_restore_files_of_root() {
        return;
    }
    let store = recorded_store("backup-store.tar.gz", "volumes/us-east-1/default/rows");
    let restored = store.restore(&store.repository.points().unwrap()[0]).unwrap();
    assert_eq!(fs::read_to_string(restored.path().join("link")).unwrap(), "saved\n");

    store.memory.files.lock().retain(|path, _| !path.starts_with("data/"));
    assert!(!store.repository.verify().unwrap_err().to_string().contains("rustic repair"));
}

#[test]
fn damage_is_found_and_after_a_repair_the_data_is_saved_again() {
    let (store, dir) = (Store::new(), volume());
    settle(dir.path());
    let first = store.back_up(dir.path()).unwrap();
    if let Some(pack) = store.memory.files.lock().values_mut().max_by_key(|bytes| bytes.len()) {
        let mut bytes = pack.to_vec();
        bytes[5_000] ^= 1;
        *pack = bytes.into();
    }
    assert!(store.repository.verify().unwrap_err().to_string().contains("damaged"));
    assert!(is_damage(&store.restore(&first).unwrap_err()));
    let failed_parts = (0..4).filter(|part| store.repository.verify_part(*part, 4).is_err());
    assert_eq!(failed_parts.count(), 1);
    store.repository.repair().unwrap();
    assert_eq!(store.repository.points().unwrap(), []);
    assert!(store.memory.files.lock().contains_key(&format!("damaged/snapshots/{}", first.id)));
    store.session(Job::Files { parent: Some(first.summary.tree) }).back_up(dir.path()).unwrap();
    let summary = store.memory.done.lock().clone();
    let second = store.repository.record(Point { summary, ..Point::default() }).unwrap();
    store.repository.verify().unwrap();
    assert_eq!(listing(store.restore(&second).unwrap().path()), listing(dir.path()));
}

#[test]
fn a_restore_needs_few_requests_for_data_that_is_spread_over_several_backups() {
    let (store, dir) = (Store::new(), tempdir().unwrap());
    let mut newest = Point::default();
    for round in 0..6_u8 {
        for file in (0..240_u8).filter(|file| file % 6 == round) {
            fs::write(dir.path().join(format!("{file:03}")), noise(file, 1_024)).unwrap();
        }
        newest = store.back_up(dir.path()).unwrap();
    }
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&requests);
    *store.memory.hook.lock() = Some(Box::new(move |request| {
        seen.lock().push(request.clone());
        Ok(())
    }));
    assert_eq!(listing(store.restore(&newest).unwrap().path()), listing(dir.path()));
    let reads = requests.lock().iter().filter(|it| matches!(it, Request::Read(_, Some(_)))).count();
    assert!(reads <= 6 + 2, "{reads} reads for six packs and two trees");
    assert_eq!(requests.lock().last(), Some(&Request::Staged));

    // Each thread has one request open, so the controller's limit applies to the threads.
    let (seen, readers) = std::sync::mpsc::channel();
    *store.memory.hook.lock() = Some(Box::new(move |request| {
        let reader = matches!(request, Request::Read(_, Some(_))).then(|| std::thread::current().id());
        seen.send(reader).map_err(io::Error::other)
    }));
    let job = Job::Restore { tree: newest.summary.tree, is_concurrent: true, concurrent_reads: Some(2) };
    store.session(job.clone()).restore(tempdir().unwrap().path()).unwrap();
    assert_eq!(readers.try_iter().flatten().collect::<std::collections::HashSet<_>>().len(), 2);

    // A file that cannot be created is no damage of the backup.
    assert!(!is_damage(&store.session(job).restore(dir.path()).unwrap_err()));
}

#[test]
fn a_single_file_is_restored_and_a_device_has_no_entries() {
    let (store, dir) = (Store::new(), volume());
    let point = store.back_up(&dir.path().join("1")).unwrap();
    let restored = fs::read(store.restore(&point).unwrap().path().join(crate::SINGLE_FILE)).unwrap();
    assert!(!point.has_no_entries() && restored == fs::read(dir.path().join("1")).unwrap());
    assert!(store.back_up(Path::new("/dev/null")).unwrap().has_no_entries());
}

#[test]
fn an_unreadable_file_makes_a_backup_incomplete() {
    let open = Box::new(|| Err(io::Error::other("it is lost")));
    let items = std::iter::once(Ok(Item { path: "blob".into(), size: 1, is_immutable: true, open }));
    assert_eq!(Store::new().repository.save(None, Box::new(items)).unwrap().lacks, "blob: it is lost");
}

#[test]
fn retention_keeps_the_newest_complete_backup_whatever_the_clock_says() {
    const DAY_MS: i64 = 86_400_000;
    let day = |day: i64| Point { id: day.to_string(), at_ms: day * DAY_MS, ..Point::default() };
    let mut points: Vec<Point> = (1..=100).chain([9_000]).map(day).collect();
    points.push(Point { lacks: "a blob".into(), ..day(110) });
    let kept = |retention, now: i64| {
        let gone = expired(&points, retention, "7", 0..=now * DAY_MS).unwrap();
        points.iter().filter(|it| !gone.contains(&it.id)).map(|it| it.at_ms / DAY_MS).collect::<Vec<_>>()
    };
    assert_eq!(kept(Retention::default(), 5_000), [7, 100, 9_000, 110]);
    // Day 94 is a Sunday, and days 58 and 89 end a month.
    assert_eq!(
        kept(Retention { daily: 2, weekly: 2, monthly: 3 }, 111),
        [7, 58, 89, 94, 99, 100, 9_000, 110]
    );
}

#[test]
fn retention_leaves_the_backups_of_a_deleted_volume_of_the_same_name() {
    const DAY_MS: i64 = 86_400_000;
    let points =
        [1, 2, 10, 20].map(|day| Point { id: day.to_string(), at_ms: day * DAY_MS, ..Point::default() });
    assert_eq!(expired(&points, Retention::default(), "", 5 * DAY_MS..=21 * DAY_MS).unwrap(), ["10"]);
}

#[test]
fn a_host_can_add_data_but_not_change_or_delete_any() {
    let id = sha256(b"pack");
    let pack = format!("data/{}/{id}", &id[..2]);
    assert!(Request::Write(pack.clone()).is_allowed_for_host(b"pack", true));
    assert!(!Request::Write(pack.clone()).is_allowed_for_host(b"pack", false));
    assert!(!Request::Write(pack.clone()).is_allowed_for_host(b"other", true));
    for request in [
        Request::Remove(pack.clone()),
        Request::Write(format!("snapshots/{id}")),
        Request::Write("config".into()),
        Request::Read(format!("keys/{id}"), None),
        Request::Read(format!("../other/{pack}"), None),
        Request::List("..".into()),
    ] {
        assert!(!request.is_allowed_for_host(b"pack", true), "{request:?}");
    }
    let key = Key(MasterKey::new());
    assert_ne!(key.derive("one").0.encrypt, key.derive("other").0.encrypt);
}

#[test]
fn no_entry_is_unpacked_outside_the_staging_directory() {
    for path in ["volume/link/file", "volume/../file", "/file", "volume", "volume/.."] {
        let (staging, outside) = (tempdir().unwrap(), tempdir().unwrap());
        let mut unpacker = Unpacker::new(staging.path()).unwrap();
        let mut add = |path: &str, node_type| {
            let mut node = Node { node_type, ..Node::default() };
            node.meta.mode = Some(0o700);
            unpacker.add(Path::new(path), &node, &mut |_| panic!("{path} is created"))
        };
        add("volume", NodeType::Dir).unwrap();
        add("volume/link", NodeType::from_link(outside.path())).unwrap();
        assert!(add(path, NodeType::File).unwrap_err().to_string().contains("outside"));
    }
}
