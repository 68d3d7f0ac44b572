//! Sets `berth:host-access` for calls that enter a workload with host access, or change what it runs or reads.
//!
//! [`Needs::run`] sets the key for calls that name a task definition.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as ecs;
use berth_state::ecr::view::resolve;
use berth_state::ecs::view::name;
use berth_state::schedules::view as jobs;
use berth_state::state::{State, View};
use berth_types::core::id::{ClusterName, Region, ServiceKey, TaskDefinitionKey};
use berth_types::ecr::name::{LocalImage, Reference};
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task_definition::TaskDefinitionStatus;
use berth_types::schedules::JobKey;
use berth_types::volume;
use berth_validation::secretsmanager::reference::{FILES, Source};

use super::workload::read_permission;
use super::{Needs, Workload, resources};

pub(super) const KEY: &str = "berth:host-access";

/// The actions that choose the content of a secret, parameter or object. In a container, that content is a file or an
/// environment variable, and either can run code.
pub(super) const WRITES: [&str; 7] = [
    "s3:PutObject",
    "secretsmanager:CreateSecret",
    "secretsmanager:PutSecretValue",
    "secretsmanager:UpdateSecret",
    "secretsmanager:UpdateSecretVersionStage",
    "ssm:LabelParameterVersion",
    "ssm:PutParameter",
];

/// Returns whether a workload with host access, in any region, reads this secret, parameter or object when it starts.
pub(super) fn is_input(arn: &str, deployment: &View) -> bool {
    deployment.every_region().any(|region| {
        let home = deployment.in_region(Some(&Region::new(&region.scope().region)));
        let is_fallback = |object: &str| {
            let path = object.splitn(6, ':').nth(5).unwrap_or_default();
            resources::parameter(&format!("{FILES}/{path}"), region).arn == arn
        };
        in_use(region).flat_map(Workload::sources).any(|source| {
            read_permission(&source, &home, deployment).1.arn == arn
                || matches!(source, Source::Object(object) if is_fallback(object))
        })
    })
}

/// Returns whether a task definition mounts a shared Docker volume that another one defines with driver options. Docker
/// finds a volume by its name, so it keeps the host path that those options gave it.
pub(super) fn borrows_volume(definition: &ecs::TaskDefinition, view: &State) -> bool {
    let names: BTreeSet<&str> = shared_volumes(definition).map(|(name, _)| name).collect();
    let mut defined = view.task_definitions().flat_map(|it| shared_volumes(&it.definition));
    !names.is_empty() && defined.any(|(name, has_options)| has_options && names.contains(name))
}

/// Returns the name of each shared Docker volume, and whether it has driver options.
fn shared_volumes(definition: &ecs::TaskDefinition) -> impl Iterator<Item = (&str, bool)> {
    definition.volumes.iter().filter_map(|volume| {
        let docker =
            volume.docker_volume_configuration.as_ref().filter(|it| it.scope() == ecs::Scope::Shared)?;
        Some((volume.name(), !docker.driver_opts.is_empty()))
    })
}

/// Returns the workloads with host access that run or are about to: those of services, hooks, jobs and tasks, and the
/// latest revision of each family.
fn in_use(view: &State) -> impl Iterator<Item = Workload<'_>> {
    let latest = view.families_after(None).filter_map(|family| {
        view.family(family).rfind(|it| it.status == TaskDefinitionStatus::Active).map(|it| &it.key)
    });
    let mut keys: BTreeSet<&TaskDefinitionKey> = latest.collect();
    for service in view.services().filter(|it| it.status == ServiceStatus::Active) {
        let hooks = service.spec.deployment_configuration.iter().flat_map(|it| &it.lifecycle_hooks);
        keys.extend(of_service(service).chain(hooks.filter_map(|hook| named(hook.hook_target_arn(), view))));
    }
    keys.extend(jobs::keys(view).iter().flat_map(|job| of_job(job, view)));
    keys.extend(view.tasks().filter(|task| !task.is_stopped()).map(|task| &task.definition));
    keys.into_iter().filter_map(move |key| with_access(key, view))
}

fn with_access<'a>(key: &TaskDefinitionKey, view: &'a State) -> Option<Workload<'a>> {
    let workload = Workload::of(&view.task_definition(key)?.definition);
    workload.has_host_access().then_some(workload)
}

fn named<'a>(reference: &str, view: &'a State) -> Option<&'a TaskDefinitionKey> {
    Some(&name::task_definition(reference, view).ok()??.key)
}

fn of_service(service: &Service) -> impl Iterator<Item = &TaskDefinitionKey> {
    let live = service.deployments.iter().chain(service.task_sets.iter().map(|set| &set.deployment));
    live.map(|deployment| &deployment.task_definition)
}

fn of_job<'a>(key: &JobKey, view: &'a State) -> Vec<&'a TaskDefinitionKey> {
    let targets = jobs::job(key, view).into_iter().flat_map(|job| job.targets);
    targets.filter_map(|(_, target)| named(&jobs::definition_of(target)?, view)).collect()
}

// === impl Needs ===

impl Needs<'_> {
    /// Declares that the request runs a command in a task, copies its files or connects to its ports.
    pub(crate) fn enter_task(&mut self, cluster: &str, reference: &str) {
        let view = self.view;
        let task = resources::task_id(cluster, reference, view).and_then(|(_, id)| view.task(id));
        self.reach(task.map(|task| &task.definition));
    }

    /// Declares that the request opens a way into a service's tasks, or chooses their hosts.
    pub(crate) fn enter_service(&mut self, key: Option<&ServiceKey>) {
        let view = self.view;
        self.reach(key.and_then(|key| view.service(key)).into_iter().flat_map(|service| of_service(service)));
    }

    /// Declares that the request starts a job's tasks.
    pub(crate) fn start_job(&mut self, key: &JobKey) {
        self.reach(of_job(key, self.view));
    }

    /// Declares that the request reads, replaces or moves the content of a persistent volume.
    pub(crate) fn enter_volume(&mut self, cluster: &ClusterName, name: &str) {
        let view = self.view;
        // A restore can create the volume. It then has the source that a task definition gives it.
        let sources: Vec<&volume::Source> = match view.volume(cluster, name) {
            Some(volume) => vec![&volume.source],
            None => {
                let claims = view.task_definitions().flat_map(|it| &it.facts.volumes);
                claims.filter(|claim| claim.name == name).map(|claim| &claim.source).collect()
            }
        };
        let mut mounted = in_use(view).flat_map(|it| &it.definition.volumes).filter_map(volume::Source::of);
        let is_on_host = sources.iter().any(|source| !matches!(source, volume::Source::Docker(_)));
        self.host_access_if(is_on_host || mounted.any(|source| sources.contains(&&source)));
    }

    /// Declares that the request points a tag at an image.
    pub(crate) fn move_tag(&mut self, repository: &str, tag: &str) {
        let view = self.view;
        let image =
            LocalImage { repository: repository.to_owned(), reference: Reference::Tag(tag.to_owned()) };
        let mut containers = in_use(view).flat_map(|it| &it.definition.container_definitions);
        self.host_access_if(containers.any(|it| resolve(it.image(), view).as_ref() == Some(&image)));
    }

    pub(super) fn host_access_if(&mut self, has_access: bool) {
        self.add_key(KEY, has_access.then_some(true));
    }

    fn reach<'k>(&mut self, keys: impl IntoIterator<Item = &'k TaskDefinitionKey>) {
        let view = self.view;
        let mut found = keys.into_iter().filter_map(|key| view.task_definition(key));
        self.host_access_if(found.any(|it| {
            Workload::of(&it.definition).has_host_access() || borrows_volume(&it.definition, view)
        }));
    }
}
