//! The desired state that `berth apply` deploys, and the parser for manifest files that consist of AWS API requests.

use std::collections::BTreeMap;

use berth_proto::admin::v1 as pb;
pub use berth_proto::admin::v1::ServiceGoal as Condition;
use berth_proto::convention::PROJECT_SERVICES;
use berth_proto::ecs::v1::{CreateServiceRequest, RegisterTaskDefinitionRequest};
use serde::Deserialize;
use serde_json::Value;

use super::deployed::tag;
pub use super::fingerprint::checksum;
use super::notes::Note;
use super::storage::Unkept;
use super::tarball::Tree;
use crate::failure::Failure;
use crate::image::Build;
use crate::input::message_of;
use crate::json::nearest::suggestion;

/// The keys of a manifest, and those that mark a file with a single request.
const TOP_KEYS: [&str; 7] =
    ["taskDefinitions", "services", "secrets", "namespace", "name", "containerDefinitions", "serviceName"];
use crate::placement::PRIORITY_TAG;

/// The ports of the hosts that all domains share.
pub const DOMAIN_PORTS: [i32; 2] = [80, 443];

/// The desired state that a manifest file or a Compose project describes. It is unrelated to the manifest that the
/// controllers send to a host.
#[derive(Debug, Default)]
pub struct Manifest {
    /// The project's name. Its resources are tagged with it, so that later runs recognise them.
    pub name: String,
    /// The namespace in which the services discover each other, or `None` if the file specifies none.
    pub namespace: Option<String>,
    pub definitions: Vec<RegisterTaskDefinitionRequest>,
    /// The services, in the order in which they are deployed.
    pub services: Vec<DesiredService>,
    /// The names and values of the secrets to store in Secrets Manager.
    pub secrets: Vec<(String, String)>,
    pub networks: Vec<Network>,
    /// The images to build. The task definitions that use them have no image yet.
    pub builds: Vec<ImageBuild>,
    /// The paths that each built image declares with `VOLUME`, by the image's URI.
    pub(super) built_volumes: BTreeMap<String, Vec<String>>,
    /// Likewise, the TCP ports of `EXPOSE`.
    pub(super) built_ports: BTreeMap<String, Vec<u16>>,
    pub(super) unkept: Vec<Unkept>,
    pub(super) seeds: Vec<Seed>,
    /// A note for each of the `seeds` that has changed.
    pub unsent: Vec<String>,
    /// The local content of the task definitions' volumes, by volume name.
    pub(super) trees: BTreeMap<String, Tree>,
    /// The archives that were packed from `trees`, by the name of the secret that stores each.
    pub(super) archives: BTreeMap<String, Vec<u8>>,
    /// The Compose project name, or `None` for a manifest file of AWS requests.
    pub project: Option<String>,
    /// Services of inactive profiles, which are neither deployed nor pruned.
    pub(super) inactive: Vec<String>,
    /// Notes to show to the user.
    pub notes: Vec<Note>,
}

/// A local folder or file that has seeded a volume. Berth has guessed that it is data: no `x-berth.kind` says so.
#[derive(Clone, Debug)]
pub(super) struct Seed {
    pub tree: Tree,
    /// The name of the persistent volume.
    pub volume: String,
    /// The secret of the archive that seeded it.
    pub secret_id: String,
    /// The name of the volume's host, if the volume is at the same path there.
    pub(super) host_with_path: Option<String>,
}

/// An image that a Compose service builds.
#[derive(Debug)]
pub struct ImageBuild {
    /// The name of the Compose service whose `build` section defines the image.
    pub service: String,
    /// The families of the task definitions that run the image.
    pub families: Vec<String>,
    /// Whether the service also names an `image`, which `--no-build` would deploy.
    pub(super) has_image: bool,
    pub build: Build,
}

/// The desired state of a service, with its published ports, auto scaling and dependencies.
#[derive(Debug, Default)]
pub struct DesiredService {
    pub request: CreateServiceRequest,
    pub exposed: Vec<ExposedPort>,
    /// The ports that the agent of each task's host translates, without a load balancer.
    pub(super) host_ports: Vec<ExposedPort>,
    /// The names at which it is served over HTTPS, in lower case.
    pub domains: Vec<String>,
    pub(super) has_dns_validation: bool,
    /// Those of the `domains` that redirect, each with the name that it redirects to.
    pub redirects: BTreeMap<String, String>,
    pub routing: Option<berth_proto::admin::v1::DomainRouting>,
    /// Whether its domains go to port 80 only because the file names no port.
    pub(super) guesses_port: bool,
    pub scaling: Option<Scaling>,
    pub(super) depends_on: Vec<Dependency>,
    /// Whether the service is expected to exit, and is not run again once it has completed.
    pub(super) is_one_shot: bool,
    /// Whether it is one-shot, and any service of the file waits for it to complete.
    pub(super) is_migration: bool,
    /// Whether a version that fails stays, as with `failure_action: continue`.
    pub(super) keeps_failed_version: bool,
    /// Whether the project has other services, which may connect to it by name.
    pub(super) may_be_called: bool,
    /// Whether it gets a new deployment even if nothing has changed.
    pub(super) is_forced: bool,
    /// Whether one task is run with these settings, and the service itself is left alone.
    pub(super) is_one_off: bool,
}

/// A service that must reach a condition before another one is deployed.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Dependency {
    pub service: String,
    pub condition: Condition,
    pub(super) is_required: bool,
    /// Whether a new task definition of the dependency also redeploys the dependent service.
    pub restarts: bool,
}

/// A Compose network.
#[derive(Clone, Debug, PartialEq)]
pub struct Network {
    /// The name of the network's security group.
    pub group: String,
    pub(super) is_internal: bool,
    /// Whether another project defines the network.
    pub(super) is_external: bool,
}

/// The transport protocols of a published port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Transport {
    #[default]
    Tcp,
    Udp,
    Both,
}

/// A port of a service that a load balancer publishes.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ExposedPort {
    /// The container port.
    pub port: u16,
    /// The port on which the load balancer listens.
    pub at: u16,
    /// The path of the health check. If empty, the target group keeps its existing path, or uses `/`.
    #[serde(default = "root")]
    pub health_path: String,
    /// Whether to forward raw connections, rather than individual HTTP requests.
    #[serde(default)]
    pub is_plain: bool,
    #[serde(skip)]
    pub transport: Transport,
    /// The host addresses to listen on. Empty means all addresses.
    #[serde(skip)]
    pub(super) host_addresses: Vec<String>,
    #[serde(skip)]
    pub families: Families,
}

/// The address families on which a port is published, from the narrowest choice to the widest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Families {
    Ipv4,
    /// Both for a new port. An existing port does not gain IPv6, because its firewall rules may cover only IPv4.
    #[default]
    Unspecified,
    Both,
}

/// A service's auto scaling settings: the range of its task count, and the target values to track.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scaling {
    pub min: i32,
    pub max: i32,
    pub cpu: Option<f64>,
    pub memory: Option<f64>,
    pub requests: Option<f64>,
}

/// A secret to store in Secrets Manager.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Secret {
    pub name: String,
    pub value: String,
}

fn root() -> String {
    "/".to_owned()
}

/// Converts `text` to a valid service, cluster or namespace name: lowercase letters, digits and hyphens. Falls back to
/// `app` if nothing remains.
pub fn plain_name(text: &str) -> String {
    let plain = |letter: char| if letter.is_ascii_alphanumeric() { letter.to_ascii_lowercase() } else { '-' };
    let name: String = text.chars().map(plain).collect();
    let name = name.trim_matches('-');
    if name.is_empty() { "app".to_owned() } else { name.to_owned() }
}

/// Fails as the controllers would if a project has too many services.
pub(super) fn check_service_count(count: usize) -> Result<(), Failure> {
    if count <= PROJECT_SERVICES {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "the project has {count} services, and the limit is {PROJECT_SERVICES}: split it into several projects"
    )))
}

/// Parses a manifest file: either lists of AWS API requests, or a single task definition or service request.
pub fn read(document: &Value, name: &str, path: &str) -> Result<Manifest, Failure> {
    let wrong = |text: String| Failure::usage(format!("{path}: {text}"));
    let mut desired = Manifest { name: name.to_owned(), ..Manifest::default() };
    let Some(members) = document.as_object() else {
        return Err(wrong("expected an object with `services` or `taskDefinitions`".to_owned()));
    };

    if members.contains_key("containerDefinitions") {
        desired.definitions.push(message_of(document, path)?);
        return Ok(desired);
    }
    if members.contains_key("serviceName") {
        desired.services.push(service(document, path)?);
        return Ok(desired);
    }

    check_service_count(document["services"].as_array().map_or(0, Vec::len))?;
    for (member, value) in members {
        let list = || {
            value.as_array().ok_or_else(|| wrong(format!("`{member}` must be a list of AWS API requests")))
        };
        match member.as_str() {
            "name" => {}
            "namespace" => desired.namespace = value.as_str().map(plain_name),
            "taskDefinitions" => {
                for definition in list()? {
                    desired.definitions.push(message_of(definition, path)?);
                }
            }
            "services" => {
                for request in list()? {
                    desired.services.push(service(request, path)?);
                }
            }
            "secrets" => {
                for secret in value.as_array().into_iter().flatten() {
                    check_spelling(secret, &["name", "value"], path)?;
                }
                let secrets: Vec<Secret> = serde_json::from_value(value.clone()).map_err(|error| {
                    wrong(format!("each item of `secrets` needs a name and a value: {error}"))
                })?;
                desired.secrets = secrets.into_iter().map(|secret| (secret.name, secret.value)).collect();
            }
            other => {
                let meant = suggestion(other, TOP_KEYS);
                let advice = if meant.is_empty() {
                    ": use taskDefinitions, services, secrets, namespace or name"
                } else {
                    &meant
                };
                return Err(wrong(format!("`{other}` is not a manifest key{advice}")));
            }
        }
    }
    Ok(desired)
}

/// Parses a service in a manifest file: a `CreateService` request with the extra fields `expose` and `scaling`.
fn service(document: &Value, path: &str) -> Result<DesiredService, Failure> {
    let mut request = document.clone();
    let mut take = |member: &str| request.as_object_mut().and_then(|members| members.remove(member));
    let exposed = take("expose");
    let scaling = take("scaling");

    let wrong = |what: &str, error: serde_json::Error| Failure::usage(format!("{path}: `{what}`: {error}"));
    let exposed = match exposed {
        Some(Value::Array(list)) => list,
        Some(port) => vec![port],
        None => Vec::new(),
    };
    for port in &exposed {
        check_spelling(port, &["port", "at", "healthPath", "isPlain"], path)?;
    }
    check_spelling(&document["scaling"], &["min", "max", "cpu", "memory", "requests"], path)?;
    check_spelling(document, &["expose", "scaling"], path)?;
    let exposed = exposed.into_iter().map(serde_json::from_value).collect::<Result<_, _>>();

    let request: CreateServiceRequest = message_of(&request, path)?;
    if request.service_name().is_empty() || request.task_definition().is_empty() {
        return Err(Failure::usage(format!("{path}: a service needs a serviceName and a taskDefinition")));
    }
    // An update sends the field and the tags in separate requests, so the controllers cannot compare them.
    if let Some(field) = request.priority
        && let Some(tagged) = tag(&request.tags, PRIORITY_TAG)
        && tagged.parse() != Ok(field)
    {
        return Err(Failure::usage(format!(
            "{path}: priority is {field}, but the tag {PRIORITY_TAG} is {tagged}"
        )));
    }

    Ok(DesiredService {
        request,
        exposed: exposed.map_err(|error| wrong("expose", error))?,
        scaling: scaling.map(serde_json::from_value).transpose().map_err(|error| wrong("scaling", error))?,
        ..DesiredService::default()
    })
}

/// Rejects a key that resembles a known one. Other unknown keys are left to the parser, which lists all that it takes.
fn check_spelling(value: &Value, known: &[&str], path: &str) -> Result<(), Failure> {
    let keys = value.as_object().into_iter().flat_map(serde_json::Map::keys);
    for key in keys.filter(|key| !known.contains(&key.as_str())) {
        let meant = suggestion(key, known.iter().copied());
        if !meant.is_empty() {
            return Err(Failure::usage(format!("{path}: {key}: unknown field{meant}")));
        }
    }
    Ok(())
}

// === impl Manifest ===

impl Manifest {
    /// Returns what the controllers need, once the images are built and the archives packed.
    pub fn content(&self) -> pb::ProjectContent {
        let network = |network: &Network| pb::ProjectNetwork {
            group: network.group.clone(),
            internal: network.is_internal,
            external: network.is_external,
        };
        pb::ProjectContent {
            compose_project: self.project.clone().unwrap_or_default(),
            namespace: self.namespace.clone().unwrap_or_default(),
            task_definitions: self.definitions.clone(),
            services: self.services.iter().map(service_message).collect(),
            secrets: self
                .secrets
                .iter()
                .cloned()
                .map(|(name, value)| pb::SecretValue { name, value })
                .collect(),
            networks: self.networks.iter().map(network).collect(),
            other_services: self.inactive.clone(),
            archives: self.archives.keys().cloned().collect(),
            ..Default::default()
        }
    }
}

fn service_message(service: &DesiredService) -> pb::ProjectService {
    let dependency = |dependency: &Dependency| pb::ProjectDependency {
        service: dependency.service.clone(),
        goal: dependency.condition.into(),
        is_optional: !dependency.is_required,
        restarts: dependency.restarts,
    };
    pb::ProjectService {
        request: Some(service.request.clone()),
        ports: service.exposed.iter().map(port_message).collect(),
        domains: service.domains.clone(),
        dns_validation: service.has_dns_validation,
        redirects: service.redirects.clone(),
        routing: service.routing.clone(),
        scaling: service.scaling.map(|Scaling { min, max, cpu, memory, requests }| pb::ProjectScaling {
            min,
            max,
            cpu,
            memory,
            requests,
        }),
        depends_on: service.depends_on.iter().map(dependency).collect(),
        one_shot: service.is_one_shot,
        keeps_failed_version: service.keeps_failed_version,
        is_migration: service.is_migration,
    }
}

fn port_message(port: &ExposedPort) -> pb::ExposedPort {
    let protocol = match port.transport {
        Transport::Tcp if port.is_plain => "TCP",
        Transport::Tcp => "HTTP",
        Transport::Udp => "UDP",
        Transport::Both => "TCP_UDP",
    };
    let ip_address_type = match port.families {
        Families::Ipv4 => "ipv4",
        Families::Unspecified => "",
        Families::Both => "dualstack",
    };
    pb::ExposedPort {
        container_port: port.port.into(),
        port: port.at.into(),
        protocol: protocol.to_owned(),
        health_check_path: port.health_path.clone(),
        host_addresses: port.host_addresses.clone(),
        ip_address_type: ip_address_type.to_owned(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn too_many_services_are_refused_before_any_is_read() {
        let error = |count: usize| {
            let invalid_services = vec![json!({}); count];
            read(&json!({"services": invalid_services}), "shop", "shop.yaml").unwrap_err().message
        };
        assert!(error(PROJECT_SERVICES).contains("a service needs a serviceName"));
        assert!(error(PROJECT_SERVICES + 1).contains("501 services, and the limit is 500"));
    }

    #[test]
    fn a_manifest_holds_aws_requests_with_expose_and_scaling() {
        let document = json!({
            "namespace": "Shop",
            "taskDefinitions": [{"family": "web", "containerDefinitions": [{"name": "web", "image": "nginx", "memory": 64}]}],
            "services": [{
                "serviceName": "web", "taskDefinition": "web", "desiredCount": 2,
                "expose": {"port": 80, "at": 8080}, "scaling": {"min": 1, "max": 4, "cpu": 60.0},
            }],
            "secrets": [{"name": "key", "value": "s"}],
        });
        let read = read(&document, "shop", "shop.yaml").expect("the manifest is valid");
        assert_eq!((read.namespace.as_deref(), read.definitions.len()), (Some("shop"), 1));
        let web = &read.services[0];
        assert_eq!((web.request.desired_count(), web.exposed[0].at), (2, 8080));
        assert_eq!(web.exposed[0].health_path, "/");
        for (wrong, said) in [
            (json!([]), "expected an object"),
            (json!({"services": [{"serviceName": "web"}]}), "a taskDefinition"),
            (json!({"service": []}), "`service` is not a manifest key"),
            (
                json!({"services": [{"serviceName": "web", "taskDefinition": "w", "expose": {"port": 80}}]}),
                "`at`",
            ),
            (
                json!({"services": [{"serviceName": "web", "taskDefinition": "w", "desiredcount": 1}]}),
                "desiredCount",
            ),
        ] {
            let text =
                super::read(&wrong, "shop", "shop.yaml").expect_err("the manifest is invalid").to_string();
            assert!(text.contains(said), "{text}");
        }
    }
}
