//! The desired state that a release deploys.

use std::sync::LazyLock;

use berth_proto::admin::v1::{ProjectContent, ProjectService, ReleaseOptions, ReleaseService, ServiceGoal};
use berth_proto::ecs::v1 as ecs;

#[derive(Clone, Debug, Default)]
pub struct Desired {
    /// The project. Its resources are tagged with this name, so that later releases recognise them.
    pub name: String,
    pub content: ProjectContent,
    pub options: ReleaseOptions,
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
    pub(crate) fn archives(&self) -> std::collections::BTreeMap<&str, i64> {
        let containers = self.content.task_definitions.iter().flat_map(|it| &it.container_definitions);
        let archives = containers.flat_map(|it| &it.docker_options).flat_map(|it| &it.archives);
        let all = archives.map(|it| (it.secret_id(), it.size_bytes()));
        all.filter(|(name, _)| self.content.archives.iter().any(|it| it == name)).collect()
    }

    /// Returns what each service must reach for the release to succeed.
    pub(crate) fn goals(&self) -> Vec<ReleaseService> {
        let all = &self.content.services;
        let goal = |service: &ProjectService| {
            let needs = || all.iter().flat_map(|it| &it.depends_on).filter(|it| it.service == service.name());
            match service.one_shot {
                _ if self.is_one_off(service) => ServiceGoal::Unspecified,
                true if needs().next().is_some() && needs().all(|it| it.is_optional) => {
                    ServiceGoal::Unspecified
                }
                true if needs().any(|it| it.goal() == ServiceGoal::Completed) => ServiceGoal::Completed,
                true => ServiceGoal::Settled,
                // Compose services have a long grace period, so their deployment would not notice a failing check.
                false if self.compose_project().is_some() => ServiceGoal::Healthy,
                false => ServiceGoal::Stable,
            }
        };
        all.iter()
            .map(|it| ReleaseService {
                name: it.name().to_owned(),
                goal: goal(it).into(),
                ..Default::default()
            })
            .collect()
    }
}
