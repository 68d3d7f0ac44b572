//! The ECR calls of a push. Each call can be retried, so a push continues when a controller fails.

use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_process::entropy::Entropy;
use berth_proto::convention::phrase;
use berth_proto::ecr::v1 as ecr;

use super::blob::{Blob, Descriptor};
use super::limits::{PART_BYTES, UPLOAD_ATTEMPTS};
use crate::client::Client;
use crate::context::Session;
use crate::failure::{Exit, Failure, OrUsage as _};
use crate::report::Reporter;

/// The ECR exceptions after which an upload must restart. Either the upload was lost when a controller failed, or a
/// part arrived twice.
const INTERRUPTED: [&str; 3] = ["UploadNotFoundException", "InvalidLayerPartException", "ServerException"];

/// A full registry removes unused builds, which takes up to a minute and a half.
const FULL_RETRIES: u32 = 5;
const FULL_PAUSE: Duration = Duration::from_secs(20);

/// Whether a push writes to the registry or is a dry run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Push,
    /// Only computes the image's digest.
    DryRun,
}

/// A repository that may not exist yet.
#[derive(Clone)]
pub struct Repository {
    pub name: String,
    /// Whether it is for the builds of a service, of which the controllers remove the unused ones.
    pub(super) holds_builds: bool,
    found: Option<ecr::Repository>,
    client: Client,
    transfers: Client,
}

// === impl Repository ===

impl Repository {
    /// Looks up the repository `name`, which need not exist. Fails if the cluster has no registry, or the caller may
    /// not use it.
    pub async fn open(session: &Session, name: &str) -> Result<Self, Failure> {
        let found = describe(&session.client, name).await.map_err(|failure| Failure {
            message: format!("cannot use the cluster's image registry: {}", failure.message),
            ..failure
        })?;
        let client = session.client.for_waits();
        Ok(Self {
            name: name.to_owned(),
            found,
            holds_builds: false,
            transfers: client.for_transfers(),
            client,
        })
    }

    pub fn exists(&self) -> bool {
        self.found.is_some()
    }

    /// Returns whether the repository's tags are all mutable, so that any tag can be moved to another image.
    pub(super) fn is_mutable(&self) -> bool {
        self.found.as_ref().is_none_or(|found| found.image_tag_mutability() == "MUTABLE")
    }

    /// Returns the URI from which hosts pull, or only the name if the repository does not exist.
    pub fn uri(&self) -> &str {
        self.found.as_ref().map_or(&self.name, ecr::Repository::berth_uri)
    }

    pub(super) async fn create_if_missing(&mut self, reporter: &Reporter, mode: Mode) -> Result<(), Failure> {
        if mode == Mode::Push && !self.exists() {
            self.create().await?;
            reporter.note(&format!("Created repository {}.", self.name));
        }
        Ok(())
    }

    pub async fn create(&mut self) -> Result<(), Failure> {
        let request =
            ecr::CreateRepositoryRequest { repository_name: self.name_field(), ..Default::default() };
        let tag = ecr::Tag { key: Some(crate::owner::GENERATED.to_owned()), value: Some("true".to_owned()) };
        let tags = Vec::from_iter(self.holds_builds.then_some(tag));
        let created = match self.client.call(ecr::CreateRepositoryRequest { tags, ..request.clone() }).await {
            // A policy that was written for an earlier version may not allow tags.
            Err(failure) if self.holds_builds && failure.is("AccessDeniedException") => {
                self.client.call(request).await
            }
            created => created,
        };
        self.found = match created {
            Err(failure) if failure.is("RepositoryAlreadyExistsException") => {
                describe(&self.client, &self.name).await?
            }
            created => created?.repository,
        };
        Ok(())
    }

    pub(super) async fn has_blob(&self, blob: &Descriptor) -> Result<bool, Failure> {
        Ok(self.exists() && has_blob(&self.client, &self.name, blob).await?)
    }

    /// Returns the size of the blob with this digest, if the repository has it.
    pub(super) async fn blob_size(&self, digest: &str) -> Result<Option<u64>, Failure> {
        if !self.exists() {
            return Ok(None);
        }
        blob_size(&self.client, &self.name, digest).await
    }

    /// Returns true if the blob needs no upload: either the repository already has it, or it can be mounted from the
    /// repository `last`, to which it was last pushed. A dry run mounts nothing.
    pub(super) async fn reuse(
        &self,
        blob: &Descriptor,
        last: Option<&str>,
        mode: Mode,
    ) -> Result<bool, Failure> {
        if self.has_blob(blob).await? {
            return Ok(true);
        }
        let Some(last) = last.filter(|last| *last != self.name) else { return Ok(false) };
        Ok(match mode {
            Mode::Push => self.mount(blob, last).await,
            Mode::DryRun => has_blob(&self.client, last, blob).await.unwrap_or(false),
        })
    }

    pub(super) async fn has_image(&self, digest: &str) -> Result<bool, Failure> {
        let id = ecr::ImageIdentifier { image_digest: Some(digest.to_owned()), image_tag: None };
        let request = ecr::DescribeImagesRequest {
            repository_name: self.name_field(),
            image_ids: vec![id],
            ..Default::default()
        };
        match self.client.call(request).await {
            Err(failure)
                if failure.is("ImageNotFoundException") || failure.is("RepositoryNotFoundException") =>
            {
                Ok(false)
            }
            found => Ok(!found?.image_details.is_empty()),
        }
    }

    /// Mounts a blob from the repository `from`, without an upload. Returns false if `from` lacks the blob, or the
    /// caller may not read it.
    pub async fn mount(&self, blob: &Descriptor, from: &str) -> bool {
        let request = ecr::InitiateLayerUploadRequest {
            repository_name: self.name_field(),
            mount_repository_name: Some(from.to_owned()),
            mount_digest: Some(blob.digest.clone()),
            ..Default::default()
        };
        // Check for the blob first, because a failed mount would leave an upload open.
        has_blob(&self.client, from, blob).await.unwrap_or(false)
            && self.client.call(request).await.is_ok_and(|started| started.upload_id.is_none())
    }

    /// Uploads a blob, and starts over if the upload is interrupted. Calls `report` with the number of bytes uploaded
    /// so far.
    pub async fn upload(&self, blob: &Blob, report: &dyn Fn(u64)) -> Result<(), Failure> {
        let (mut attempt, mut backoff, mut waits) = (1, backoff(), 0);
        loop {
            let failure = match self.upload_once(blob, report).await {
                Err(failure) if !failure.is("LayerAlreadyExistsException") => failure,
                _ => return Ok(()),
            };
            if self.holds_builds && waits < FULL_RETRIES && is_store_full(&failure) {
                waits += 1;
                tokio::time::sleep(FULL_PAUSE).await;
                continue;
            }
            let is_interrupted = matches!(failure.exit, Exit::Unreachable | Exit::TimedOut)
                || INTERRUPTED.iter().any(|exception| failure.is(exception));
            if !is_interrupted || attempt == UPLOAD_ATTEMPTS {
                return Err(failure);
            }
            attempt += 1;
            tokio::time::sleep(backoff.next_delay()).await;
            // The upload may have succeeded, with only the last response lost.
            if self.has_blob(&blob.descriptor).await? {
                return Ok(());
            }
        }
    }

    pub(super) async fn put_manifest(
        &self,
        manifest: &str,
        media_type: &str,
        tag: Option<&str>,
    ) -> Result<(), Failure> {
        let request = ecr::PutImageRequest {
            repository_name: self.name_field(),
            image_manifest: Some(manifest.to_owned()),
            image_manifest_media_type: Some(media_type.to_owned()),
            image_tag: tag.map(str::to_owned),
            image_digest: Some(Descriptor::of(manifest.as_bytes()).digest),
            ..Default::default()
        };
        match self.client.call(request).await {
            Err(failure) if !failure.is("ImageAlreadyExistsException") => Err(failure),
            _ => Ok(()),
        }
    }

    async fn upload_once(&self, blob: &Blob, report: &dyn Fn(u64)) -> Result<(), Failure> {
        let request =
            ecr::InitiateLayerUploadRequest { repository_name: self.name_field(), ..Default::default() };
        let started = self.client.call(request).await?;
        let suggested = u64::try_from(started.part_size()).ok().filter(|size| *size > 0);
        let part_size = suggested.unwrap_or(PART_BYTES).min(PART_BYTES);
        let mut sent = 0;
        while sent < blob.descriptor.size {
            report(sent);
            let part =
                blob.part(sent, part_size).or_usage(|| format!("reading {}", blob.descriptor.digest))?;
            let end = sent + part.len() as u64;
            let request = ecr::UploadLayerPartRequest {
                repository_name: self.name_field(),
                upload_id: started.upload_id.clone(),
                part_first_byte: i64::try_from(sent).ok(),
                part_last_byte: i64::try_from(end - 1).ok(),
                layer_part_blob: Some(part),
                ..Default::default()
            };
            self.transfers.call(request).await?;
            sent = end;
        }
        report(sent);
        let request = ecr::CompleteLayerUploadRequest {
            repository_name: self.name_field(),
            upload_id: started.upload_id,
            layer_digests: vec![blob.descriptor.digest.clone()],
            ..Default::default()
        };
        self.transfers.call(request).await.map(drop)
    }

    fn name_field(&self) -> Option<String> {
        Some(self.name.clone())
    }
}

async fn describe(client: &Client, name: &str) -> Result<Option<ecr::Repository>, Failure> {
    let request =
        ecr::DescribeRepositoriesRequest { repository_names: vec![name.to_owned()], ..Default::default() };
    match client.call(request).await {
        Err(failure) if failure.is("RepositoryNotFoundException") => Ok(None),
        found => Ok(found?.repositories.pop()),
    }
}

async fn has_blob(client: &Client, repository: &str, blob: &Descriptor) -> Result<bool, Failure> {
    Ok(blob_size(client, repository, &blob.digest).await? == Some(blob.size))
}

async fn blob_size(client: &Client, repository: &str, digest: &str) -> Result<Option<u64>, Failure> {
    let request = ecr::BatchCheckLayerAvailabilityRequest {
        repository_name: Some(repository.to_owned()),
        layer_digests: vec![digest.to_owned()],
        ..Default::default()
    };
    let layers = client.call(request).await?.layers;
    let available = layers.iter().find(|layer| layer.layer_availability() == "AVAILABLE");
    Ok(available.and_then(|layer| u64::try_from(layer.layer_size()).ok()))
}

fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(250), Duration::from_secs(5), Entropy::system())
}

/// A layer that is too large gets the same `LimitExceededException`, so only the message tells the two apart.
fn is_store_full(failure: &Failure) -> bool {
    failure.message.contains(phrase::STORE_FULL)
}
