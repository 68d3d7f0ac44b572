//! Builds the image of a service with `docker build`, and pushes it.

use std::io::{Seek as _, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use berth_process::entropy::Entropy;
use tokio::time::Instant;

use super::docker::{self, Sink};
use super::limits::BUILD_TIMEOUT;
use super::platform::Architecture;
use super::push::{Mode, PushedImage, push};
use super::repository::Repository;
use super::source::Source;
use crate::context::{Context, Session};
use crate::failure::{Failure, OrUsage as _};
use crate::report::Reporter;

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
    context.credentials().check("a build argument", &build.flags.join(" "))?;
    let local = Architecture::parse(&docker::architecture().await?).unwrap_or(Architecture::Amd64);
    let name = super::name::of_service(&session.cluster, service);
    let mut repository = Repository::open(session, &name).await?;
    repository.holds_builds = true;
    let architectures = if build.architectures.is_empty() {
        vec![Architecture::of_cluster(session, local).await?]
    } else {
        build.architectures.clone()
    };
    let mut sources = Vec::new();
    for architecture in &architectures {
        context.reporter.note(&format!("Building {service} for linux/{}.", architecture.oci_name()));
        sources.push(build.run(&context.reporter, &name, *architecture).await.map_err(|failure| {
            if *architecture == local || failure.hint.is_some() {
                return failure;
            }
            failure.hint(format!(
                "this Docker runs on {}, so the build needs Buildx, and emulation or cross-compilation",
                local.oci_name()
            ))
        })?);
    }
    let tag = repository.is_mutable().then_some(TAG);
    Ok(BuiltImage {
        pushed: push(context, repository, &sources, tag, mode).await?,
        architecture: architectures.first().copied().filter(|_| architectures.len() == 1),
        volumes: sources
            .first()
            .map(|source| super::volumes::of_configuration(&source.image.config))
            .unwrap_or_default(),
        ports: sources.first().map(|source| source.image.ports.clone()).unwrap_or_default(),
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

    async fn run(
        &self,
        reporter: &Reporter,
        name: &str,
        architecture: Architecture,
    ) -> Result<Source, Failure> {
        let architecture = architecture.oci_name();
        // Give the image two tags. The fixed tag keeps Docker from discarding the image and its build cache. The unique
        // tag is used to export the image, because a concurrent build may move the fixed tag.
        let lasting = format!("berth-build/{name}:{architecture}");
        let unique = format!("{lasting}-{:032x}", Entropy::system().u128());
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
        let mut built = build().await;
        // Docker's legacy builder fails if an image is deleted while it searches its cache. An agent on this machine
        // deletes unused images.
        if built.is_err() && docker::has_deleted_an_image(began.elapsed().min(CLEANUP_TIME)).await {
            reporter.note("Building again, because an image was deleted during the build.");
            tokio::time::sleep(CLEANUP_TIME).await;
            built = build().await;
        }
        docker::untag(&previous).await;
        built?;
        let sources = Source::of_docker(reporter, &unique).await;
        docker::untag(&unique).await;
        let fits = |source: &Source| {
            source.image.platform.os == "linux" && source.image.platform.architecture == architecture
        };
        sources?.into_iter().find(fits).ok_or_else(|| {
            Failure::usage(format!("`docker build` did not produce an image for linux/{architecture}"))
        })
    }
}
