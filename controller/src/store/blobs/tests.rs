//! Tests of a single controller's blob store, on a temporary directory and on an in-memory bucket. tests/e2e/blobs.rs
//! covers several controllers.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;

use berth_process::clock::ManualClock;
use berth_types::core::digest::Algorithm;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::memory::InMemory;
use object_store::{ObjectStore as _, ObjectStoreExt as _};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::bucket::{Listing, Object};
use super::hash::Hasher;
use super::limits::{
    MAX_UPLOADS_PER_OWNER, PART_BYTES, RESTORE_HOLD, SYNC_BYTES, UPLOAD_IDLE, VERIFY_FIRST_BYTES,
};
use super::sweep::{SweepInputs, Sweeper};
use super::*;

const HOUR: Duration = Duration::from_secs(3_600);
const HOUR_MS: i64 = 3_600_000;
const WEEK_MS: i64 = RESTORE_HOLD.as_millis() as i64;
/// A time far in the future, so that the timestamps in object keys are later than the modification times that the
/// in-memory bucket reports.
const NOW_MS: i64 = 4_000_000_000_000;

struct Fixture {
    blobs: Blobs,
    manual_clock: ManualClock,
    objects: Arc<InMemory>,
}

impl Fixture {
    fn new(max_bytes: Option<u64>, has_bucket: bool) -> Self {
        let ((clock, manual_clock), objects) = (Clock::manual(NOW_MS), Arc::new(InMemory::new()));
        let mut store = Store::temporary(&Settings { max_bytes, ..Settings::default() }, clock);
        store.bucket =
            has_bucket.then(|| Bucket::new(objects.clone(), "a/b", "cluster", store.metrics.clone()));
        Self { blobs: Blobs(Arc::new(store)), manual_clock, objects }
    }

    fn disk(&self) -> &Arc<Disk> {
        self.blobs.0.disk().unwrap()
    }

    async fn put(&self, content: &[u8]) -> BlobInfo {
        self.blobs.put(body(content), None).await.unwrap()
    }

    async fn read(&self, blob: &BlobInfo) -> io::Result<Vec<u8>> {
        let content = self.blobs.read(blob, 0..blob.size).await.map_err(io::Error::other)?;
        Ok(content.try_collect::<Vec<_>>().await?.concat())
    }

    fn staged(&self) -> usize {
        let directory = self.blobs.0.directory.as_ref().unwrap().path().join("blobs/uploads");
        std::fs::read_dir(directory).unwrap().count()
    }

    fn sweep_inputs(&self, referenced: &[&BlobInfo]) -> SweepInputs {
        let referenced = Arc::new(referenced.iter().map(|blob| (blob.digest.clone(), blob.size)).collect());
        SweepInputs { now_ms: self.blobs.0.clock.unix_ms(), grace: HOUR, epoch_ms: 0, referenced }
    }

    async fn sweep(&self, sweeper: &mut Sweeper, sweep_inputs: &SweepInputs) {
        let store = &self.blobs.0;
        sweeper.sweep_disk(store, self.disk(), sweep_inputs).await.unwrap();
        if let Some(bucket) = &store.bucket {
            sweeper.sweep_bucket(store, bucket, sweep_inputs).await.unwrap();
        }
    }

    fn damage(&self, blob: &BlobInfo) {
        let file = std::fs::File::options().write(true).open(self.disk().path(&blob.digest)).unwrap();
        file.write_all_at(b"damage", 0).unwrap();
    }
}

fn body(content: &[u8]) -> ByteStream {
    let chunks: Vec<_> = content.chunks(60_000).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
    stream::iter(chunks).boxed()
}

/// Returns test data that repeats every 251 bytes. The period is prime, so that a chunk at the wrong offset is
/// detected.
fn content(bytes: u64) -> Vec<u8> {
    let mut content = (0..=250).collect::<Vec<u8>>().repeat(bytes as usize / 251 + 1);
    content.truncate(bytes as usize);
    content
}

fn digest(algorithm: Algorithm, content: &[u8]) -> Digest {
    let mut hasher = Hasher::new(algorithm);
    hasher.update(content);
    hasher.finish()
}

#[tokio::test]
async fn an_upload_resumes_after_a_broken_body_and_is_read_in_ranges() {
    for has_bucket in [false, true] {
        let (fixture, whole) =
            (Fixture::new(None, has_bucket), content(SYNC_BYTES.max(2 * PART_BYTES) + 700_001));
        let blobs = &fixture.blobs;
        let id: UploadId = blobs.begin("owner").await.unwrap().to_string().parse().unwrap();
        let broken = body(&whole[..900_000]).chain(stream::iter([Err(io::Error::other("reset"))]));
        assert!(matches!(blobs.append("owner", id, Some(0), broken.boxed()).await, Err(Error::Body(_))));
        assert!(matches!(blobs.offset("other", id).await, Err(Error::UnknownUpload)));
        assert_eq!(blobs.offset("owner", id).await.unwrap(), 900_000);
        let repeated = blobs.append("owner", id, Some(0), body(b"again")).await;
        assert!(matches!(repeated, Err(Error::Offset { expected: 900_000 })));
        blobs.append("owner", id, Some(900_000), body(&whole[900_000..])).await.unwrap();

        let expected = digest(if has_bucket { Algorithm::Sha256 } else { Algorithm::Sha512 }, &whole);
        let blob = blobs.commit("owner", id, Some(&expected)).await.unwrap();
        assert_eq!(blob, BlobInfo { digest: expected, size: whole.len() as u64 });
        assert!(matches!(blobs.append("owner", id, None, body(b"late")).await, Err(Error::UnknownUpload)));
        assert!(fixture.read(&blob).await.unwrap() == whole);
        let part: Vec<_> = blobs.read(&blob, 5..400_000).await.unwrap().try_collect().await.unwrap();
        assert!(part.concat() == whole[5..400_000]);
        assert!(blobs.read(&blob, 0..blob.size + 1).await.is_err());
        assert_eq!((fixture.staged(), fixture.disk().is_empty()), (0, has_bucket));
    }
}

#[tokio::test]
async fn a_failed_upload_leaves_nothing_behind() {
    let fixture = Fixture::new(Some(1 << 20), false);
    let (blobs, other) = (&fixture.blobs, digest(Algorithm::Sha256, b"other"));
    assert!(matches!(blobs.put(body(b"one"), Some(&other)).await, Err(Error::DigestMismatch { .. })));
    assert!(matches!(blobs.put(body(&content(3 << 20)), None).await, Err(Error::Full)));
    let id = blobs.begin("owner").await.unwrap();
    assert!(matches!(blobs.append("owner", id, None, body(&content(3 << 20))).await, Err(Error::Full)));
    assert!(matches!(blobs.offset("owner", id).await, Err(Error::UnknownUpload)));
    let id = blobs.begin("owner").await.unwrap();
    blobs.abort("owner", id).await.unwrap();
    assert!(matches!(blobs.commit("owner", id, None).await, Err(Error::UnknownUpload)));
    assert!(fixture.staged() == 0 && fixture.disk().scan().unwrap().is_empty());
    assert!(!blobs.is_available(&BlobInfo { digest: other, size: 5 }).await);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_put_leaves_nothing_behind() {
    let fixture = Fixture::new(None, false);
    let put = fixture.blobs.put(body(&content(2 << 20)).chain(stream::pending()).boxed(), None);
    assert!(tokio::time::timeout(Duration::from_secs(1), put).await.is_err());
    // This sleep waits for any blocking job to finish, because tokio's paused clock does not advance while one runs.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!((fixture.staged(), fixture.blobs.0.metrics.upload_bytes.get()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn uploads_are_bounded_and_a_stalled_or_idle_one_ends() {
    let blobs = Blobs::temporary();
    let id = blobs.begin("owner").await.unwrap();
    let stalled = blobs.append("owner", id, None, body(b"some").chain(stream::pending()).boxed()).await;
    assert!(matches!(stalled, Err(Error::Body(error)) if error.kind() == io::ErrorKind::TimedOut));
    for _ in 1..MAX_UPLOADS_PER_OWNER {
        blobs.begin("owner").await.unwrap();
    }
    assert!(matches!(blobs.begin("owner").await, Err(Error::TooManyUploads)));
    blobs.begin("other").await.unwrap();
    assert_eq!(blobs.offset("owner", id).await.unwrap(), 4);
    blobs.0.uploads.expire(Instant::now() + UPLOAD_IDLE);
    assert!(matches!(blobs.offset("owner", id).await, Err(Error::UnknownUpload)));
    blobs.begin("owner").await.unwrap();
}

#[test]
fn an_upload_id_has_one_spelling() {
    let text = "0123abcd-0000-4000-8000-00000000beef";
    assert_eq!(text.parse::<UploadId>().unwrap().to_string(), text);
    for other in ["", "beef", &text.replace('-', ""), &text.replacen('0', "+", 1), &format!("{text}0")] {
        assert_eq!(other.parse::<UploadId>(), Err(ParseUploadIdError), "{other}");
    }
}

#[tokio::test]
async fn a_commit_that_races_the_sweep_wins() {
    for has_bucket in [false, true] {
        let (fixture, mut sweeper) = (Fixture::new(None, has_bucket), Sweeper::default());
        let (again, gone, used) =
            (fixture.put(b"again").await, fixture.put(b"gone").await, fixture.put(b"used").await);
        fixture.manual_clock.advance(2 * HOUR);
        let young = fixture.put(b"young").await;
        let basis = fixture.sweep_inputs(&[&used]);
        fixture.sweep(&mut sweeper, &basis).await;
        assert!(fixture.blobs.is_available(&gone).await, "one sweep deletes nothing");
        // Upload the blob again after garbage collection has read the replicated state and marked the blob as
        // unreferenced. The collector therefore does not see the command that refers to the new upload.
        fixture.put(b"again").await;
        fixture.sweep(&mut sweeper, &basis).await;
        for (blob, content) in [(&again, "again"), (&used, "used"), (&young, "young")] {
            assert_eq!(fixture.read(blob).await.unwrap(), content.as_bytes());
        }
        assert!(matches!(fixture.blobs.read(&gone, 0..4).await, Err(Error::Missing(_))));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_interleaving_of_a_commit_and_a_deletion_loses_the_blob() {
    let fixture = Fixture::new(None, false);
    let blob = fixture.put(b"layer").await;
    for _ in 0..20 {
        fixture.manual_clock.advance(2 * HOUR);
        let (basis, disk, digest) =
            (fixture.sweep_inputs(&[]), Arc::clone(fixture.disk()), blob.digest.clone());
        let (done, is_done) = std::sync::mpsc::channel::<()>();
        // The deletion checks the blob's age while it holds the lock. It pauses there briefly, so that the concurrent
        // commit of the blob arrives during the deletion.
        let deleting = blocking(move || {
            disk.remove_if(&digest, |committed| {
                let _ = is_done.recv_timeout(Duration::from_millis(20));
                basis.is_expired(committed)
            })
        });
        let committing = async {
            fixture.put(b"layer").await;
            drop(done);
        };
        tokio::join!(deleting, committing).0.unwrap();
        assert_eq!(fixture.read(&blob).await.unwrap(), b"layer");
    }
}

#[test]
fn blobs_from_before_a_restore_and_of_another_running_cluster_are_retained() {
    let basis = |now_ms| SweepInputs { now_ms, grace: HOUR, epoch_ms: NOW_MS, referenced: Arc::default() };
    let (soon, later) = (basis(NOW_MS + 3 * HOUR_MS), basis(NOW_MS + WEEK_MS + 1));
    assert!(!soon.is_expired(NOW_MS - WEEK_MS) && soon.is_expired(NOW_MS + 1));
    assert!(later.is_expired(NOW_MS - 1));

    let (digest, written_ms) = (digest(Algorithm::Sha256, b"a"), NOW_MS - HOUR_MS);
    let copy = |key: &str, epoch_ms, written_ms| Object { key: key.into(), size: 1, epoch_ms, written_ms };
    let copies =
        vec![copy("ours", NOW_MS, NOW_MS), copy("replaced", 1, written_ms), copy("running", 2, NOW_MS + 5)];
    let epochs = BTreeMap::from([(1, written_ms), (2, later.now_ms)]);
    let listing = Listing { blobs: BTreeMap::from([(digest.clone(), copies)]), epochs };
    let surplus =
        |basis: &SweepInputs| basis.surplus(&listing).iter().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(surplus(&soon), ["ours"]);
    assert_eq!(surplus(&later), ["ours", "replaced"]);
    let referenced = SweepInputs { referenced: Arc::new(BTreeMap::from([(digest, 1)])), ..later };
    assert_eq!(surplus(&referenced), ["replaced"], "the other cluster may delete its newer copy at any time");
}

#[tokio::test]
async fn a_cluster_sees_only_its_own_keys_of_a_shared_prefix() {
    let fixture = Fixture::new(None, true);
    let blob = fixture.put(b"ours").await;
    let other = Bucket::new(fixture.objects.clone(), "a/b", "clust", Metrics::default());
    assert!(other.list().await.unwrap().blobs.is_empty() && !other.has(&blob).await.unwrap());
}

#[tokio::test]
async fn a_corrupt_blob_is_never_served_in_full_and_a_new_upload_repairs_it() {
    let fixture = Fixture::new(None, false);
    let (small, large) = (content(1_000), content(VERIFY_FIRST_BYTES + 1));
    let (small_blob, large_blob) = (fixture.put(&small).await, fixture.put(&large).await);
    let scrubbed = fixture.put(b"never read").await;
    [&small_blob, &large_blob, &scrubbed].into_iter().for_each(|blob| fixture.damage(blob));
    // A restarted store has not verified any of its files yet.
    let (directory, store) = (fixture.blobs.0.directory.as_ref().unwrap().path(), &fixture.blobs.0);
    let restarted =
        Store::new(&store.settings, Some(directory), store.clock.clone(), Entropy::system(), Shutdown::new());
    let restarted = Fixture {
        blobs: Blobs(Arc::new(restarted)),
        manual_clock: fixture.manual_clock.clone(),
        objects: Arc::default(),
    };

    assert!(matches!(restarted.blobs.read(&small_blob, 10..20).await, Err(Error::Missing(_))));
    assert_eq!(restarted.read(&large_blob).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
    assert!(
        !restarted.blobs.is_available(&large_blob).await && restarted.blobs.is_available(&scrubbed).await
    );
    repair::scrub_once(restarted.disk(), None).await.unwrap();
    assert!(!restarted.blobs.is_available(&scrubbed).await);
    let kept = restarted.disk().damaged_path(&large_blob.digest);
    assert!(kept.exists(), "it is the last copy");
    restarted.put(&large).await;
    assert!(!kept.exists());
    assert!(restarted.read(&large_blob).await.unwrap() == large);
    let metrics = &restarted.blobs.0.metrics;
    assert_eq!((metrics.damaged.get(), metrics.repaired.get()), (3, 1));
    assert_eq!(metrics.bytes.get().unsigned_abs(), large_blob.size);
}

#[tokio::test]
async fn a_damaged_object_in_the_bucket_is_not_served() {
    let fixture = Fixture::new(None, true);
    let blob = fixture.put(b"intact").await;
    let key = fixture.objects.list(None).next().await.unwrap().unwrap().location;
    fixture.objects.put(&key, "broken".into()).await.unwrap();
    assert!(fixture.read(&blob).await.is_err());
    assert!(!fixture.blobs.is_available(&blob).await);
    fixture.put(b"intact").await;
    assert_eq!(fixture.read(&blob).await.unwrap(), b"intact");
}

#[tokio::test]
async fn a_commit_waits_for_a_majority_and_no_longer() {
    let outcome = async |results: Vec<Result<(), Error>>, voters, needed| {
        let (sender, mut receiver) = mpsc::channel(voters);
        results.into_iter().for_each(|result| sender.try_send(result).unwrap());
        replicate::await_majority(&mut receiver, voters, needed).await
    };
    let down = || Err(Error::Unavailable("down".into()));
    assert!(outcome(vec![Ok(())], 2, 1).await.is_ok());
    assert!(outcome(vec![Err(Error::Full), down(), Ok(()), Ok(())], 4, 2).await.is_ok());
    assert!(matches!(outcome(vec![Err(Error::Full), Err(Error::Full)], 2, 1).await, Err(Error::Full)));
    assert!(matches!(outcome(vec![Err(Error::Full), down()], 2, 1).await, Err(Error::Unavailable(_))));
    assert!(matches!(outcome(vec![down(), down(), down()], 4, 2).await, Err(Error::Unavailable(_))));
}

#[tokio::test]
async fn a_full_store_frees_deleted_blobs_early_but_none_of_a_commit_or_an_earlier_state() {
    let (fixture, mut reclaimer) = (Fixture::new(Some(100), false), reclaim::Reclaimer::default());
    let (earlier, inherited) = (fixture.put(b"earlier").await, fixture.put(b"inherited").await);
    fixture.manual_clock.advance(limits::FULL_GRACE);
    let (deleted, used) = (fixture.put(b"deleted").await, fixture.put(b"used").await);
    fixture.manual_clock.advance(2 * limits::FULL_GRACE);
    let young = fixture.put(b"young").await;
    let mut pass = |referenced: &[&BlobInfo]| {
        let inputs = SweepInputs { epoch_ms: NOW_MS + 1, ..fixture.sweep_inputs(referenced) };
        reclaimer.pass(fixture.disk(), inputs).unwrap();
        [&earlier, &inherited, &deleted, &used, &young].map(|blob| fixture.disk().contains(&blob.digest))
    };
    pass(&[&inherited, &used]);
    assert_eq!(pass(&[&used]), [true; 5], "the store is not full");
    assert!(matches!(fixture.blobs.put(body(&content(100)), None).await, Err(Error::Full)));
    assert_eq!(pass(&[&used]), [true; 5], "one pass deletes nothing");
    assert_eq!(pass(&[&used]), [true, false, false, true, true]);
}

#[test]
fn nothing_is_reported_as_complete_before_a_comparison() {
    let (blobs, mut registry, mut text) = (Blobs::temporary(), Registry::default(), String::new());
    blobs.0.metrics.register(&mut registry);
    prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
    assert!(blobs.is_copying() && !text.contains("berth_blobs_missing"), "{text}");
}

#[tokio::test]
async fn a_bucket_that_rejects_the_settings_is_not_reported_as_an_outage() {
    for (status, code, is_refused) in [
        (400, "AuthorizationHeaderMalformed", true),
        (403, "AccessDenied", true),
        (301, "PermanentRedirect", true),
        (400, "RequestTimeout", false),
    ] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let response =
            (http::StatusCode::from_u16(status).unwrap(), format!("<Error><Code>{code}</Code></Error>"));
        let router =
            axum::Router::new().fallback(move |_: bytes::Bytes| std::future::ready(response.clone()));
        let client = crate::store::s3_client::S3Client {
            endpoint: Some(&endpoint),
            bucket: "b",
            region: "r",
            key: ("a", "b"),
            certificates: Vec::new(),
            patience: crate::store::s3_client::Patience::Brief,
            sends_checksums: false,
        };
        let mut store = Store::temporary(&Settings::default(), Clock::manual(NOW_MS).0);
        store.bucket = Some(Bucket::new(client.build().unwrap(), "", "cluster", store.metrics.clone()));
        let blobs = Blobs(Arc::new(store));
        tokio::select! {
            _ = axum::serve(listener, router).into_future() => unreachable!("the server runs until it is dropped"),
            stored = blobs.put(body(b"abc"), None) => assert_eq!(matches!(stored, Err(Error::Refused(_))), is_refused, "{stored:?}"),
        }
    }
}
