//! Finds the project or the service that a name means, however it was deployed.

use std::collections::BTreeSet;

use berth_client::deploy::deployed::{self, OWNER, PROJECT, tag};
use berth_proto::admin::v1::ListReleasesRequest;
use berth_proto::convention::APPLICATION_TAG;
use berth_proto::ecs::v1::Service;

use crate::api;
use crate::context::Session;
use crate::failure::{Exit, Failure};
use crate::names::{did_you_mean, short, without_kind};

mod folder;

pub(crate) use folder::{Access, Folder, complete_names};

/// CloudFormation tags what it creates with this key.
const STACK_TAG: &str = "cloudformation:stack-name";
/// The most names that an error lists.
const LISTED: usize = 12;

#[derive(Debug)]
pub(crate) enum Subject {
    Project(Project),
    Service(Box<Service>),
}

#[derive(Debug)]
pub(crate) struct Project {
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) services: Vec<Service>,
    /// Whether the current folder has its Compose file.
    pub(crate) is_here: bool,
}

/// What has deployed a project.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Compose,
    Manifest,
    Copilot,
    Stack,
}

/// Returns the project that a service belongs to.
pub(crate) fn owner(service: &Service) -> Option<(Kind, &str)> {
    memberships(service).next()
}

/// A Compose project also goes by the prefix of its services, and a Copilot application consists of stacks.
fn memberships(service: &Service) -> impl Iterator<Item = (Kind, &str)> {
    let of_prefix = if tag(&service.tags, PROJECT).is_some() { Kind::Compose } else { Kind::Manifest };
    let keys = [
        (Kind::Compose, PROJECT),
        (of_prefix, OWNER),
        (Kind::Copilot, APPLICATION_TAG),
        (Kind::Stack, STACK_TAG),
    ];
    keys.into_iter().filter_map(|(kind, key)| Some((kind, tag(&service.tags, key)?)))
}

/// Returns the name under which the controllers keep the releases of what `name` means to them.
pub(crate) async fn released_as(session: &Session, name: &str) -> Result<Option<String>, Failure> {
    let request = ListReleasesRequest { cluster: session.cluster.clone(), project: name.to_owned() };
    match session.client.call(request).await {
        Ok(mut listed) => Ok(listed.releases.pop().map(|release| release.project)),
        // Older controllers have no releases, and a key may be limited to one service.
        Err(failure) if failure.exit == Exit::Rejected => Ok(None),
        Err(failure) => Err(failure),
    }
}

// === impl Subject ===

impl Subject {
    /// Without a name, this is the project of the current folder.
    pub(crate) async fn find(session: &Session, name: Option<&str>, access: Access) -> Result<Self, Failure> {
        let Some(name) = name else {
            return Box::pin(Folder::require(session, access)).await.map(Self::Project);
        };
        let mut candidates = Box::pin(Self::candidates(session, name, access)).await?;
        if candidates.len() > 1 {
            let choices: Vec<String> = candidates.iter().map(Self::choice).collect();
            return Err(Failure::usage(format!(
                "`{name}` is ambiguous: it can mean {}",
                choices.join(" or ")
            ))
            .hint("repeat the command with one of these names"));
        }
        match candidates.pop() {
            Some(only) => Ok(only),
            None => Err(Box::pin(unknown(session, name)).await),
        }
    }

    /// Returns all that a name can mean. `service/NAME` and `project/NAME` mean one thing each.
    pub(crate) async fn candidates(
        session: &Session,
        given: &str,
        access: Access,
    ) -> Result<Vec<Self>, Failure> {
        let folder = Folder::compose();
        let name = without_kind(given, &["project", "copilot"]);
        if name != given {
            let project = Box::pin(Project::find(session, name, folder.as_ref(), false)).await?;
            return Ok(project.map(Self::Project).into_iter().collect());
        }
        let mut services = api::services(session, &[given.to_owned()]).await?.services;
        services.retain(|service| service.status() == "ACTIVE");
        let mut project = None;
        if !given.contains('/') {
            project = Box::pin(Project::find(session, given, folder.as_ref(), !services.is_empty())).await?;
            if let Some(folder) = &folder {
                services.extend(Box::pin(folder.service(session, given, access)).await?);
            }
        }
        // A project of one service may have the name of that service.
        if let Some([only]) = project.as_ref().map(|project| project.services.as_slice()) {
            services.retain(|service| service.service_name != only.service_name);
        }
        let services = services.into_iter().map(|service| Self::Service(Box::new(service)));
        Ok(project.map(Self::Project).into_iter().chain(services).collect())
    }

    /// Returns the service, or the only service of the project.
    pub(crate) fn only_service(&self) -> Result<&Service, Failure> {
        let project = match self {
            Self::Service(service) => return Ok(service),
            Self::Project(project) => project,
        };
        match project.require_deployed()? {
            [only] => Ok(only),
            several => {
                let names = listed(several.iter().map(Service::service_name).collect());
                Err(Failure::usage(format!("{} has several services", project.name))
                    .hint(format!("name one of them: {names}")))
            }
        }
    }

    fn choice(&self) -> String {
        match self {
            Self::Project(project) => format!("`project/{}`", project.name),
            Self::Service(service) => format!("`service/{}`", service.service_name()),
        }
    }
}

// === impl Project ===

impl Project {
    /// `is_service` spares the search for a stack, which reads every service of the cluster.
    async fn find(
        session: &Session,
        name: &str,
        folder: Option<&Folder>,
        is_service: bool,
    ) -> Result<Option<Self>, Failure> {
        let released = released_as(session, name).await?;
        let is_copilot = released.as_ref().is_some_and(|key| key.starts_with("copilot/"));
        let mut services = match deployed::of_project(session, &[name], Vec::new()).await {
            Err(failure) if is_service && failure.is("AccessDeniedException") => Vec::new(),
            listed => listed?,
        };
        let kind_in =
            |service: &Service| memberships(service).find(|(_, own)| *own == name).map(|(kind, _)| kind);
        if is_copilot || (!is_service && services.iter().all(|service| kind_in(service).is_none())) {
            services = deployed::services(session).await?;
        }
        let kind = match services.iter().filter_map(kind_in).min_by_key(|kind| *kind == Kind::Stack) {
            Some(kind) => kind,
            None if is_copilot => Kind::Copilot,
            // Its services are gone, but `down --volumes` and `rollback` still have work to do.
            None if released.is_some_and(|key| !key.starts_with("service/")) => Kind::Compose,
            None => return Ok(None),
        };
        services.retain(|service| kind_in(service) == Some(kind));
        services.sort_by(|one, other| one.service_name.cmp(&other.service_name));
        let written = services.first().and_then(|service| tag(&service.tags, PROJECT));
        let name = written.unwrap_or(name).to_owned();
        let is_here = kind == Kind::Compose && folder.is_some_and(|folder| folder.project.name == name);
        Ok(Some(Self { name, kind, services, is_here }))
    }

    pub(crate) fn require_deployed(&self) -> Result<&[Service], Failure> {
        if self.services.is_empty() {
            return Err(Failure::rejected(format!("project {} has no deployed service", self.name)));
        }
        Ok(&self.services)
    }
}

async fn unknown(session: &Session, name: &str) -> Failure {
    let failure = Failure::rejected(format!(
        "there is no project or service `{name}` in cluster {}",
        short(&session.cluster)
    ));
    let services = deployed::services(session).await.unwrap_or_default();
    let projects = services.iter().flat_map(memberships).map(|(_, project)| project);
    let meant = did_you_mean(short(name), projects.chain(services.iter().map(Service::service_name)));
    failure.hint(meant.unwrap_or_else(|| overview(&services)))
}

/// Names the projects, and the services outside them.
fn overview(services: &[Service]) -> String {
    if services.is_empty() {
        return "nothing is deployed there; `berth compose up` or `berth up` deploys".to_owned();
    }
    let names = services
        .iter()
        .map(|service| owner(service).map_or_else(|| service.service_name(), |(_, name)| name));
    format!("the cluster has {}", listed(names.collect()))
}

fn listed(names: BTreeSet<&str>) -> String {
    let shown = Vec::from_iter(names.iter().copied().take(LISTED)).join(", ");
    match names.len().saturating_sub(LISTED) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
