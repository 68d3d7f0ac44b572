//! The store of scheduled backups: a bucket or a folder outside the installation.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use berth_backup::protocol::{Request, Server};
use berth_types::backup::location::Location;
use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::path::Path;
use object_store::{Certificate, ObjectStore, ObjectStoreExt as _, PutPayload};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

pub(crate) use super::s3_client::Patience;
use super::s3_client::S3Client;

mod folder;

/// The longest that one request may take. It ends the wait for a network file system that hangs, and outlasts the retries
/// of a bucket, so that their cause is reported.
const REQUEST_TIMEOUT: Duration = Patience::Minutes.limit().saturating_add(Duration::from_secs(90));
/// How often a job is told that a request is still being retried.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// What a bucket needs beside its URL. It is stored as JSON, so fields can be added but not renamed.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Access {
    pub(crate) region: Option<String>,
    pub(crate) ca: Option<String>,
    pub(crate) access_key_id: Option<String>,
    pub(crate) secret_access_key: Option<String>,
}

/// A directory of the store. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Store {
    place: Place,
    /// Empty, or ending with a slash.
    prefix: String,
    /// The packs that this value and its clones have written since they last tried to write an index. An index whose
    /// write has failed may still arrive, so only these are certain not to be in one of ours.
    unindexed: Arc<Mutex<BTreeSet<String>>>,
}

#[derive(Clone)]
enum Place {
    Folder(PathBuf),
    Bucket(Arc<Bucket>),
}

/// A bucket with Object Lock rejects an upload without a checksum header, and some other stores reject one with it.
struct Bucket {
    client: Arc<dyn ObjectStore>,
    with_checksums: Arc<dyn ObjectStore>,
    needs_checksums: AtomicBool,
}

/// Serves the requests of a blocking thread, until the first failure or until nobody waits for that thread.
struct Bridge {
    store: Store,
    runtime: Handle,
    ended: CancellationToken,
    error: OnceLock<String>,
    served: Notify,
    /// The number of requests in progress.
    pending: AtomicUsize,
}

// === impl Store ===

impl Store {
    /// Sends no request.
    pub(crate) fn new(url: &str, access: &Access, patience: Patience) -> io::Result<Self> {
        let (endpoint, bucket, prefix) = match Location::parse(url).map_err(io::Error::other)? {
            Location::Folder(path) => {
                return Ok(Self {
                    place: Place::Folder(path.into()),
                    prefix: String::new(),
                    unindexed: Arc::default(),
                });
            }
            Location::Bucket { endpoint, bucket, prefix } => (endpoint, bucket, prefix),
        };
        let key = access.access_key_id.as_deref().zip(access.secret_access_key.as_deref());
        let key = key.ok_or_else(|| io::Error::other("the store needs an access key and its secret"))?;
        let region = access.region.as_deref().unwrap_or("us-east-1");
        // Both become part of a header, and the region also of a host name.
        if !key.0.bytes().all(|byte| byte.is_ascii_graphic())
            || !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        {
            return Err(io::Error::other(
                "the store's access key or region has a character that is not allowed",
            ));
        }
        let certificates =
            access.ca.as_ref().map(|pem| Certificate::from_pem_bundle(pem.as_bytes())).transpose()?;
        let client = |sends_checksums| S3Client {
            endpoint: endpoint.as_deref(),
            bucket: &bucket,
            region,
            key,
            certificates: certificates.clone().unwrap_or_default(),
            patience,
            sends_checksums,
        };
        let (client, with_checksums) = (client(false).build()?, client(true).build()?);
        Ok(Self {
            place: Place::Bucket(Arc::new(Bucket {
                client,
                with_checksums,
                needs_checksums: AtomicBool::new(false),
            })),
            prefix: format!("{prefix}/"),
            unindexed: Arc::default(),
        })
    }

    pub(crate) fn below(&self, directory: &str) -> Self {
        Self {
            place: self.place.clone(),
            prefix: format!("{}{directory}/", self.prefix),
            unindexed: Arc::default(),
        }
    }

    pub(crate) fn take_unindexed(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.unindexed.lock())
    }

    /// Serves a request for a file. `None` means that the file does not exist.
    pub(crate) async fn call(&self, request: Request, body: Vec<Bytes>) -> io::Result<Option<Bytes>> {
        let (verb, path) = match &request {
            Request::List(path) => ("list", path),
            Request::Read(path, _) => ("read", path),
            Request::Write(path) => ("write", path),
            Request::Remove(path) => ("delete", path),
            _ => return Err(io::Error::other("the request is not for a file")),
        };
        match &request {
            Request::Write(_) if path.starts_with("data/") => self.unindexed.lock().extend([path.clone()]),
            Request::Write(_) => self.unindexed.lock().clear(),
            _ => {}
        }
        let path = format!("{}{path}", self.prefix);
        let served = async {
            match self.place.clone() {
                Place::Bucket(bucket) => {
                    Box::pin(in_bucket(&bucket, &Path::from(&*path), &request, body)).await
                }
                Place::Folder(root) => {
                    let (path, request) = (path.clone(), request.clone());
                    tokio::task::spawn_blocking(move || folder::serve(&root, &path, &request, &body)).await?
                }
            }
        };
        let served = berth_process::reconcile::without_timeout(tokio::time::timeout(REQUEST_TIMEOUT, served));
        let served = served.await.unwrap_or_else(|late| Err(late.into()));
        served.map_err(|error| {
            io::Error::other(format!("cannot {verb} {path:.100} in the backup store: {}", with_cause(&error)))
        })
    }

    /// Returns the paths of the directories directly in `parent`.
    pub(crate) async fn directories(&self, parent: &str) -> io::Result<Vec<String>> {
        let path = format!("{}{parent}", self.prefix);
        let names: Vec<String> = match self.place.clone() {
            Place::Bucket(bucket) => {
                let listed = bucket.client.list_with_delimiter(Some(&Path::from(path))).await?;
                listed.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned).collect()
            }
            Place::Folder(root) => {
                tokio::task::spawn_blocking(move || folder::directories(&root.join(path))).await??
            }
        };
        Ok(names.iter().map(|name| format!("{parent}/{name}")).collect())
    }

    /// Runs `work` on a thread that may block. When this future is dropped, the thread's requests fail, so a former
    /// leader changes nothing further.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Arc<dyn Server>) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (store, runtime, ended) = (self.clone(), Handle::current(), CancellationToken::new());
        let _guard = ended.clone().drop_guard();
        let bridge = Arc::new(Bridge {
            store,
            runtime,
            ended,
            error: OnceLock::new(),
            served: Notify::new(),
            pending: AtomicUsize::new(0),
        });
        let server: Arc<dyn Server> = bridge.clone();
        let mut thread = tokio::task::spawn_blocking(move || work(&server));
        let result = loop {
            tokio::select! {
                // All are cancel-safe. A missed notification only delays the report of progress.
                result = &mut thread => break result,
                () = bridge.served.notified() => berth_process::reconcile::progress(),
                () = tokio::time::sleep(PROGRESS_INTERVAL) => {
                    if bridge.pending.load(Ordering::Relaxed) > 0 {
                        berth_process::reconcile::progress();
                    }
                }
            }
        };
        // The store's own error is the real cause, and rustic may have ignored it.
        bridge.error.get().map_or_else(|| result?, |error| Err(io::Error::other(error.clone())))
    }
}

impl Server for Bridge {
    fn call(&self, request: Request, body: Vec<Bytes>) -> io::Result<Option<Bytes>> {
        self.pending.fetch_add(1, Ordering::Relaxed);
        let served = self.runtime.block_on(self.ended.run_until_cancelled(self.store.call(request, body)));
        self.pending.fetch_sub(1, Ordering::Relaxed);
        self.served.notify_one();
        served.unwrap_or_else(|| Err(io::Error::other("it was cancelled"))).inspect_err(|error| {
            self.error.get_or_init(|| error.to_string());
            self.ended.cancel();
        })
    }
}

// === impl Bucket ===

impl Bucket {
    async fn put(&self, path: &Path, body: PutPayload) -> object_store::Result<()> {
        if self.needs_checksums.load(Ordering::Relaxed) {
            return self.with_checksums.put(path, body).await.map(drop);
        }
        match self.client.put(path, body.clone()).await {
            // The error has the status only in its text.
            Err(error) if error.to_string().contains("400 Bad Request") => {
                self.with_checksums.put(path, body).await.map_err(|_| error)?;
                self.needs_checksums.store(true, Ordering::Relaxed);
                Ok(())
            }
            stored => stored.map(drop),
        }
    }
}

async fn in_bucket(
    bucket: &Bucket,
    path: &Path,
    request: &Request,
    body: Vec<Bytes>,
) -> io::Result<Option<Bytes>> {
    let client = &*bucket.client;
    let found = match request {
        Request::List(_) => {
            let files = client
                .list(Some(path))
                .map_ok(|it| (it.location.filename().unwrap_or_default().to_owned(), it.size));
            Ok(serde_json::to_vec(&files.try_collect::<Vec<_>>().await?)?.into())
        }
        Request::Read(_, Some((offset, length))) => {
            client.get_range(path, u64::from(*offset)..u64::from(*offset) + u64::from(*length)).await
        }
        Request::Read(_, None) => async { client.get(path).await?.bytes().await }.await,
        // For a write, "not found" means the bucket, and is an error.
        Request::Write(_) => Ok(bucket.put(path, body.into_iter().collect()).await.map(|()| Bytes::new())?),
        _ => client.delete(path).await.map(|()| Bytes::new()),
    };
    match found {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        found => Ok(Some(found?)),
    }
}

/// Puts the innermost cause first, such as "Connection refused", if the error's own text leaves it out.
fn with_cause(error: &io::Error) -> String {
    let chain = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    let (text, cause) = (error.to_string(), chain.last().map(ToString::to_string).unwrap_or_default());
    if text.contains(&cause) { text } else { format!("{cause} ({text})") }
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, StatusCode};

    use super::*;

    #[tokio::test]
    async fn an_upload_has_a_checksum_if_needed_and_only_background_work_outlasts_a_busy_store() {
        for (patience, has_lock, is_stored) in [
            (Patience::Brief, false, false),
            (Patience::Minutes, false, true),
            (Patience::Minutes, true, true),
        ] {
            let requests = Arc::new(AtomicUsize::new(0));
            let respond = move |headers: HeaderMap, _: Bytes| {
                let status = match requests.fetch_add(1, Ordering::Relaxed) {
                    _ if headers.contains_key("x-amz-checksum-sha256") != has_lock => StatusCode::BAD_REQUEST,
                    ..5 => StatusCode::SERVICE_UNAVAILABLE,
                    _ => StatusCode::OK,
                };
                std::future::ready((status, [("etag", "1")]))
            };
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("http://{}/bucket/berth", listener.local_addr().unwrap());
            let key = Some("key".to_owned());
            let access = Access { access_key_id: key.clone(), secret_access_key: key, ..Access::default() };
            let store = Store::new(&url, &access, patience).unwrap();
            tokio::select! {
                _ = axum::serve(listener, axum::Router::new().fallback(respond)).into_future() => unreachable!(),
                written = store.call(Request::Write("owner".to_owned()), Vec::new()) => {
                    assert_eq!(written.is_ok(), is_stored, "{written:?}");
                }
            }
        }
    }
}
