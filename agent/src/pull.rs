//! Pulls images from the built-in registry, without any configuration of the container runtime.
//!
//! ```text
//! runtime ─ HTTP on loopback ─► endpoint ─► source ─ gRPC with the host's credential ─► any controller
//! ```
//!
//! Each pull has its own port, password and connections, and serves one image. `docs/design/images-and-objects.md` has
//! the reasons.

use std::sync::Arc;
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_process::shutdown::Shutdown;
use berth_process::token::Signer;
use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::image_pulls_client::ImagePullsClient;
use berth_proto::ecs::v1::DockerArchive;
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

use crate::channels::Channels;
use crate::controllers::Controllers;
use crate::runtime::access::Archive;
use crate::runtime::progress::PullProgress;
use crate::runtime::{Error, Runtime, image_name};

mod endpoint;
mod source;

use endpoint::Endpoint;
use source::{Blob, Retry, Source};
pub use wire::image_use::Workload;

/// An instance's client for the built-in registry.
pub struct Registry {
    pub instance_id: String,
    /// The controller of the current session, and the addresses of all controllers.
    pub controllers: Arc<Controllers>,
    /// Opens gRPC connections to controllers.
    pub channels: Arc<Channels>,
    /// Signs requests.
    pub signer: Signer,
    /// Randomness for passwords, jitter and the choice of a controller.
    pub entropy: Entropy,
    /// The shutdown scope of the tasks that serve the registry's loopback endpoints.
    pub shutdown: Shutdown,
}

/// The reason why an image of the built-in registry could not be resolved to a digest.
#[derive(Debug)]
pub(crate) enum ResolveError {
    /// The workload may not use the image, even if it is cached.
    Denied(Error),
    /// The image does not exist, or no controller responded.
    Failed(Error),
}

// === impl Registry ===

impl Registry {
    /// Builds the message that tells the controllers which image a workload on this instance wants to use.
    pub(crate) fn image_use(&self, image: &str, workload: Workload) -> wire::ImageUse {
        let container_instance_id = self.instance_id.clone();
        wire::ImageUse { container_instance_id, image: image.to_owned(), workload: Some(workload) }
    }

    /// Asks a controller to authorise the use of an image, and returns the image's digest. The digest is empty if
    /// `authorize_only` is set.
    ///
    /// This is called for every container launch, so it reuses the session's connection instead of opening a new one.
    pub(crate) async fn resolve(
        &self,
        image_use: &wire::ImageUse,
        authorize_only: bool,
        limit: Duration,
    ) -> Result<String, ResolveError> {
        let request = wire::GetImageDigestRequest { image_use: Some(image_use.clone()), authorize_only };
        let (deadline, mut retry) = (Instant::now() + limit, Retry::new(limit, &self.entropy));
        let call = || async {
            let (channel, signer) = self.controllers.session().await;
            ImagePullsClient::with_interceptor(channel, signer).get_image_digest(request.clone()).await
        };
        let mut last = Status::unavailable(format!("no controller responded in {} seconds", limit.as_secs()));
        while let Ok(response) = timeout_at(deadline, call()).await {
            match response {
                Ok(response) => return Ok(response.into_inner().digest),
                Err(status) => last = status,
            }
            if !retry.pause(&last).await {
                break;
            }
        }
        let (image, cause) = (&image_use.image, last.message());
        Err(match last.code() {
            Code::PermissionDenied => {
                ResolveError::Denied(Error::Rejected(format!("pull access denied: {cause}")))
            }
            _ => ResolveError::Failed(Error::Rejected(format!("failed to resolve ref {image}: {cause}"))),
        })
    }

    /// Asks for the login with which a service's tasks will pull an image of another registry.
    pub(crate) async fn login(
        &self,
        image: &str,
        service: Workload,
    ) -> Result<wire::RegistryCredentials, Error> {
        let call = async {
            let (channel, signer) = self.controllers.session().await;
            ImagePullsClient::with_interceptor(channel, signer)
                .get_registry_login(self.image_use(image, service))
                .await
        };
        match tokio::time::timeout(crate::limits::QUERY_TIMEOUT, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(Error::Rejected(status.message().to_owned())),
            Err(_) => Err(Error::Rejected("no controller responded".to_owned())),
        }
    }

    /// Makes the container runtime pull the image with this digest and store it under [`image_name::by_digest`].
    pub(crate) async fn pull(
        &self,
        runtime: &dyn Runtime,
        image_use: &wire::ImageUse,
        digest: &str,
        progress: &PullProgress,
    ) -> Result<(), Error> {
        let image = &image_use.image;
        let failed = |cause: &str| Error::Rejected(format!("failed to pull {image}: {cause}"));
        let endpoint = Endpoint::open(self.source(image_use), digest, &self.entropy, &self.shutdown)
            .map_err(|error| failed(&format!("cannot listen on a loopback port: {error}")))?;
        let (from, name) =
            (format!("{}@{digest}", endpoint.repository()), image_name::by_digest(image, digest));
        let pull = async {
            match runtime.pull_as(&from, endpoint.credentials(), &name, progress).await {
                // Retry once. Docker shares a layer's download among concurrent pulls, so it may have connected to the
                // closed loopback endpoint of an abandoned pull.
                Err(Error::Rejected(text))
                    if text.contains("connection refused") && endpoint.was_reached() =>
                {
                    runtime.pull_as(&from, endpoint.credentials(), &name, progress).await
                }
                pulled => pulled,
            }
        };
        // Cancel-safe: Docker abandons a pull whose client has left, and the token stays cancelled.
        let pulled = tokio::select! {
            pulled = pull => pulled,
            () = endpoint.aborted() => Err(Error::Rejected(String::new())),
        };
        pulled.map_err(|error| match (error, endpoint.failure()) {
            (error @ Error::Unavailable(_), _) => error,
            (_, Some(cause)) => failed(&cause),
            (error, None) if endpoint.was_reached() => {
                failed(&error.to_string().replace(&endpoint.repository(), image_name::repository(image)))
            }
            (error, None) => failed(&format!(
                "the container engine must share the agent's network namespace to reach its loopback port: {error}"
            )),
        })
    }

    /// Streams an archive that a task's definition names. The download starts when the stream is first read.
    pub(crate) fn archive(&self, task_id: &str, archive: &DockerArchive) -> Archive {
        let request = wire::GetArchiveRequest {
            container_instance_id: self.instance_id.clone(),
            task_id: task_id.to_owned(),
            secret_id: archive.secret_id().to_owned(),
            offset: 0,
        };
        let source = self.source(&self.image_use(archive.secret_id(), Workload::TaskId(task_id.to_owned())));
        let chunks = Arc::new(source).download(Blob::Archive(request), archive.size_bytes().unsigned_abs());
        chunks.map_err(|status| std::io::Error::other(status.message().to_owned())).boxed()
    }

    /// Creates the client that downloads the image for one pull. It has its own controller connections, so that layer
    /// downloads do not delay the session's heartbeats.
    fn source(&self, image_use: &wire::ImageUse) -> Source {
        let channels = self.controllers.names().into_iter().map(|address| self.channels.dedicated(&address));
        Source::new(channels, &self.signer, image_use.clone(), self.entropy.clone())
    }
}

#[cfg(test)]
mod tests;
