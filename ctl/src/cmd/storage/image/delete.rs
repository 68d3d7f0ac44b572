//! `berth image delete`. All names are checked before anything is deleted.

use std::collections::BTreeSet;

use berth_proto::ecr::v1 as ecr;
use clap::Args;

use super::images;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::image::name::{Name, Reference};
use crate::view::image::users;

/// The maximum number of images in one `BatchDeleteImage` call.
const BATCH: usize = 100;

/// Delete tags, images or repositories
#[derive(Debug, Args)]
#[command(after_help = "\
An image is deleted with its last tag. A digest may be shortened to the 12 digits that `berth image list` shows.

Examples:
  berth image delete shop/web:1
  berth image delete shop/web@3f2a91c0b7e4
  berth image delete default/web --unused
  berth image delete shop/web --all")]
pub(crate) struct Delete {
    /// NAME:TAG or NAME@DIGEST; with --unused or --all, a repository
    #[arg(required = true, value_parser = Name::parse_abbreviated, value_name = "IMAGE")]
    names: Vec<Name>,
    /// Delete the untagged images that no service, rollback, task, schedule or rule needs
    #[arg(long, conflicts_with_all = ["all", "force"])]
    unused: bool,
    /// Delete the repository with all its images
    #[arg(long)]
    all: bool,
    /// Also delete images that are in use, and give up rollbacks to them; tasks that name them by tag can then not start
    #[arg(long)]
    force: bool,
}

// === impl Delete ===

impl Delete {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let session = context.connect()?;
        let mut selected = Vec::new();
        for name in &self.names {
            self.check(name)?;
            selected.push(self.select(name, &images(&session, &name.repository).await?)?);
        }
        let mut deleted = Vec::new();
        for (name, references) in self.names.iter().zip(selected) {
            let repository = &name.repository;
            if self.all {
                let request = ecr::DeleteRepositoryRequest {
                    repository_name: Some(repository.clone()),
                    force: Some(true),
                    ..Default::default()
                };
                session.client.call(request).await?;
                context.output.note(&format!("Deleted repository {repository}."));
                deleted.push(repository.clone());
            } else {
                deleted.extend(self.delete(context, &session, name, references).await?);
            }
        }
        if deleted.is_empty() {
            context.output.note("No unused images.");
        }
        context.output.document(&serde_json::json!({ "deleted": deleted }), || deleted.clone(), String::new)
    }

    fn check(&self, name: &Name) -> Result<(), Failure> {
        match (&name.reference, self.all || self.unused) {
            (None, false) => Err(Failure::usage(format!("{name} is a repository"))
                .hint(format!("name an image as {name}:TAG or {name}@DIGEST, or add `--unused` or `--all`"))),
            (Some(_), true) => {
                Err(Failure::usage(format!("`--unused` and `--all` need a repository, not {name}")))
            }
            _ => Ok(()),
        }
    }

    /// Returns the tags or digests that `name` selects for deletion. Fails if an image is in use, unless `--force` is
    /// given.
    fn select(&self, name: &Name, images: &[ecr::ImageDetail]) -> Result<Vec<Reference>, Failure> {
        let is_meant = |image: &&ecr::ImageDetail| match &name.reference {
            Some(Reference::Tag(tag)) => image.image_tags.contains(tag),
            Some(Reference::Digest(digest)) => image.image_digest().starts_with(digest.as_str()),
            None => self.all || is_unused(image),
        };
        let found: Vec<_> = images.iter().filter(is_meant).collect();
        if name.reference.is_some() && found.len() != 1 {
            let problem = if found.is_empty() { "there is no image" } else { "several images match" };
            let hint = format!("`berth image list {}` shows the images", name.repository);
            return Err(Failure::rejected(format!("{problem} {name}")).hint(hint));
        }
        let used: BTreeSet<String> =
            found.iter().map(|image| users(image)).filter(|users| !users.is_empty()).collect();
        if !used.is_empty() && !self.force {
            let users = Vec::from_iter(used).join(", ");
            return Err(Failure::rejected(format!("{name} is in use by {users}")).hint(
                "add `--force` to delete it anyway; rollbacks, and tasks that name it by tag, then fail",
            ));
        }
        Ok(match &name.reference {
            Some(tag @ Reference::Tag(_)) => vec![tag.clone()],
            _ => found.iter().map(|image| Reference::Digest(image.image_digest().to_owned())).collect(),
        })
    }

    async fn delete(
        &self,
        context: &Context,
        session: &Session,
        name: &Name,
        mut references: Vec<Reference>,
    ) -> Result<Vec<String>, Failure> {
        let mut deleted = Vec::new();
        while !references.is_empty() {
            for batch in references.chunks(BATCH) {
                let request = ecr::BatchDeleteImageRequest {
                    repository_name: Some(name.repository.clone()),
                    image_ids: batch.iter().map(identifier).collect(),
                    give_up_rollbacks: self.force.then_some(true),
                    ..Default::default()
                };
                let failures = session.client.call(request).await?.failures;
                // Ignore `ImageNotFound`: an earlier argument may have deleted the same image.
                if let Some(failure) =
                    failures.iter().find(|failure| failure.failure_code() != "ImageNotFound")
                {
                    let (reason, code) = (failure.failure_reason(), failure.failure_code());
                    return Err(Failure::rejected(format!("cannot delete {name}: {reason} ({code})")));
                }
                for reference in batch {
                    let one =
                        Name { repository: name.repository.clone(), reference: Some(reference.clone()) };
                    context.output.note(&format!("Deleted {one}."));
                    deleted.push(one.to_string());
                }
            }
            if !self.unused {
                break;
            }
            // Repeat the selection, because deleting an image index can leave its per-platform images unused.
            references = self.select(name, &images(session, &name.repository).await?)?;
        }
        Ok(deleted)
    }
}

/// Returns whether nothing refers to an image. Signatures and other referrers have no tag, but count as used because
/// they belong to their subject image.
fn is_unused(image: &ecr::ImageDetail) -> bool {
    image.image_tags.is_empty()
        && image.used_by.is_empty()
        && !image.is_in_index()
        && image.subject_manifest_digest.is_none()
}

fn identifier(reference: &Reference) -> ecr::ImageIdentifier {
    match reference {
        Reference::Tag(tag) => ecr::ImageIdentifier { image_tag: Some(tag.clone()), image_digest: None },
        Reference::Digest(digest) => {
            ecr::ImageIdentifier { image_digest: Some(digest.clone()), image_tag: None }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_images_are_those_that_nothing_refers_to() {
        let image =
            |digest: &str| ecr::ImageDetail { image_digest: Some(digest.to_owned()), ..Default::default() };
        let images = [
            image("unused"),
            ecr::ImageDetail { image_tags: vec!["1".to_owned()], ..image("tagged") },
            ecr::ImageDetail { used_by: vec![ecr::ImageUser::default()], ..image("deployed") },
            ecr::ImageDetail { is_in_index: Some(true), ..image("platform") },
            ecr::ImageDetail { subject_manifest_digest: Some("tagged".to_owned()), ..image("signature") },
        ];
        let name = Name::parse("web").unwrap();
        let delete = Delete { names: Vec::new(), unused: true, all: false, force: false };
        assert_eq!(delete.select(&name, &images).unwrap(), [Reference::Digest("unused".to_owned())]);
        let all = Delete { unused: false, all: true, ..delete };
        assert!(all.select(&name, &images).unwrap_err().message.contains("in use"));
    }
}
