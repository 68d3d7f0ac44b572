//! The desired state that a release deploys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use berth_proto::admin::v1::{ProjectContent, ProjectService, ReleaseOptions, ReleaseService, ServiceGoal};
use berth_proto::ecs::v1 as ecs;

#[derive(Clone, Debug, Default)]
pub struct Desired {
    /// The project. Its resources are tagged with this name, so that later releases recognise them.
    pub name: String,
    pub content: ProjectContent,
    pub options: ReleaseOptions,
    /// A rollback runs no migration.
    pub is_rollback: bool,
    /// What the services of a rollback return to, whatever their task definitions in `content` say.
    pub revisions: BTreeMap<String, Revision>,
}

#[derive(Clone, Debug)]
pub struct Revision {
    /// The ARN of a registered task definition.
    pub task_definition: String,
    /// The digest of each container's image, as far as it is known.
    pub images: BTreeMap<String, String>,
}

pub(crate) trait Requested {
    fn request(&self) -> &ecs::CreateServiceRequest;

    fn name(&self) -> &str {
        self.request().service_name()
    }

    fn family(&self) -> &str {
        self.request().task_definition().split(':').next().unwrap_or_default()
    }
}

impl Requested for ProjectService {
    fn request(&self) -> &ecs::CreateServiceRequest {
        static EMPTY: LazyLock<ecs::CreateServiceRequest> = LazyLock::new(Default::default);
        self.request.as_ref().unwrap_or(&EMPTY)
    }
}

// === impl Desired ===

impl Desired {
    pub(crate) fn compose_project(&self) -> Option<&str> {
        Some(self.content.compose_project.as_str()).filter(|it| !it.is_empty())
    }

    pub(crate) fn is_one_off(&self, service: &ProjectService) -> bool {
        service.name() == self.options.one_off_service
    }

    pub(crate) fn service_names(&self) -> Vec<String> {
        self.content.services.iter().map(|it| it.name().to_owned()).collect()
    }

    /// Returns the secret and the size of each archive that the task definitions mount.
    pub(crate) fn archives(&self) -> BTreeMap<&str, i64> {
        let containers = self.content.task_definitions.iter().flat_map(|it| &it.container_definitions);
        let archives = containers.flat_map(|it| &it.docker_options).flat_map(|it| &it.archives);
        let all = archives.map(|it| (it.secret_id(), it.size_bytes()));
        all.filter(|(name, _)| self.content.archives.iter().any(|it| it == name)).collect()
    }

    /// Returns the name under which a service's task definition is looked up.
    pub(crate) fn reference_of<'a>(&'a self, service: &'a ProjectService) -> &'a str {
        let revision = self.revisions.get(service.name());
        revision.map_or_else(|| service.request().task_definition(), |revision| &revision.task_definition)
    }

    /// Returns a service's task definition, if the content has it.
    pub(crate) fn definition_of(
        &self,
        service: &ProjectService,
    ) -> Option<&ecs::RegisterTaskDefinitionRequest> {
        self.content
            .task_definitions
            .iter()
            .find(|definition| definition.family() == self.reference_of(service))
    }

    pub(crate) fn migration_jobs(&self) -> Vec<&ProjectService> {
        let names = migration_jobs(&self.content);
        let services = self.content.services.iter();
        services.filter(|service| names.contains(service.name()) && !self.is_one_off(service)).collect()
    }

    /// Returns what each service must reach for the release to succeed.
    pub(crate) fn goals(&self) -> Vec<ReleaseService> {
        let dependencies = || self.content.services.iter().flat_map(|service| &service.depends_on);
        let needed: BTreeSet<&str> = dependencies().map(|dependency| dependency.service.as_str()).collect();
        let required = dependencies().filter(|dependency| !dependency.is_optional);
        let required: BTreeSet<&str> = required.map(|dependency| dependency.service.as_str()).collect();
        let migrations = migration_jobs(&self.content);
        let goal = |service: &ProjectService| match (service.one_shot, service.name()) {
            _ if self.is_one_off(service) => ServiceGoal::Unspecified,
            (true, name) if needed.contains(name) && !required.contains(name) => ServiceGoal::Unspecified,
            (true, name) if migrations.contains(name) => ServiceGoal::Completed,
            (true, _) => ServiceGoal::Settled,
            // Compose services have a long grace period, so their deployment would not notice a failing check.
            (false, _) if self.compose_project().is_some() => ServiceGoal::Healthy,
            (false, _) => ServiceGoal::Stable,
        };
        let with_goal = |service: &ProjectService| ReleaseService {
            name: service.name().to_owned(),
            goal: goal(service).into(),
            ..Default::default()
        };
        self.content.services.iter().map(with_goal).collect()
    }
}

/// Returns the names of the jobs that other services wait for.
pub(crate) fn migration_jobs(content: &ProjectContent) -> BTreeSet<&str> {
    let dependencies = content.services.iter().flat_map(|service| &service.depends_on);
    let awaited = dependencies.filter(|dependency| dependency.goal() == ServiceGoal::Completed);
    let declared = content.services.iter().filter(|service| service.is_migration);
    awaited.map(|dependency| dependency.service.as_str()).chain(declared.map(ProjectService::name)).collect()
}
