//! Lists what the next task of each service would need, and checks the part that the state can answer.

use std::collections::BTreeMap;

use berth_planners::ecs::image_check::{Origin, Subject};
use berth_proto::ecs::v1::{ContainerDefinition, DockerPullPolicy};
use berth_state::ecr::view::resolve;
use berth_state::secretsmanager::view::registry_login;
use berth_state::state::{RegionView, View};
use berth_types::core::id::{DeploymentId, Region, ServiceKey};
use berth_types::ecs::service::obstacle::{
    ImageFault, Obstacle, ObstacleCause, RegistryLogin, UnavailableImage,
};
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::Task;
use berth_types::ecs::task_definition::TaskDefinition;
use berth_validation::secretsmanager::find;

use super::{ImageCause, Missing, WantedImage, is_in_builtin_registry, references};
use crate::api::handlers::Shared;

/// What the next task of one service needs.
pub(super) struct Needs {
    pub(super) region: Option<Region>,
    pub(super) service: ServiceKey,
    pub(super) deployment: DeploymentId,
    /// What is known to be missing without asking a host.
    pub(super) obstacle: Option<Obstacle>,
    /// The images that only a host can check, each with the name of its container.
    pub(super) images: Vec<(String, Subject)>,
}

/// The version of a service that is checked: the one that runs, and otherwise the newest.
pub(super) struct Version<'a> {
    service: &'a Service,
    deployment: DeploymentId,
    pub(super) definition: &'a TaskDefinition,
    digests: Option<&'a BTreeMap<String, String>>,
    task: Option<&'a Task>,
}

pub(super) fn all(shared: &Shared, whole: &View) -> Vec<Needs> {
    let mut all = Vec::new();
    for state in whole.every_region() {
        let view = whole.in_region(state.region());
        for service in view.services().filter(|service| service.status == ServiceStatus::Active) {
            all.extend(Version::of(&view, service).map(|version| version.needs(shared, whole, &view)));
        }
    }
    all
}

// === impl Version ===

impl<'a> Version<'a> {
    /// Returns `None` for a service that is to have no task.
    pub(super) fn of(view: &'a RegionView, service: &'a Service) -> Option<Self> {
        let primary = service.primary().map(|primary| primary.id);
        let running = view.tasks_of(&service.key).filter(|task| task.is_running());
        let task = running.max_by_key(|task| task.deployment() == primary).map(AsRef::as_ref);
        if task.is_none() && service.desired_count == 0 && !view.autoscaling().is_asleep(&service.key) {
            return None;
        }
        let id = task.and_then(Task::deployment).or(primary)?;
        let deployment = service.deployments.iter().find(|deployment| deployment.id == id)?;
        Some(Self {
            service,
            deployment: id,
            definition: view.task_definition(&deployment.task_definition)?,
            digests: service.records.revisions.get(&id).map(|revision| &revision.images),
            task,
        })
    }

    pub(super) fn images(&self) -> impl Iterator<Item = WantedImage<'a>> {
        self.definition.definition.container_definitions.iter().map(|container| WantedImage {
            service: &self.service.key,
            definition: &self.definition.definition,
            container,
            digest: self.digests.and_then(|digests| digests.get(container.name())).map(String::as_str),
        })
    }

    /// Returns `None` for an image that has never run, because its deployment reports what is wrong with it.
    pub(super) fn origin(&self, wanted: WantedImage<'_>) -> Option<Origin> {
        let mut observed = self.task.iter().flat_map(|task| &task.observed.containers);
        let observed = observed.find(|observed| observed.name == wanted.container.name());
        let policy = wanted.container.docker_options.as_ref().map(|options| options.pull_policy());
        let has_digest = wanted.reference().contains('@')
            || observed.is_some_and(|observed| !observed.image_digest.is_empty());
        match policy {
            Some(DockerPullPolicy::Never) => observed.map(|_| Origin::Host),
            _ if has_digest => Some(Origin::Registry),
            _ => observed.map(|_| Origin::HostOrRegistry),
        }
    }

    fn needs(&self, shared: &Shared, whole: &View, view: &RegionView) -> Needs {
        let mut needs = Needs {
            region: view.region().cloned(),
            service: self.service.key.clone(),
            deployment: self.deployment,
            obstacle: self.missing_secret(shared, whole, view),
            images: Vec::new(),
        };
        for wanted in self.images() {
            let Some(origin) = self.origin(wanted) else { continue };
            let reference = wanted.reference();
            match resolve(&reference, view) {
                Some(local) if is_in_builtin_registry(&local, view) => {}
                Some(_) => {
                    needs.obstacle = needs.obstacle.or_else(|| Some(self.missing_builtin_image(reference)))
                }
                None => {
                    let login = self.login(wanted.container, whole, view);
                    let cluster = self.service.key.cluster.clone();
                    let subject = Subject { region: needs.region.clone(), cluster, reference, login, origin };
                    needs.images.push((wanted.container.name().to_owned(), subject));
                }
            }
        }
        needs
    }

    fn missing_secret(&self, shared: &Shared, whole: &View, view: &RegionView) -> Option<Obstacle> {
        let (detail, cure) = match references::missing(whole, view, &self.definition.definition) {
            Some(missing) => (missing.to_string(), missing.cure()),
            // Permissions and the keys of a JSON secret are checked for a task.
            None => (shared.check_secrets(self.task?, self.definition, whole, view).err()?, String::new()),
        };
        Some(Obstacle { deployment: self.deployment, cause: ObstacleCause::Secret { cure }, detail })
    }

    fn missing_builtin_image(&self, reference: String) -> Obstacle {
        let missing = Missing::Image { image: reference.clone(), cause: ImageCause::NotInBuiltinRegistry };
        let image = UnavailableImage { reference, login: None, host: None, fault: ImageFault::Gone };
        Obstacle {
            deployment: self.deployment,
            cause: ObstacleCause::Image(image),
            detail: missing.to_string(),
        }
    }

    fn login(
        &self,
        container: &ContainerDefinition,
        whole: &View,
        view: &RegionView,
    ) -> Option<RegistryLogin> {
        let own = container.repository_credentials.as_ref().map(|own| own.credentials_parameter());
        let name =
            own.or_else(|| registry_login(view, self.service.key.cluster.as_str(), container.image()))?;
        let region = whole.region_of_reference(name, view);
        let secret = find(name, &region).ok();
        let current = secret.and_then(|secret| secret.version(None, None));
        Some(RegistryLogin {
            secret: secret.map_or(name, |secret| &secret.name).to_owned(),
            version: current.map(|version| version.id.clone()).unwrap_or_default(),
            is_of_container: own.is_some(),
        })
    }
}
