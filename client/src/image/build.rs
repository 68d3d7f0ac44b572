//! Builds the image of a service with `docker build`, and pushes it.

use std::io::{Seek as _, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;

use super::cache::{Cache, ImageEntry};
use super::docker::{self, LocalImage, Sink};
use super::export::Export;
use super::limits::{BUILD_TIMEOUT, PARALLEL_LAYERS};
use super::platform::Architecture;
use super::push::{PushedImage, push_exports};
use super::repository::{Mode, Repository};
use super::source::Source;
use super::{loopback, temporary_tag};
use crate::context::{Context, Session};
use crate::failure::{Failure, OrUsage as _};
use crate::report::{Activity, Reporter};

/// About how long an agent takes to delete its unused images.
const CLEANUP_TIME: Duration = Duration::from_secs(5);

/// The tag of the newest build. Services refer to the image by digest, not by this tag.
const TAG: &str = "latest";

/// The parameters of a `docker build`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Build {
    /// The build context: a directory, or a URL that Docker fetches.
    pub context: PathBuf,
    pub dockerfile: Dockerfile,
    /// The architectures to build for. Empty means the architecture of the cluster's hosts.
    pub architectures: Vec<Architecture>,
    /// Additional flags for `docker build`.
    pub flags: Vec<String>,
    /// The environment variables that `flags` refer to.
    pub variables: Vec<(String, String)>,
}

/// The Dockerfile of a build, as a path or as inline text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Dockerfile {
    Path(PathBuf),
    Inline(String),
}

/// A built image in the registry.
pub struct BuiltImage {
    pub pushed: PushedImage,
    /// The image's architecture, or `None` if it has several.
    pub architecture: Option<Architecture>,
    /// The TCP ports of `EXPOSE`, in ascending order.
    pub ports: Vec<u16>,
    /// The paths of `VOLUME`.
    pub volumes: Vec<String>,
}

/// Builds an image and pushes it to the repository of `service`. Docker and the registry are checked before the build
/// starts.
pub async fn build(
    context: &Context,
    session: &Session,
    service: &str,
    build: &Build,
    mode: Mode,
) -> Result<BuiltImage, Failure> {
    let mut built = Box::pin(build_shared(context, session, &[service], build, mode)).await?;
    Ok(built.remove(0))
}

/// Like [`build`], for several services with the same build, which runs once. Returns an image for each service.
pub(crate) async fn build_shared(
    context: &Context,
    session: &Session,
    services: &[&str],
    build: &Build,
    mode: Mode,
) -> Result<Vec<BuiltImage>, Failure> {
    context.credentials().check("a build argument", &build.flags.join(" "))?;
    let local = Architecture::parse(&docker::architecture().await?).unwrap_or(Architecture::Amd64);
    let mut repositories = Vec::new();
    for service in services {
        let mut repository =
            Repository::open(session, &super::name::of_service(&session.cluster, service)).await?;
        repository.holds_builds = true;
        repositories.push(repository);
    }
    let Some((first, others)) = repositories.split_first_mut() else { return Ok(Vec::new()) };
    let architectures = if build.architectures.is_empty() {
        vec![Architecture::of_cluster(session, local).await?]
    } else {
        build.architectures.clone()
    };

    let (mut images, mut exports) = (Vec::new(), Vec::new());
    for &architecture in &architectures {
        context.reporter.note(&format!(
            "Building {} for linux/{}.",
            services.join(", "),
            architecture.oci_name()
        ));
        let tag = build.run(&context.reporter, &first.name, architecture).await;
        let tag = tag.map_err(|failure| with_emulation_hint(failure, architecture, local))?;
        let exported = async {
            let image = docker::inspect(&tag).await?;
            let known = Cache::<ImageEntry>::load(&context.home).get(&image.fingerprint);
            exports.push(export(context, &image, known, architecture, first, mode).await?);
            Ok::<_, Failure>(image)
        };
        let image = exported.await;
        docker::untag(&tag).await;
        images.push((image?, architecture));
    }

    let mut built = vec![push(context, first, &exports, mode).await?];
    for repository in others {
        // This only mounts the layers of the first repository. A dry run needs nothing in the repository.
        if mode == Mode::Push {
            exports.clear();
            for (image, architecture) in &images {
                let mut pushed = built[0].pushed.entries.iter();
                let known = pushed.find(|entry| entry.fingerprint == image.fingerprint).cloned();
                exports.push(export(context, image, known, *architecture, repository, mode).await?);
            }
        }
        built.push(push(context, repository, &exports, mode).await?);
    }
    Ok(built)
}

fn with_emulation_hint(failure: Failure, wanted: Architecture, local: Architecture) -> Failure {
    if wanted == local || failure.hint.is_some() {
        return failure;
    }
    failure.hint(format!(
        "this Docker runs on {}, so the build needs Buildx, and emulation or cross-compilation",
        local.oci_name()
    ))
}

/// Takes from Docker as little of an image as the repository needs, and creates the repository if it is missing.
/// `known` describes an earlier push of the image.
async fn export(
    context: &Context,
    image: &LocalImage,
    known: Option<ImageEntry>,
    architecture: Architecture,
    repository: &mut Repository,
    mode: Mode,
) -> Result<Export, Failure> {
    repository.create_if_missing(&context.reporter, mode).await?;
    let exports = if let Some(known) = known
        && can_reuse(&known, repository, mode).await?
    {
        vec![known.into()]
    } else {
        let _progress = Activity::start(&context.reporter, "exporting the image from Docker");
        match Box::pin(loopback::export(&context.home, image, repository, mode)).await {
            Some(exports) => exports,
            None => Source::of_saved(image).await?.iter().map(Export::from).collect(),
        }
    };

    let architecture = architecture.oci_name();
    let fits = |export: &Export| {
        let platform = export.platform();
        platform.os == "linux" && platform.architecture == architecture
    };
    let export = exports.into_iter().find(fits).ok_or_else(|| {
        Failure::usage(format!("`docker build` did not produce an image for linux/{architecture}"))
    })?;
    Ok(Export { fingerprint: Some(image.fingerprint.clone()), ..export })
}

/// Returns whether the repository has all layers of an image, or can mount them.
async fn can_reuse(entry: &ImageEntry, repository: &Repository, mode: Mode) -> Result<bool, Failure> {
    let reusing =
        entry.layers.iter().map(|layer| repository.reuse(&layer.blob, Some(&entry.repository), mode));
    let reused: Vec<bool> =
        stream::iter(Vec::from_iter(reusing)).buffer_unordered(PARALLEL_LAYERS).try_collect().await?;
    Ok(!reused.contains(&false))
}

async fn push(
    context: &Context,
    repository: &Repository,
    exports: &[Export],
    mode: Mode,
) -> Result<BuiltImage, Failure> {
    let tag = repository.is_mutable().then_some(TAG);
    let first = exports.first();
    let only = first.filter(|_| exports.len() == 1);
    Ok(BuiltImage {
        pushed: push_exports(context, repository, exports, tag, mode).await?,
        architecture: only.and_then(|export| Architecture::parse(&export.platform().architecture).ok()),
        volumes: first.map(|export| super::volumes::of_configuration(&export.config)).unwrap_or_default(),
        ports: first.map(Export::ports).unwrap_or_default(),
    })
}

// === impl Build ===

impl Build {
    /// Returns whether the build context is a URL that Docker fetches. The Dockerfile is then a path within that
    /// context.
    pub(crate) fn is_remote(&self) -> bool {
        let text = self.context.to_string_lossy();
        text.contains("://") || text.starts_with("git@")
    }

    /// Checks that the context and the Dockerfile exist.
    pub fn check(&self) -> Result<(), String> {
        match &self.dockerfile {
            _ if self.is_remote() => Ok(()),
            _ if !self.context.is_dir() => {
                Err(format!("the build context {} is not a folder", self.context.display()))
            }
            Dockerfile::Path(path) if !path.is_file() => {
                Err(format!("there is no Dockerfile at {}", path.display()))
            }
            _ => Ok(()),
        }
    }

    /// Runs the build, and returns a tag of its image that the caller must remove.
    async fn run(
        &self,
        reporter: &Reporter,
        name: &str,
        architecture: Architecture,
    ) -> Result<String, Failure> {
        let architecture = architecture.oci_name();
        // Give the image two tags. The fixed tag keeps Docker from discarding the image and its build cache. The unique
        // tag is used to export the image, because a concurrent build may move the fixed tag.
        let repository = format!("berth-build/{name}");
        let lasting = format!("{repository}:{architecture}");
        let unique = temporary_tag::new(&repository);
        let platform = format!("--platform=linux/{architecture}");
        let build = async || {
            let mut command = docker::command(&["build", &platform, "--tag", &lasting, "--tag", &unique]);
            command.args(&self.flags).envs(self.variables.iter().cloned()).arg("--file");
            match &self.dockerfile {
                Dockerfile::Path(path) => command.arg(path),
                Dockerfile::Inline(text) => {
                    let mut file = docker::temporary_file()?;
                    let written = file.write_all(text.as_bytes()).and_then(|()| file.rewind());
                    written.or_usage(|| "writing the inline Dockerfile".to_owned())?;
                    command.arg("-").stdin(file)
                }
            };
            command.arg("--").arg(&self.context);
            let sink = reporter
                .0
                .build_log()
                .zip(reporter.0.build_log())
                .map_or(Sink::Hidden, |(out, error)| Sink::Shown(out, error));
            docker::run("docker build", command, sink, BUILD_TIMEOUT).await
        };
        // The previous build would stay for ever without a name. Docker deletes it when its last tag is removed.
        let previous = format!("{lasting}-previous");
        docker::tag(&lasting, &previous).await;
        let began = Instant::now();
        let exports = loopback::repository_at("*");
        let (mut built, abandoned) = tokio::join!(build(), temporary_tag::abandoned([&repository, &exports]));
        // Docker's legacy builder fails if an image is deleted while it searches its cache. An agent on this machine
        // deletes unused images.
        if built.is_err() && docker::has_deleted_an_image(began.elapsed().min(CLEANUP_TIME)).await {
            reporter.note("Building again, because an image was deleted during the build.");
            tokio::time::sleep(CLEANUP_TIME).await;
            built = build().await;
        }
        for tag in abandoned.iter().chain([&previous]) {
            docker::untag(tag).await;
        }
        built.map(|()| unique)
    }
}
