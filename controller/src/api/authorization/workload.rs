//! The extra permissions that a request needs if it runs containers: to use their roles and secrets, and to give them
//! access to the host.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as ecs;
use berth_state::ecs::view::name;
use berth_state::state::{RegionView, View};
use berth_types::access::role_name;
use berth_types::core::id::Region;
use berth_types::ecs::task_definition::router_file;
use berth_types::iam::access_key::Role;
use berth_validation::secretsmanager::reference::Source;

use super::host_access::{self, borrows_volume};
use super::needs::Rule;
use super::{Needs, Resource, resources};
use crate::limits::AUTHORIZATION_CHECKS;

/// The service principal under which tasks assume their roles.
pub(super) const TASKS: &str = "ecs-tasks.amazonaws.com";

/// A task definition, which need not be registered, together with a task's overrides.
#[derive(Clone, Copy)]
pub(crate) struct Workload<'a> {
    pub(crate) definition: &'a ecs::TaskDefinition,
    pub(crate) overrides: Option<&'a ecs::TaskOverride>,
}

// === impl Workload ===

impl<'a> Workload<'a> {
    pub(crate) fn of(definition: &'a ecs::TaskDefinition) -> Self {
        Self { definition, overrides: None }
    }

    fn task_role(self) -> Option<&'a str> {
        chosen(self.overrides.map(ecs::TaskOverride::task_role_arn), self.definition.task_role_arn())
    }

    pub(crate) fn execution_role(self) -> Option<&'a str> {
        chosen(
            self.overrides.map(ecs::TaskOverride::execution_role_arn),
            self.definition.execution_role_arn(),
        )
    }

    fn roles(self) -> impl Iterator<Item = &'a str> {
        self.task_role().into_iter().chain(self.execution_role())
    }

    /// Returns the secrets, parameters and environment files that are fetched when the workload's containers start.
    pub(super) fn sources(self) -> impl Iterator<Item = Source<'a>> {
        let own = self.definition.container_definitions.iter().flat_map(|container| {
            let options = container.log_configuration.iter().flat_map(|log| &log.secret_options);
            let values = container.secrets.iter().chain(options).map(|it| Source::of_value(it.value_from()));
            let registry = container.repository_credentials.iter().map(|it| it.credentials_parameter());
            let files = container.docker_options.iter().flat_map(|options| &options.files);
            let ids = files.flat_map(|file| &file.secret_ids).map(String::as_str);
            let archives = container.docker_options.iter().flat_map(|options| &options.archives);
            let ids = ids.chain(archives.map(ecs::DockerArchive::secret_id));
            let environment = container.environment_files.iter().map(|file| Source::of_file(file.value()));
            let router = router_file(container).map(Source::of_file);
            values.chain(registry.chain(ids).map(Source::of_credentials)).chain(environment).chain(router)
        });
        let changes = self.overrides.into_iter().flat_map(|overrides| &overrides.container_overrides);
        own.chain(
            changes.flat_map(|change| &change.environment_files).map(|file| Source::of_file(file.value())),
        )
    }

    fn is_privileged(self) -> bool {
        self.definition.container_definitions.iter().any(ecs::ContainerDefinition::privileged)
    }

    /// Returns whether the workload's containers are less isolated from the host than with Docker's defaults.
    pub(super) fn has_host_access(self) -> bool {
        let definition = self.definition;
        definition.network_mode() == ecs::NetworkMode::Host
            || definition.pid_mode() == ecs::PidMode::Host
            || definition.ipc_mode() == ecs::IpcMode::Host
            || definition.volumes.iter().any(mounts_host)
            || definition.container_definitions.iter().any(reaches_host)
    }
}

fn chosen<'a>(overridden: Option<&'a str>, own: &'a str) -> Option<&'a str> {
    overridden.into_iter().chain([own]).find(|role| !role.is_empty())
}

/// Returns whether a volume can expose host files. Driver options count, because they can bind-mount any host path.
fn mounts_host(volume: &ecs::Volume) -> bool {
    volume.host.as_ref().is_some_and(|host| !host.source_path().is_empty())
        || volume.docker_volume_configuration.as_ref().is_some_and(|docker| !docker.driver_opts.is_empty())
}

fn reaches_host(container: &ecs::ContainerDefinition) -> bool {
    let weakens = |options: &[String]| options.iter().any(|option| !option.starts_with("no-new-privileges"));
    let by_linux = |linux: &ecs::LinuxParameters| {
        !linux.devices.is_empty() || linux.capabilities.as_ref().is_some_and(|it| !it.add.is_empty())
    };
    let by_docker = |docker: &ecs::DockerOptions| {
        !docker.cap_add.is_empty()
            || !docker.device_cgroup_rules.is_empty()
            || weakens(&docker.security_options)
            || docker.host_uts()
            || docker.host_users()
            || docker.host_cgroups()
    };
    container.privileged()
        || weakens(&container.docker_security_options)
        || container.linux_parameters.as_ref().is_some_and(by_linux)
        || container.docker_options.as_ref().is_some_and(by_docker)
}

/// Returns the IAM action and resource that ECS requires for reading a secret, parameter or environment file.
pub(super) fn read_permission(
    source: &Source<'_>,
    home: &RegionView,
    deployment: &View,
) -> (&'static str, Resource) {
    match source {
        Source::Secret(id) => (
            "secretsmanager:GetSecretValue",
            resources::secret(id, &deployment.region_of_reference(id, home)),
        ),
        Source::Parameter(id) => {
            ("ssm:GetParameters", resources::parameter(id, &deployment.region_of_reference(id, home)))
        }
        // An ARN that matches no S3 object is later read as an SSM parameter, so authorise it without any bucket
        // policy.
        Source::Object(arn) => match berth_state::s3::view::locate(arn, deployment) {
            Some(found) => ("s3:GetObject", resources::object(found.bucket_name, found.key, deployment)),
            None => ("s3:GetObject", Resource::new(*arn)),
        },
    }
}

// === impl Needs ===

impl Needs<'_> {
    /// Requires the permissions to run a registered task definition. If it does not exist, the handler rejects the
    /// request.
    pub(crate) fn run_definition(&mut self, reference: &str, overrides: Option<&ecs::TaskOverride>) {
        let view = self.view;
        self.key("ecs:task-definition", resources::definition(reference, view).arn);
        if let Ok(Some(found)) = name::task_definition(reference, view) {
            self.run(Workload { definition: &found.definition, overrides });
        }
    }

    /// Requires the permissions to register or run a workload.
    ///
    /// The caller must be allowed to pass the workload's roles. If there is no execution role, the caller must itself
    /// be allowed to read the workload's secrets.
    pub(crate) fn run(&mut self, workload: Workload<'_>) {
        self.key("ecs:privileged", workload.is_privileged());
        self.size_keys(workload);
        self.key(host_access::KEY, workload.has_host_access());
        self.host_access_if(borrows_volume(workload.definition, self.view));
        let shared = workload.definition.volumes.iter().filter(|volume| {
            let docker = volume.docker_volume_configuration.as_ref();
            docker.is_some_and(|docker| docker.scope() == ecs::Scope::Shared)
        });
        self.keys("berth:shared-volumes", shared.map(ecs::Volume::name));
        for role in workload.roles() {
            let resource = resources::role(role, self.deployment).key("iam:PassedToService", TASKS);
            self.push("iam:PassRole", resource, Rule::PassToTasks(role_name(role).to_owned()));
        }
        if self.principal.role != Role::Admin && workload.execution_role().is_none() {
            for source in workload.sources().take(AUTHORIZATION_CHECKS + 1) {
                let (action, resource) = read_permission(&source, self.view, self.deployment);
                self.push(action, resource, Rule::Delegated);
            }
        }
        self.prevent_escalation(workload);
    }

    /// Like [`Self::run`], for a further workload of the request, which must not change the request's condition keys.
    pub(crate) fn run_also(&mut self, workload: Workload<'_>, resource: Resource) {
        let own_keys = self.keys.len();
        let own = (self.added.clone(), self.implied.clone());
        self.run(workload);
        (self.added, self.implied) = own;
        self.host_access_if(borrows_volume(workload.definition, self.view));
        let keys = self.keys.split_off(own_keys);
        let resource = resource.with_size_of(workload);
        let resource = resource.key("ecs:privileged", workload.is_privileged().to_string());
        let resource = resource.key(host_access::KEY, workload.has_host_access().to_string());
        for (_, volumes) in keys.iter().filter(|(name, _)| name == "berth:shared-volumes") {
            self.on_each(volumes, |volume| resource.clone().key("berth:shared-volumes", volume.as_str()));
        }
        self.on(resource);
    }

    /// Prevents privilege escalation by a task whose role has no policy. Such a task may run a workload only if it
    /// already has the workload's roles, secrets and host access.
    pub(crate) fn prevent_escalation(&mut self, workload: Workload<'_>) {
        let Some(caller) = &self.principal.task else { return };
        let (view, deployment) = (self.view, self.deployment);
        let home = deployment.in_region(caller.region.as_deref().map(Region::new).as_ref());
        let task = caller.task_id.parse().ok().and_then(|id| home.task(id));
        let definition = task.and_then(|task| home.task_definition(&task.definition));
        let unknown = ecs::TaskDefinition::default();
        let own = Workload {
            definition: definition.map_or(&unknown, |definition| &*definition.definition),
            overrides: task.and_then(|task| task.overrides.as_deref()),
        };
        let is_other = |role: Option<&str>, own: Option<&str>| role.map(role_name) != own.map(role_name);
        let roles =
            [(workload.task_role(), own.task_role()), (workload.execution_role(), own.execution_role())];
        for role in roles.into_iter().filter_map(|(role, own)| role.filter(|_| is_other(role, own))) {
            self.push("iam:PassRole", resources::role(role, deployment), Rule::Foreign("use other roles"));
        }
        let readable: BTreeSet<String> =
            own.sources().map(|it| read_permission(&it, &home, deployment).1.arn).collect();
        for source in workload.sources().take(AUTHORIZATION_CHECKS + 1) {
            let (action, resource) = read_permission(&source, view, deployment);
            if !readable.contains(&resource.arn) {
                self.push(
                    action,
                    resource,
                    Rule::Foreign("use secrets that its own task definition does not use"),
                );
            }
        }
        if workload.has_host_access() && !own.has_host_access() {
            let action = format!("ecs:{}", self.operation());
            self.push(
                &action,
                Resource::any(),
                Rule::Foreign("use a task definition with access to the host"),
            );
        }
    }
}
