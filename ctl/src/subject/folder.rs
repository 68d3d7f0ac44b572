//! The project of the current folder, whose services go by the names that its Compose file gives them.

use std::collections::BTreeSet;
use std::path::Path;

use berth_client::deploy::compose::{load, service_name};
use berth_client::deploy::deployed::{self, OWNER, PROJECT, tag};
use berth_client::deploy::manifest::plain_name;
use berth_client::deploy::{invalid, repository};
use berth_proto::ecs::v1::Service;

use super::{Kind, Project, overview};
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::names::short;
use crate::{api, input};

/// The most files of a folder that are read in search of a manifest.
const SEARCHED_FILES: usize = 100;

/// A command that only reads may look at the project of another repository whose folder has the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Change,
}

pub(crate) struct Folder {
    pub(super) project: load::Project,
}

/// Replaces the names that the folder's Compose file has for services with those of the cluster. A name that already
/// means a service or a task stays, so a script reaches the same one from any folder.
pub(crate) async fn complete_names(
    context: &Context,
    session: &Session,
    names: &mut [String],
    access: Access,
) -> Result<(), Failure> {
    if names.is_empty() {
        return Ok(());
    }
    let Some(folder) = Folder::compose() else { return Ok(()) };
    for name in names.iter_mut().filter(|name| !name.contains('/')) {
        // An error is left for the command's own calls to find, because they may need other permissions.
        let Ok(Some(own)) = Box::pin(folder.service(session, name, Access::Read)).await else { continue };
        let given = std::slice::from_ref(name);
        let is_task = api::expand_task_ids(session, given).await.is_ok_and(|ids| ids != given);
        let is_service = api::services(session, given).await.is_ok_and(|found| !found.services.is_empty());
        if is_task || is_service {
            let own = own.service_name();
            context.output.note(&format!(
                "`{name}` exists outside this project, and is used. The project's is `{own}`."
            ));
            continue;
        }
        Box::pin(folder.check_repository(session, access)).await?;
        own.service_name().clone_into(name);
    }
    Ok(())
}

// === impl Folder ===

impl Folder {
    /// Returns `None` also for a file with errors, which must not hinder a command that names something else.
    pub(super) fn compose() -> Option<Self> {
        load::load(&load::Options::default()).ok().map(|project| Self { project })
    }

    /// Returns the project of the folder's Compose file, or else of its manifest.
    pub(crate) async fn require(session: &Session, access: Access) -> Result<Project, Failure> {
        let options = load::Options::default();
        let errors = match load::load(&options) {
            Ok(project) => return Box::pin(Self { project }.deployed(session, access)).await,
            Err(errors) => errors,
        };
        if load::is_found(&options) {
            return Err(invalid(&errors).hint("with the name of the project, this command needs no files"));
        }
        let named = std::env::var("COMPOSE_PROJECT_NAME").ok().filter(|name| !name.is_empty());
        let Some((name, is_from_folder)) = named.map(|name| (name, false)).or_else(manifest_name) else {
            let services = deployed::services(session).await?;
            return Err(Failure::usage(
                "name a project or a service, because this folder is not that of one project",
            )
            .hint(overview(&services)));
        };
        if is_from_folder && access == Access::Change {
            Box::pin(repository::check_folder(session, &name, Path::new("."))).await?;
        }
        let project = Box::pin(Project::find(session, &name, None, false)).await?;
        project.ok_or_else(|| {
            Failure::rejected(format!("{name} is not deployed in cluster {}", short(&session.cluster)))
        })
    }

    /// Returns the deployed service that the file calls `key`.
    pub(super) async fn service(
        &self,
        session: &Session,
        key: &str,
        access: Access,
    ) -> Result<Option<Service>, Failure> {
        let Self { project } = self;
        if project.model["services"].get(key).is_none() && !project.disabled.iter().any(|known| known == key)
        {
            return Ok(None);
        }
        let is_named = |service: &Service| {
            tag(&service.tags, OWNER)
                .is_some_and(|prefix| service.service_name() == service_name(prefix, key))
        };
        let found = self.services(session).await?.into_iter().find(is_named);
        if found.is_some() {
            Box::pin(self.check_repository(session, access)).await?;
        }
        Ok(found)
    }

    async fn deployed(self, session: &Session, access: Access) -> Result<Project, Failure> {
        Box::pin(self.check_repository(session, access)).await?;
        let services = self.services(session).await?;
        Ok(Project { name: self.project.name, kind: Kind::Compose, services, is_here: true })
    }

    async fn services(&self, session: &Session) -> Result<Vec<Service>, Failure> {
        let name = self.project.name.as_str();
        let mut services = deployed::of_project(session, &[name], Vec::new()).await?;
        services.retain(|service| tag(&service.tags, PROJECT) == Some(name));
        Ok(services)
    }

    async fn check_repository(&self, session: &Session, access: Access) -> Result<(), Failure> {
        if access == Access::Read || !self.project.name_is_from_folder {
            return Ok(());
        }
        repository::check_folder(session, &plain_name(&self.project.given_name), &self.project.dir).await
    }
}

/// Returns the project that all manifests of the current folder deploy, and whether it has the folder's name.
fn manifest_name() -> Option<(String, bool)> {
    let dir = std::env::current_dir().ok()?;
    let of_folder = plain_name(&dir.file_name()?.to_string_lossy());
    let is_document = |path: &Path| {
        path.is_file()
            && path.extension().is_some_and(|end| ["yaml", "yml", "json"].iter().any(|known| end == *known))
    };
    let paths = dir.read_dir().ok()?.flatten().map(|entry| entry.path()).filter(|path| is_document(path));
    let mut names = BTreeSet::new();
    for path in paths.take(SEARCHED_FILES) {
        let text = load::read_file(&path).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let Some(document) = text.and_then(|text| input::parse_document(&text).ok()) else { continue };
        if document["services"][0]["serviceName"].is_string() || document["serviceName"].is_string() {
            names.insert(match document["name"].as_str() {
                Some(name) => (plain_name(name), false),
                None => (of_folder.clone(), true),
            });
        }
    }
    names.pop_first().filter(|_| names.is_empty())
}
