//! Maps a loaded Compose project to task definitions, services, security groups and published ports.
//!
//! Every key is applied, reported as having no effect, or rejected. All errors are collected. Source: Compose
//! specification.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};

use berth_proto::ecs::v1 as ecs;
use serde_json::Value;

use super::manifest::{DesiredService, Manifest, plain_name};
use super::notes::Note;
use super::storage::Storage;

mod binds;
mod build;
mod constraints;
mod container;
mod dependencies;
mod deploy;
mod domain;
mod extension;
mod host_ports;
pub mod image_volumes;
pub mod load;
mod networks;
mod overlap;
mod placement;
mod ports;
mod release_command;
mod routing;
mod secret_variables;
mod sleep;
mod traefik;
mod update_config;
mod volumes;

pub(super) use binds::search_terms;
pub(super) use constraints::host_filters;
use container::Report;
use load::Project;
pub(super) use secret_variables::are_used as has_secret_variables;
pub use secret_variables::is_listed as is_secret_variable;
pub(super) use volumes::bare_volumes;

const TOP_KEYS: &[&str] = &["name", "version", "services", "volumes", "networks", "secrets", "configs"];
/// The keys of a Compose service other than its container settings, which are listed in [`container::KEYS`].
const SERVICE_KEYS: &[&str] = &[
    "build",
    "container_name",
    "depends_on",
    "deploy",
    "expose",
    "links",
    "network_mode",
    "networks",
    "ports",
    "profiles",
    "restart",
    "scale",
    "volumes",
    "volumes_from",
];

/// The ECS cluster that a Compose project is converted for, and the options that affect the conversion.
#[derive(Clone, Debug)]
pub struct Target {
    /// The prefix of the project's ECS service names.
    pub prefix: String,
    pub cluster: String,
    pub namespace: String,
    /// The keys of the volumes that an earlier version of Berth created without the project name as a prefix.
    pub(super) bare_volumes: BTreeSet<String>,
    pub storage: Storage,
    /// Whether the cluster's hosts support the `awsvpc` network mode.
    pub(super) has_task_network: bool,
    /// Whether the cluster runs version 0.7.0 or later, which has CPU limits that reserve nothing, and shared volumes.
    pub(super) is_upgraded: bool,
    /// The project's active services, by name.
    pub(super) deployed: BTreeMap<String, ecs::Service>,
    /// Those of the project's [`host_filters`] that no host of the cluster matches.
    pub(super) unmatched_filters: BTreeSet<String>,
    /// What precedes the name of a secret in its ARN.
    pub(super) secret_arn_prefix: String,
    /// Whether images may be built. `false` with `--no-build`.
    pub may_build: bool,
}

/// A Compose service, network or volume that is being converted to ECS resources.
struct Scope<'a> {
    project: &'a Project,
    target: &'a Target,
    kind: Subject,
    key: &'a str,
    value: &'a Value,
    report: &'a mut Report,
}

/// What a [`Scope`] converts. Its errors and notes begin with this word.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    Project,
    Network,
    Volume,
    Service,
}

pub fn service_name(prefix: &str, key: &str) -> String {
    format!("{prefix}-{}", key.replace('.', "-"))
}

/// Returns whether a `pull_policy` asks for the image that the tag has now.
pub(super) fn follows_tag(policy: &str) -> bool {
    ["always", "daily", "weekly", "refresh"].contains(&policy) || policy.starts_with("every_")
}

/// Iterates over the entries of a mapping. Yields nothing for any other value.
pub fn entries(value: &Value) -> impl Iterator<Item = (&str, &Value)> {
    value.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value))
}

/// Converts a project for a cluster, or returns all its errors. It makes no call.
pub fn read(project: &Project, target: &Target) -> Result<Manifest, Vec<String>> {
    let model = &project.model;
    let mut report = Report::default();
    let mut desired = Manifest {
        name: target.prefix.clone(),
        namespace: Some(target.namespace.clone()),
        project: Some(project.name.clone()),
        inactive: project.disabled.iter().map(|key| service_name(&target.prefix, key)).collect(),
        ..Manifest::default()
    };

    let mut scope = Scope {
        project,
        target,
        kind: Subject::Project,
        key: &project.name,
        value: model,
        report: &mut report,
    };
    scope.check_keys("", model, TOP_KEYS, &[]);
    if target.prefix != plain_name(&project.given_name) {
        scope.note(format!("it is already deployed as {}, and its services keep their names", target.prefix));
    }
    if !target.has_task_network {
        scope.note("no host has a task network (agents need root and nftables), so only published ports work: services do not reach each other by name");
    }

    for (key, value) in entries(&model["networks"]) {
        if let Some(network) = networks::network(&mut scope.of(Subject::Network, key, value)) {
            desired.networks.push(network);
        }
    }
    for (key, value) in entries(&model["volumes"]) {
        volumes::check(&mut scope.of(Subject::Volume, key, value));
    }
    let binds = binds::Binds::of(&mut scope);
    desired.trees = binds.trees();
    desired.seeds = binds.seeds();
    for key in dependencies::order(&mut scope) {
        service(&mut scope.of(Subject::Service, key, &model["services"][key]), &binds, &mut desired);
    }

    let expiry = sleep::expiry(&mut scope);
    for service in &mut desired.services {
        service.request.expires_in_seconds = expiry;
    }
    deploy::note_default_restart(&mut scope);
    note_unset_variables(&mut scope);
    secret_variables::check_project(&mut scope);

    if report.errors.is_empty() {
        Ok(Manifest { notes: report.notes, ..desired })
    } else {
        Err(report.errors)
    }
}

/// Adds one Compose service, as a task definition and an ECS service of the same name.
fn service(scope: &mut Scope<'_>, binds: &binds::Binds, desired: &mut Manifest) {
    let name = service_name(&scope.target.prefix, scope.key);
    if desired.services.iter().any(|other| other.request.service_name() == name) {
        scope.error(format!("another service is also deployed as {name}"));
    }
    scope.check_keys("", scope.value, &[SERVICE_KEYS, container::KEYS].concat(), &[]);
    if let Some(build) = build::map(scope) {
        desired.builds.push(build);
    }
    let container::MappedDefinition { mut definition, secrets } =
        container::definition(scope.project, scope.key, &name, scope.report);

    let request = ecs::CreateServiceRequest {
        service_name: Some(name.clone()),
        task_definition: Some(name),
        ..Default::default()
    };
    let mut wanted =
        DesiredService { request, depends_on: dependencies::of(scope), ..DesiredService::default() };
    deploy::map(scope, &mut wanted);
    placement::map(scope, &mut wanted.request);
    sleep::idle_time(scope, &mut wanted.request);
    let mode = networks::attach(scope, &mut wanted.request, &mut desired.networks);
    definition.network_mode = Some(mode.into());

    // The definition has exactly one container. It is taken out while the remaining keys add to it.
    let mut container = definition.container_definitions.pop().unwrap_or_default();
    let ports = ports::map(scope, mode, &desired.services);
    container.port_mappings = ports.mappings;
    wanted.exposed = ports.published;
    wanted.host_ports = ports.translated;
    domain::map(scope, &mut container, &mut wanted, &desired.services);
    routing::map(scope, &mut container, &mut wanted);
    traefik::note(scope);
    host_ports::map(scope, &mut container, &mut wanted);

    definition.volumes.extend(volumes::mount(scope, binds, &mut container));
    extension::service(scope, &mut container, &mut wanted.request);
    desired.secrets.extend(secret_variables::map(scope, definition.family(), &mut container));
    release_command::map(scope, container.name(), &mut wanted.request);
    definition.container_definitions.push(container);

    for (name, content) in secrets {
        desired.secrets.push((name, String::from_utf8_lossy(&content).into_owned()));
    }
    desired.definitions.push(definition);
    desired.services.push(wanted);
}

fn note_unset_variables(scope: &mut Scope<'_>) {
    let variables = entries(scope.services()).flat_map(|(_, service)| entries(&service["environment"]));
    let unset: BTreeSet<&str> =
        variables.filter(|(_, value)| value.is_null()).map(|(name, _)| name).collect();
    if !unset.is_empty() {
        let names = super::notes::abridged(&Vec::from_iter(unset));
        scope.note(format!("variables without a value keep that of the image, if it has one: {names}"));
    }
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns a scalar as text, or an empty string if the value is absent.
fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

// === impl Target ===

impl Target {
    /// Creates a target that represents an empty default cluster.
    pub fn new(project: &str) -> Self {
        Self {
            prefix: plain_name(project),
            namespace: plain_name(project),
            cluster: "default".to_owned(),
            bare_volumes: BTreeSet::new(),
            storage: Storage::default(),
            has_task_network: true,
            is_upgraded: true,
            deployed: BTreeMap::new(),
            unmatched_filters: BTreeSet::new(),
            secret_arn_prefix: String::new(),
            may_build: true,
        }
    }
}

// === impl Subject ===

impl Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Project => "project",
            Self::Network => "network",
            Self::Volume => "volume",
            Self::Service => "service",
        })
    }
}

// === impl Scope ===

impl<'a> Scope<'a> {
    /// Returns the scope of another part of the project, which adds to the same report.
    fn of<'b>(&'b mut self, kind: Subject, key: &'b str, value: &'b Value) -> Scope<'b> {
        Scope { project: self.project, target: self.target, kind, key, value, report: self.report }
    }

    fn services(&self) -> &'a Value {
        &self.project.model["services"]
    }

    fn error(&mut self, message: impl Display) {
        let line = format!("{} {}: {message}", self.kind, self.key);
        if !self.report.errors.contains(&line) {
            self.report.errors.push(line);
        }
    }

    fn note(&mut self, message: impl Display) {
        let note = if self.kind == Subject::Service {
            Note::of_service(self.key, message.to_string())
        } else {
            Note::general(format!("{} {}: {message}", self.kind, self.key))
        };
        if !self.report.notes.contains(&note) {
            self.report.notes.push(note);
        }
    }

    /// Checks the keys of a YAML mapping. Keys in `obeyed` are accepted, keys in `no_effect` get a note, and all others
    /// are rejected.
    fn check_keys(&mut self, path: &str, value: &Value, obeyed: &[&str], no_effect: &[&str]) {
        for (key, value) in entries(value).filter(|(key, _)| !obeyed.contains(key) && !key.starts_with("x-"))
        {
            if !no_effect.contains(&key) {
                let meant = crate::json::nearest::suggestion(key, obeyed.iter().chain(no_effect).copied());
                self.error(format!("`{path}{key}` is not supported{meant}"));
            } else if *value != false && value.as_object().is_none_or(|members| !members.is_empty()) {
                self.note(format!("`{path}{key}` has no effect"));
            }
        }
    }
}

#[cfg(test)]
mod tests;
