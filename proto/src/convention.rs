//! How Berth expresses its own concepts in AWS's messages. Clients and controllers must agree on these.

pub mod definition;
pub mod page;
pub mod phrase;

use std::path::Path;

use prost_types::value::Kind;
use prost_types::{ListValue, Struct, Value};

use crate::ecs::v1 as ecs;
use crate::elb::v2::{LoadBalancer, LoadBalancerAddress};

/// The name of an Express service's primary container.
pub const MAIN: &str = "Main";
/// The tag that gives a resource to a cluster, so that a key which is limited to the cluster may change it.
pub const CLUSTER_TAG: &str = "berth:cluster";
/// The Docker label that, with the value `true`, runs the HEALTHCHECK of a container's image if it has no other check.
pub const IMAGE_HEALTH_LABEL: &str = "berth.image-health-check";
/// The attribute of container instances whose agent can check for an image without pulling it.
pub const IMAGE_CHECKS: &str = "berth.capability.image-checks";
/// The tags with which Copilot marks its stacks.
pub const APPLICATION_TAG: &str = "copilot-application";
pub const ENVIRONMENT_TAG: &str = "copilot-environment";
pub const SERVICE_TAG: &str = "copilot-service";
/// The logical id of the nested stack of Copilot's addons.
pub const ADDONS_STACK: &str = "AddonsStack";
/// The default health check grace period of an exposed service. `berth up` has the same default.
pub const GRACE_PERIOD_SECONDS: i32 = 120;
/// The health check grace period of Compose services. It is long because Compose never replaces an unhealthy container,
/// so files give no hint of how long startup may take.
pub const COMPOSE_GRACE_PERIOD_SECONDS: i32 = 3_600;
/// The default time limit of a release command.
pub const RELEASE_MINUTES: i32 = 30;
/// Ends the family of a service's one-off tasks. In the service's own family, schedules would pick up their revisions.
pub const ONE_OFF_SUFFIX: &str = "--run";
/// The services of one project. Clients refuse a larger one before they convert or build anything.
pub const PROJECT_SERVICES: usize = 500;
/// The request metadata that limits ListServices or DescribeStacks to a project, so that its cost follows its own size.
pub const PROJECT_FILTER: &str = "berth-project";

/// The text with which Elastic Load Balancing, and therefore a proxy, reports a health check that got no response in time.
/// A report has no other field for the cause.
pub const CHECK_TIMED_OUT: &str = "Request timed out";

/// The start of the error for a dashboard that does not exist. Alarms have the same code, so only the message tells.
pub const DASHBOARD_NOT_FOUND: &str = "Dashboard ";

/// The text with which Elastic Load Balancing, and therefore a proxy, reports a health check that got the wrong status.
pub mod unexpected_status {
    const PREFIX: &str = "Health checks failed with these codes: [";

    pub fn text(status: u32) -> String {
        format!("{PREFIX}{status}]")
    }

    pub fn parse(text: &str) -> Option<u32> {
        text.strip_prefix(PREFIX)?.strip_suffix(']')?.parse().ok()
    }
}

/// Returns whether a volume passes the filter `related_to` of DescribeVolumes.
pub fn is_related(name: &str, source: &str, related_to: &[String]) -> bool {
    // Each term is compared with every volume of the cluster.
    const MAX_TERMS: usize = 1_000;
    let overlaps = |path: &Path| Path::new(source).starts_with(path) || path.starts_with(source);
    !(1..=MAX_TERMS).contains(&related_to.len())
        || related_to.iter().any(|term| name.starts_with(term) || overlaps(Path::new(term)))
}

/// Returns the host of the registry that an image is pulled from.
pub fn registry_of(image: &str) -> &str {
    match image.split_once('/') {
        Some(("index.docker.io" | "registry-1.docker.io", _)) | None => "docker.io",
        Some((first, _)) if first.contains(['.', ':']) || first == "localhost" => first,
        Some(_) => "docker.io",
    }
}

/// Replaces an image reference's tag with `digest`, because the tag may since have moved to another image.
pub fn pinned_image(image: &str, digest: &str) -> String {
    let name = image.split('@').next().unwrap_or(image);
    // A colon before the last slash belongs to the port of the registry.
    let name = match name.rfind(':') {
        Some(at) if !name[at..].contains('/') => &name[..at],
        _ => name,
    };
    format!("{name}@{digest}")
}

/// Returns the name of the secret that holds a cluster's login for a registry. No service name has `@`, so the secrets of
/// `berth config` cannot collide with it.
pub fn login_secret(cluster: &str, registry: &str) -> String {
    format!("{cluster}/@registry/{}", registry.to_ascii_lowercase().replace(':', "_"))
}
const RELEASE_MARKER: &str = "BERTH_RELEASE";

/// A service's release command, which must succeed before a deployment starts any task.
///
/// It is a `PRE_SCALE_UP` lifecycle hook that runs the task definition being deployed, so the controllers run it for
/// every client. The variable `BERTH_RELEASE` tells it from the service's other hooks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    pub container: String,
    pub command: Vec<String>,
    pub timeout_minutes: i32,
}

/// Returns the lifecycle hooks of a service.
pub fn hooks(service: &ecs::Service) -> &[ecs::DeploymentLifecycleHook] {
    service.deployment_configuration.as_ref().map_or(&[], |it| it.lifecycle_hooks.as_slice())
}

/// Returns the service's PRIMARY deployment, which replaces all its other deployments.
pub fn primary(service: &ecs::Service) -> Option<&ecs::Deployment> {
    service.deployments.iter().find(|deployment| deployment.status() == "PRIMARY")
}

/// Returns whether a service's deployment failed and was not rolled back. Only a new one runs the release command again.
pub fn has_failed(service: &ecs::Service) -> bool {
    primary(service).is_some_and(|it| it.rollout_state() == ecs::DeploymentRolloutState::Failed)
}

/// Returns the request that registers a copy of a task definition.
pub fn copy_of(response: ecs::DescribeTaskDefinitionResponse) -> ecs::RegisterTaskDefinitionRequest {
    let (known, mut tags) = (response.task_definition.unwrap_or_default(), response.tags);
    // With the checksum, versions up to 0.6.0 would take the changed revision for that of its file.
    tags.retain(|tag| tag.key() != "berth:checksum");
    // The copy is no resource of a stack.
    tags.retain(|tag| !tag.key().starts_with("aws:") && !tag.key().starts_with("cloudformation:"));
    // Every field is named, so that a new one cannot be dropped unnoticed.
    ecs::RegisterTaskDefinitionRequest {
        family: known.family,
        task_role_arn: known.task_role_arn,
        execution_role_arn: known.execution_role_arn,
        network_mode: known.network_mode,
        container_definitions: known.container_definitions,
        volumes: known.volumes,
        placement_constraints: known.placement_constraints,
        requires_compatibilities: known.requires_compatibilities,
        cpu: known.cpu,
        memory: known.memory,
        tags,
        pid_mode: known.pid_mode,
        ipc_mode: known.ipc_mode,
        proxy_configuration: known.proxy_configuration,
        inference_accelerators: known.inference_accelerators,
        ephemeral_storage: known.ephemeral_storage,
        runtime_platform: known.runtime_platform,
        enable_fault_injection: known.enable_fault_injection,
        trusted_execution_configuration: known.trusted_execution_configuration,
        client_token: None,
        empty_fields: None,
    }
}

/// Returns the index of the named container, or else of the main one.
pub fn container(
    definition: &ecs::RegisterTaskDefinitionRequest,
    name: Option<&str>,
) -> Result<usize, String> {
    let all = &definition.container_definitions;
    if let Some(at) = all.iter().position(|it| it.name() == name.unwrap_or(MAIN)) {
        return Ok(at);
    }
    let essential: Vec<usize> = (0..all.len()).filter(|at| all[*at].essential()).collect();
    let problem = match (name, essential.as_slice()) {
        (None, [only]) => return Ok(*only),
        (None, _) => "the service has several containers".to_owned(),
        (Some(name), _) => format!("the service has no container `{name}`"),
    };
    let names: Vec<&str> = all.iter().map(ecs::ContainerDefinition::name).collect();
    Err(format!("{problem}: use `--container` with one of: {}", names.join(", ")))
}

/// Returns the name of the secret behind a service's variable. A key that is limited to the cluster may use this name.
pub fn secret_name(cluster: &str, service: &str, variable: &str) -> String {
    format!("{cluster}/{service}/{variable}")
}

/// Returns the `valueFrom` of one version of a secret.
pub fn pinned(arn: &str, version: &str) -> String {
    format!("{arn}:::{version}")
}

/// Returns the address at which clients reach a load balancer. In order of preference, this is its virtual IP, the
/// first host address to which it is restricted, or its DNS name.
pub fn address(balancer: &LoadBalancer) -> String {
    let name = balancer.host_addresses.first().map_or_else(|| balancer.dns_name(), String::as_str);
    let own = balancer.availability_zones.iter().flat_map(|zone| &zone.load_balancer_addresses).next();
    let address = own.map_or(name, LoadBalancerAddress::ip_address);
    if address.contains(':') { format!("[{address}]") } else { address.to_owned() }
}

// === impl Release ===

impl Release {
    /// Returns the release command that a hook stands for, or `None` for any other hook.
    pub fn of(hook: &ecs::DeploymentLifecycleHook) -> Option<Self> {
        let own = items(hook.hook_details.as_ref()?, "containerOverrides")?.first()?;
        items(own, "environment")?
            .iter()
            .find(|pair| member(pair, "name").and_then(text) == Some(RELEASE_MARKER))?;
        Some(Self {
            container: text(member(own, "name")?)?.to_owned(),
            command: items(own, "command")?
                .iter()
                .map(|word| text(word).map(str::to_owned))
                .collect::<Option<_>>()?,
            timeout_minutes: hook.timeout_configuration?.timeout_in_minutes(),
        })
    }

    pub fn hook(&self) -> ecs::DeploymentLifecycleHook {
        let value = |kind: Kind| Value { kind: Some(kind) };
        let word = |text: &str| value(Kind::StringValue(text.to_owned()));
        let list = |values: Vec<Value>| value(Kind::ListValue(ListValue { values }));
        let object = |fields: Vec<(&str, Value)>| {
            value(Kind::StructValue(Struct {
                fields: fields.into_iter().map(|(name, it)| (name.to_owned(), it)).collect(),
            }))
        };
        let own = object(vec![
            ("name", word(&self.container)),
            ("command", list(self.command.iter().map(|it| word(it)).collect())),
            ("environment", list(vec![object(vec![("name", word(RELEASE_MARKER)), ("value", word("1"))])])),
        ]);
        ecs::DeploymentLifecycleHook {
            hook_target_arn: Some("task-definition:target".to_owned()),
            lifecycle_stages: vec![ecs::DeploymentLifecycleHookStage::PreScaleUp.into()],
            hook_details: Some(object(vec![("containerOverrides", list(vec![own]))])),
            timeout_configuration: Some(ecs::DeploymentLifecycleHookTimeoutConfiguration {
                timeout_in_minutes: Some(self.timeout_minutes),
                action: None,
            }),
            ..Default::default()
        }
    }
}

fn member<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    if let Some(Kind::StructValue(object)) = &object.kind { object.fields.get(name) } else { None }
}

fn items<'a>(object: &'a Value, name: &str) -> Option<&'a [Value]> {
    if let Some(Kind::ListValue(list)) = &member(object, name)?.kind { Some(&list.values) } else { None }
}

fn text(value: &Value) -> Option<&str> {
    if let Some(Kind::StringValue(text)) = &value.kind { Some(text) } else { None }
}
