//! Finds, pulls, tags, imports and removes Docker images.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::agent::v1::RegistryCredentials;
use bollard::Docker as Client;
use bollard::auth::DockerCredentials;
use bollard::models::{CreateImageInfo, ImageInspect, ImageSummary};
use bollard::query_parameters::{
    CreateImageOptions, ExportImageOptions, InspectImageOptions, ListImagesOptions, RemoveImageOptions,
    TagImageOptions,
};
use futures::{Stream, StreamExt as _, TryStreamExt as _};

use super::error::{is_status, to_runtime_error};
use crate::limits;
use crate::runtime::access::Archive;
use crate::runtime::image_name::{self, repository};
use crate::runtime::progress::PullProgress;
use crate::runtime::{Error, Image, denial};

/// The prefix of an image id.
const ID_PREFIX: &str = "sha256:";

/// Returns the image, or `None` if it is not on the host.
pub(super) async fn find(client: &Client, reference: &str) -> Result<Option<Image>, Error> {
    let found = match inspect(client, reference).await {
        Ok(found) => found,
        Err(error) if is_status(&error, 404) => return Ok(None),
        Err(error) => return Err(to_runtime_error(error)),
    };
    let has_health_check = has_health_check(&found);
    let host = super::host::architecture(std::env::consts::ARCH);
    let architecture = found.architecture.as_deref().and_then(berth_types::ecr::platform::host_of);
    let digests = found.repo_digests.unwrap_or_default();
    let repository = repository(reference);
    // A digest of another repository, as after `docker tag`, cannot be pulled under this name.
    let mut digests = digests.iter().filter_map(|digest| digest.split_once('@'));
    let listed = digests.find(|(name, _)| short_name(name) == short_name(repository));
    // An image has several digests if it was part of several indexes.
    let digest = image_name::digest(reference).or_else(|| listed.map(|(_, digest)| digest));
    let mut recorded = found.repo_tags.unwrap_or_default();
    recorded.retain(|name| image_name::is_reserved(name));
    let of_repository = recorded.iter().find(|name| image_name::repository(name) == repository);
    let builtin = of_repository.and_then(|name| image_name::recorded_digest(name));
    Ok(Some(Image {
        id: found.id.unwrap_or_default(),
        digest: builtin.or_else(|| digest.map(str::to_owned)).unwrap_or_default(),
        is_builtin: !recorded.is_empty(),
        has_health_check,
        foreign_architecture: architecture.filter(|own| *own != host),
    }))
}

pub(super) fn has_health_check(image: &ImageInspect) -> bool {
    let kind = image.config.as_ref().and_then(|config| config.healthcheck.as_ref()?.test.as_ref()?.first());
    kind.is_some_and(|kind| kind != "NONE")
}

/// With the containerd image store, a pull skips a layer that the host has in another compression. The image runs, but
/// Docker 28 describes it with an empty `RootFS`, which bollard rejects. Its id and names then come from the image list,
/// and `root_fs` and `config` are `None`. Source: <https://github.com/moby/moby/issues/51566>.
pub(super) async fn inspect(
    client: &Client,
    reference: &str,
) -> Result<ImageInspect, bollard::errors::Error> {
    let error = match client.inspect_image(reference, None::<InspectImageOptions>).await {
        Err(error @ bollard::errors::Error::JsonDataError { .. }) => error,
        other => return other,
    };
    let listed = client.list_images(None::<ListImagesOptions>).await?;
    let image = listed.into_iter().find(|image| is_named(image, reference)).ok_or(error)?;
    Ok(ImageInspect {
        // In that store, an image's id is its digest.
        repo_digests: Some(vec![format!("{}@{}", repository(reference), image.id)]),
        repo_tags: Some(image.repo_tags),
        id: Some(image.id),
        ..ImageInspect::default()
    })
}

fn is_named(image: &ImageSummary, reference: &str) -> bool {
    image_name::digest(reference).unwrap_or(reference) == image.id
        || image.repo_tags.iter().any(|tag| short_name(tag) == short_name(&with_default_tag(reference)))
}

/// Takes the sizes from the image list. With the containerd image store, an inspection counts only compressed layers.
pub(super) async fn sizes(client: &Client) -> Result<BTreeMap<String, u64>, Error> {
    let listed = client.list_images(None::<ListImagesOptions>).await.map_err(to_runtime_error)?;
    Ok(listed.into_iter().map(|image| (image.id, u64::try_from(image.size).unwrap_or(0))).collect())
}

/// Converts the registry credentials for an image into Docker's format.
pub(super) fn credentials(reference: &str, credentials: &RegistryCredentials) -> DockerCredentials {
    DockerCredentials {
        username: Some(credentials.username.clone()),
        password: Some(credentials.password.clone()),
        // With the containerd image store, Docker ignores credentials that do not name their registry.
        serveraddress: Some(registry(reference).to_owned()),
        ..Default::default()
    }
}

/// Pulls an image and reports its progress. Fails if the pull stalls.
///
/// Docker Hub and GitHub deny even a public image to a login that has expired, so a denied pull is repeated without it.
pub(super) async fn pull(
    client: &Client,
    reference: &str,
    credentials: Option<DockerCredentials>,
    progress: &PullProgress,
) -> Result<(), Error> {
    let has_login = credentials.is_some();
    match pull_once(client, reference, credentials, progress).await {
        Err(denial) if has_login && denial::is_denial(&denial.to_string()) => {
            pull_once(client, reference, None, progress).await.map_err(|_| denial)
        }
        pulled => pulled,
    }
}

async fn pull_once(
    client: &Client,
    reference: &str,
    credentials: Option<DockerCredentials>,
    progress: &PullProgress,
) -> Result<(), Error> {
    // Without a tag, Docker would pull all tags of the repository.
    let options = CreateImageOptions { from_image: Some(with_default_tag(reference)), ..Default::default() };
    let mut reported = client.create_image(Some(options), None, credentials);
    let mut timeout = limits::PULL_BEGIN_TIMEOUT;
    while let Some(reported) = next_event(&mut reported, timeout).await? {
        record_progress(&reported, progress);
        timeout = timeout_after(reported.status.as_deref().unwrap_or_default());
    }
    Ok(())
}

/// Pulls the image `from` and renames it to `name`. Every wait for a pull event uses the long timeout that is meant for
/// unpacking layers. Downloads need no shorter timeout, because the agent's loopback registry detects stalls itself.
pub(super) async fn pull_as(
    client: &Client,
    from: &str,
    login: &RegistryCredentials,
    name: &str,
    progress: &PullProgress,
) -> Result<(), Error> {
    let options = CreateImageOptions { from_image: Some(from.to_owned()), ..Default::default() };
    let mut events = client.create_image(Some(options), None, Some(credentials(from, login)));
    while let Some(event) = next_event(&mut events, limits::PULL_UNPACK_TIMEOUT).await? {
        record_progress(&event, progress);
    }
    let tagged = tag(client, from, name).await;
    remove(client, from).await?;
    tagged
}

/// Gives an image another name.
pub(super) async fn tag(client: &Client, image: &str, name: &str) -> Result<(), Error> {
    let repo = repository(name);
    let tag = name[repo.len()..].strip_prefix(':').unwrap_or("latest");
    let options = TagImageOptions { repo: Some(repo.to_owned()), tag: Some(tag.to_owned()) };
    client.tag_image(image, Some(options)).await.map_err(to_runtime_error)
}

/// Returns how long to wait for the next pull event after this status. With the containerd image store, Docker sends no
/// events while it unpacks layers.
fn timeout_after(status: &str) -> Duration {
    match status {
        "Download complete" | "Verifying Checksum" | "Extracting" | "Pull complete" | "Already exists" => {
            limits::PULL_UNPACK_TIMEOUT
        }
        _ => limits::PULL_INACTIVITY_TIMEOUT,
    }
}

/// Returns Docker's next pull event, or an error on timeout. Docker sends events continuously during a download, unless
/// the registry has stalled.
async fn next_event<T>(
    reported: &mut (impl Stream<Item = Result<T, bollard::errors::Error>> + Unpin),
    timeout: Duration,
) -> Result<Option<T>, Error> {
    match tokio::time::timeout(timeout, reported.try_next()).await {
        Ok(word) => word.map_err(to_runtime_error),
        Err(_) => {
            Err(Error::Rejected(format!("the pull made no progress for {} seconds", timeout.as_secs())))
        }
    }
}

/// Updates `progress` from one of Docker's pull events.
fn record_progress(reported: &CreateImageInfo, progress: &PullProgress) {
    if let Some(digest) = reported.status.as_deref().and_then(|status| status.strip_prefix("Digest: ")) {
        progress.record_digest(digest);
    }
    let (Some(layer), Some(status)) = (&reported.id, &reported.status) else { return };
    let detail = reported.progress_detail.as_ref();
    let amount = |amount: Option<i64>| amount.and_then(|amount| u64::try_from(amount).ok()).unwrap_or(0);
    match status.as_str() {
        "Pulling fs layer" | "Waiting" => progress.add_layer(layer),
        "Downloading" => {
            let (current, total) = detail.map_or((None, None), |detail| (detail.current, detail.total));
            progress.record_bytes(layer, amount(current), amount(total));
        }
        "Download complete" | "Verifying Checksum" => progress.downloaded(layer),
        "Pull complete" | "Already exists" => progress.done(layer),
        // Ignore other statuses. In "Pulling from …" the id is a tag, not a layer.
        _ => {}
    }
}

/// Creates an image from the files in a tar archive, with `program` as its entry point.
pub(super) async fn import(
    client: &Client,
    reference: &str,
    archive: Vec<u8>,
    program: &str,
) -> Result<(), Error> {
    let (name, tag) = reference.split_once(':').unwrap_or((reference, "latest"));
    let options = CreateImageOptions {
        from_src: Some("-".to_owned()),
        repo: Some(name.to_owned()),
        tag: Some(tag.to_owned()),
        changes: vec![format!("ENTRYPOINT [{program:?}]")],
        ..Default::default()
    };
    let progress = client.create_image(Some(options), Some(bollard::body_full(archive.into())), None);
    progress.try_for_each(|_| async { Ok(()) }).await.map_err(to_runtime_error)
}

/// Reads an image in the format of `docker save`.
pub(super) fn export(client: &Client, id: &str) -> Archive {
    client.export_image(id, None::<ExportImageOptions>).map_err(std::io::Error::other).boxed()
}

/// Removes an image, or returns false if a container uses it. An image given by id is left in place if it still has
/// tags, because removing it would delete tags that the agent did not create.
pub(super) async fn remove(client: &Client, reference: &str) -> Result<bool, Error> {
    if reference.starts_with(ID_PREFIX) {
        match inspect(client, reference).await {
            Ok(found) if found.repo_tags.as_ref().is_some_and(|tags| !tags.is_empty()) => return Ok(true),
            Err(error) if !is_status(&error, 404) => return Err(to_runtime_error(error)),
            _ => {}
        }
    }
    match client.remove_image(reference, None::<RemoveImageOptions>, None).await {
        Ok(_) => Ok(true),
        Err(error) if is_status(&error, 404) => Ok(true),
        Err(error) if is_status(&error, 409) => Ok(false),
        Err(error) => Err(to_runtime_error(error)),
    }
}

/// Returns the registry of an image reference, using Docker's rules.
pub(super) fn registry(reference: &str) -> &str {
    match reference.split_once('/') {
        Some((first, _)) if first.contains(['.', ':']) || first == "localhost" => first,
        _ => "https://index.docker.io/v1/",
    }
}

/// Returns a repository's name without the prefixes that Docker Hub implies.
fn short_name(repository: &str) -> &str {
    let path = repository.strip_prefix("docker.io/").or_else(|| repository.strip_prefix("index.docker.io/"));
    let path = path.unwrap_or(repository);
    path.strip_prefix("library/").unwrap_or(path)
}

pub(super) fn with_default_tag(reference: &str) -> String {
    if has_tag_or_digest(reference) { reference.to_owned() } else { format!("{reference}:latest") }
}

fn has_tag_or_digest(reference: &str) -> bool {
    reference.contains('@') || reference.rsplit('/').next().is_some_and(|last| last.contains(':'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stalled_pull_times_out() {
        let begun = tokio::time::Instant::now();
        let mut silent = futures::stream::pending::<Result<(), bollard::errors::Error>>();
        let refused = next_event(&mut silent, limits::PULL_INACTIVITY_TIMEOUT).await;
        assert_eq!(refused, Err(Error::Rejected("the pull made no progress for 60 seconds".to_owned())));
        assert_eq!(begun.elapsed(), limits::PULL_INACTIVITY_TIMEOUT);
    }

    #[test]
    fn unpacking_has_a_longer_timeout_than_downloading() {
        assert!(timeout_after("Download complete") > timeout_after("Downloading"));
    }

    #[test]
    fn a_registry_port_is_not_a_tag() {
        assert!(!has_tag_or_digest("registry:5000/web"));
        assert_eq!(registry("registry:5000/web"), "registry:5000");
        assert_eq!(registry("ghcr.io/shop/web:1"), "ghcr.io");
        assert_eq!([registry("shop/web"), registry("web")], ["https://index.docker.io/v1/"; 2]);
        assert!(has_tag_or_digest("registry:5000/web:1"));
        assert!(has_tag_or_digest("web@sha256:00"));
    }
}
