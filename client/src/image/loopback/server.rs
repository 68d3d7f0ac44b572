//! The part of the OCI distribution API that `docker push` uses. Nothing can be pulled from it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, head, patch, post};
use futures::StreamExt as _;
use parking_lot::Mutex;

use super::received::Received;
use crate::image::archive::DOCUMENT_BYTES;
use crate::image::blob::{Descriptor, HashingWriter};
use crate::image::cache::{Cache, LayerEntry};
use crate::image::limits::LOOPBACK_OBJECTS;
use crate::image::repository::{Mode, Repository};

/// The only repository. Its name is the same for all services, so that Docker knows the layers that they share.
pub(super) const REPOSITORY: &str = "berth-export";

const DIGEST_HEADER: header::HeaderName = header::HeaderName::from_static("docker-content-digest");

pub(super) struct Server {
    /// Where the image goes afterwards.
    repository: Repository,
    cache: Cache<LayerEntry>,
    mode: Mode,
    was_reached: AtomicBool,
    /// The number of uploads and manifests so far, which also numbers the uploads.
    objects: AtomicUsize,
    uploads: Mutex<BTreeMap<usize, HashingWriter<File>>>,
    received: Mutex<Received>,
}

type Shared = State<Arc<Server>>;

// === impl Server ===

impl Server {
    pub(super) fn new(repository: Repository, cache: Cache<LayerEntry>, mode: Mode) -> Self {
        Self {
            repository,
            cache,
            mode,
            was_reached: AtomicBool::new(false),
            objects: AtomicUsize::new(0),
            uploads: Mutex::default(),
            received: Mutex::default(),
        }
    }

    pub(super) fn router(self: &Arc<Self>) -> Router {
        let path = |rest: &str| format!("/v2/{REPOSITORY}/{rest}");
        Router::new()
            .route("/v2/", get(async || StatusCode::OK))
            .route(&path("blobs/{digest}"), head(check_blob))
            .route(&path("blobs/uploads/"), post(start_upload))
            .route(&path("blobs/uploads/{id}"), patch(continue_upload).put(finish_upload))
            .route(&path("manifests/{reference}"), head(async || StatusCode::NOT_FOUND).put(put_manifest))
            .with_state(Arc::clone(self))
    }

    pub(super) fn was_reached(&self) -> bool {
        self.was_reached.load(Ordering::Relaxed)
    }

    pub(super) fn take_received(&self) -> Received {
        std::mem::take(&mut self.received.lock())
    }

    /// Returns the blob that stands for this layer of Docker in the registry, if there is one.
    async fn find_layer(&self, digest: &str) -> Option<Descriptor> {
        if let Some(entry) = self.cache.get(digest)
            && self.repository.reuse(&entry.blob, Some(&entry.repository), self.mode).await.ok()?
        {
            return Some(entry.blob);
        }
        // A small blob may be the image's configuration, whose content is needed.
        let size = self.repository.blob_size(digest).await.ok()?.filter(|size| *size > DOCUMENT_BYTES)?;
        Some(Descriptor { digest: digest.to_owned(), size })
    }

    fn next_object(&self) -> Result<usize, StatusCode> {
        self.was_reached.store(true, Ordering::Relaxed);
        let number = self.objects.fetch_add(1, Ordering::Relaxed);
        if number < LOOPBACK_OBJECTS { Ok(number) } else { Err(StatusCode::FORBIDDEN) }
    }

    /// Appends a request's body to an upload, which the caller then owns.
    async fn append(&self, id: usize, body: Body) -> Result<HashingWriter<File>, StatusCode> {
        let mut upload = self.uploads.lock().remove(&id).ok_or(StatusCode::NOT_FOUND)?;
        let mut chunks = body.into_data_stream();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|_| StatusCode::BAD_REQUEST)?;
            // Docker would retry a server error for a minute, whereas `docker save` then names the cause at once.
            upload.write_all(&chunk).map_err(|_| StatusCode::FORBIDDEN)?;
        }
        Ok(upload)
    }
}

async fn check_blob(State(server): Shared, Path(digest): Path<String>) -> Result<Response, StatusCode> {
    server.was_reached.store(true, Ordering::Relaxed);
    // The classic image store checks each blob after its upload.
    let uploaded_size = server.received.lock().blobs.get(&digest).map(|(_, size)| *size);
    if let Some(size) = uploaded_size {
        return Ok(found(digest, size));
    }

    let blob = server.find_layer(&digest).await.ok_or(StatusCode::NOT_FOUND)?;
    let response = found(digest.clone(), blob.size);
    server.received.lock().skipped.insert(digest, blob);
    Ok(response)
}

async fn start_upload(State(server): Shared) -> Result<Response, StatusCode> {
    let id = server.next_object()?;
    let file = tempfile::tempfile().map_err(|_| StatusCode::FORBIDDEN)?;
    server.uploads.lock().insert(id, HashingWriter::new(file));
    Ok(upload_progress(id, 0))
}

async fn continue_upload(
    State(server): Shared,
    Path(id): Path<usize>,
    body: Body,
) -> Result<Response, StatusCode> {
    let upload = server.append(id, body).await?;
    let response = upload_progress(id, upload.size());
    server.uploads.lock().insert(id, upload);
    Ok(response)
}

async fn finish_upload(
    State(server): Shared,
    Path(id): Path<usize>,
    body: Body,
) -> Result<Response, StatusCode> {
    let (blob, file) = server.append(id, body).await?.finish();
    let response = created(&blob.digest);
    server.received.lock().blobs.insert(blob.digest, (Arc::new(file), blob.size));
    Ok(response)
}

async fn put_manifest(State(server): Shared, body: Body) -> Result<Response, StatusCode> {
    server.next_object()?;
    let bytes = to_bytes(body, DOCUMENT_BYTES as usize).await.map_err(|_| StatusCode::PAYLOAD_TOO_LARGE)?;
    let manifest = serde_json::from_slice(&bytes).map_err(|_| StatusCode::BAD_REQUEST)?;
    let digest = Descriptor::of(&bytes).digest;
    let response = created(&digest);
    server.received.lock().manifests.insert(digest, manifest);
    Ok(response)
}

fn upload_progress(id: usize, size: u64) -> Response {
    let headers = [
        (header::LOCATION, format!("/v2/{REPOSITORY}/blobs/uploads/{id}")),
        (header::RANGE, format!("0-{}", size.saturating_sub(1))),
    ];
    (StatusCode::ACCEPTED, headers).into_response()
}

fn found(digest: String, size: u64) -> Response {
    let headers = [
        (header::CONTENT_LENGTH, size.to_string()),
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (DIGEST_HEADER, digest),
    ];
    headers.into_response()
}

fn created(digest: &str) -> Response {
    (StatusCode::CREATED, [(DIGEST_HEADER, digest)]).into_response()
}
