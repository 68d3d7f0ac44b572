//! `berth image`: the images in the cluster's registry.

use std::path::Path;

use berth_proto::ecr::v1 as ecr;
use clap::Subcommand;

use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::image::name::{Name, Reference};
use crate::image::{self, Mode, Repository, Source};
use crate::{api, view};

mod copy;
mod delete;
mod login;

/// The maximum page size of ECR's list operations.
const PAGE: Option<i32> = Some(1000);

/// Manage images in the cluster's registry, and logins for other registries
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Pushing needs no `docker login` and no change to Docker's configuration. See docs/deploy/images.md.

Examples:
  berth image push web:1
  berth up web --image $(berth image push web:dev shop/web:2)
  berth image list shop/web
  berth image delete shop/web:1
  berth image login ghcr.io --username shop --password-stdin <token")]
pub(crate) enum Image {
    /// Push a local image and print its URI; a missing repository is created
    Push {
        /// An image of the local Docker
        #[arg(value_name = "IMAGE[:TAG]")]
        local: String,
        /// Its name in the registry [default: the local name, without its registry]
        #[arg(value_parser = Name::parse, value_name = "NAME[:TAG]")]
        name: Option<Name>,
        /// IMAGE is a tar file in the format of `docker save` or an OCI layout; Docker is not needed
        #[arg(long, requires = "name")]
        archive: bool,
    },
    /// Copy a running image from its host into the registry, and deploy its services with the copy
    Copy(copy::CopyImage),
    /// List images and the services that use them
    #[command(visible_alias = "ls")]
    List {
        /// Only these repositories
        #[arg(value_name = "REPOSITORY")]
        repositories: Vec<String>,
    },
    /// Delete tags, images or repositories
    #[command(visible_alias = "rm")]
    Delete(delete::Delete),
    /// Let all hosts of the cluster pull from a private registry
    Login(login::Login),
    /// Remove the cluster's login for a private registry
    Logout(login::Registry),
}

// === impl Image ===

impl Image {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        match self {
            Self::Push { local, name, archive } => push(context, &local, name, archive).await?,
            Self::List { repositories } => list(context, repositories).await?,
            Self::Copy(copy) => Box::pin(copy.run(context)).await?,
            Self::Delete(delete) => delete.run(context).await?,
            Self::Login(login) => Box::pin(login.run(context)).await?,
            Self::Logout(registry) => Box::pin(registry.log_out(context)).await?,
        }
        Ok(Exit::Success)
    }
}

async fn push(context: &Context, local: &str, name: Option<Name>, is_archive: bool) -> Result<(), Failure> {
    let name = name.or_else(|| Name::of_local(local)).ok_or_else(|| {
        Failure::usage(format!("{local} cannot be used as a name in the registry"))
            .hint(format!("add a name: `berth image push {local} NAME:TAG`"))
    })?;
    let tag = match &name.reference {
        None => "latest",
        Some(Reference::Tag(tag)) => tag.as_str(),
        Some(Reference::Digest(_)) => {
            return Err(Failure::usage(format!("{name}: push to a tag, not to a digest")));
        }
    };
    let repository = Repository::open(&context.connect()?, &name.repository).await?;
    let sources = if is_archive {
        Source::of_file(Path::new(local))?
    } else {
        Source::of_docker(&context.reporter, local).await?
    };
    let pushed = image::push(context, repository, &sources, Some(tag), Mode::Push).await?;
    context.output.document(&pushed, || vec![pushed.image_uri.clone()], || pushed.image_uri.clone())
}

async fn list(context: &Context, mut repositories: Vec<String>) -> Result<(), Failure> {
    let (session, output) = (context.connect()?, &context.output);
    let is_all = repositories.is_empty();
    if is_all {
        let request = ecr::DescribeRepositoriesRequest { max_results: PAGE, ..Default::default() };
        let all = api::list_all(&session.client, request).await?;
        repositories = all.into_iter().filter_map(|repository| repository.repository_name).collect();
    }
    let mut response = ecr::DescribeImagesResponse::default();
    for repository in &repositories {
        match images(&session, repository).await {
            Err(failure)
                if is_all
                    && (failure.is("AccessDeniedException") || failure.is("RepositoryNotFoundException")) => {
            }
            found => response.image_details.extend(found?),
        }
    }
    let table = view::image::table(&response.image_details, context.now_unix_ms());
    output.result(
        &response,
        || response.image_details.iter().flat_map(names).collect(),
        || output.table(&table, "No images. `berth image push` or `berth up NAME .` adds one."),
    )
}

/// Returns the images of a repository, newest first.
async fn images(session: &Session, repository: &str) -> Result<Vec<ecr::ImageDetail>, Failure> {
    let request = ecr::DescribeImagesRequest {
        repository_name: Some(repository.to_owned()),
        max_results: PAGE,
        ..Default::default()
    };
    let mut images = api::list_all(&session.client, request).await?;
    images.sort_by_key(|image| std::cmp::Reverse(image.image_pushed_at.map(|at| (at.seconds, at.nanos))));
    Ok(images)
}

/// Returns the names of an image in the form that `berth image delete` accepts.
fn names(image: &ecr::ImageDetail) -> Vec<String> {
    if image.image_tags.is_empty() && !image.is_in_index() {
        return vec![format!("{}@{}", image.repository_name(), image.image_digest())];
    }
    image.image_tags.iter().map(|tag| format!("{}:{tag}", image.repository_name())).collect()
}
