//! Turns Copilot manifests into CloudFormation templates: one for the environment, and one for each service or job.
//!
//! A field that is never read is reported as having no effect, because Copilot also skips fields that it does not know.
//! Source: Copilot 1.34, `internal/pkg/manifest` and its templates.
//!
//! This module may use nothing from the crate except `compose::load`, because the fuzz target compiles only these two
//! modules.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde_json::{Map, Value, json};

mod addons;
mod balancer;
mod container;
mod document;
mod environment;
mod extensions;
mod job;
mod names;
mod node;
mod overrides;
mod patches;
mod service;
mod task;

pub(crate) use addons::ADDONS_STACK;
pub(crate) use balancer::PRIORITY_RANGE_SIZE;
pub(crate) use berth_proto::convention::{APPLICATION_TAG, ENVIRONMENT_TAG, SERVICE_TAG};
pub(crate) use environment::{Environment, Scheme, environment};
pub(crate) use extensions::Extensions;
pub(crate) use job::Job;
use node::{Node, Report};
pub(crate) use patches::patches;

/// The maximum length of an application, environment or workload name. A stack's name must fit all three.
const NAME_LENGTH: usize = 40;

/// The Copilot application and environment to deploy to, and the variables and files that manifests may read.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub(crate) application: &'a str,
    pub(crate) environment: &'a str,
    /// The variables for `${NAME}` substitution.
    pub(crate) variables: &'a BTreeMap<String, String>,
    /// Reads a file by its path from the root of the workspace.
    pub(crate) read: &'a dyn Fn(&str) -> Result<String, String>,
}

/// A Copilot service or job, with its CloudFormation template.
#[derive(Debug, Default)]
pub(crate) struct Workload {
    pub(crate) name: String,
    pub(crate) template: Value,
    /// The template of its addons, or null.
    pub(crate) addons: Value,
    /// The variables that only an `env_file` sets.
    file_variables: BTreeSet<String>,
    pub(crate) builds: Vec<Build>,
    /// Which of the environment's two load balancers the workload uses, if any.
    pub(crate) scheme: Option<Scheme>,
    /// The stack parameters that need a free listener rule priority. Each comes with the first priority of the range to
    /// choose from.
    pub(crate) priorities: Vec<(String, u32)>,
    /// The minimum and maximum of the `DesiredCount` parameter, if auto scaling is configured.
    pub(crate) range: Option<(i64, i64)>,
    pub(crate) job: Option<Job>,
    pub(crate) notes: Vec<String>,
}

/// An image to build. Paths are relative to the root of the workspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Build {
    pub(crate) container: String,
    pub(crate) context: PathBuf,
    pub(crate) dockerfile: PathBuf,
    pub(crate) flags: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Web,
    Backend,
    Worker,
    Job,
}

/// A workload's CloudFormation template under construction.
struct TemplateBuilder<'a> {
    target: Target<'a>,
    environment: &'a Environment,
    kind: Kind,
    workload: Workload,
    resources: Map<String, Value>,
    parameters: Map<String, Value>,
    outputs: Map<String, Value>,
    /// The exposed ports, with their containers and protocols.
    ports: BTreeSet<(String, i64, String)>,
    /// The resources that the execution role may read, each with the IAM action that reads it.
    readable: Vec<(&'static str, Value)>,
}

/// Returns whether `text` is the manifest of a Copilot workload.
pub(crate) fn is_manifest(text: &str) -> bool {
    let has_type =
        |kind: &str| kind.ends_with(" Service") || ["Scheduled Job", "Static Site"].contains(&kind);
    document::parse(text).is_ok_and(|document| document["type"].as_str().is_some_and(has_type))
}

/// Returns the application name in a `.workspace` file.
pub(crate) fn application(text: &str) -> Result<String, String> {
    let name = document::parse(text)?["application"].as_str().map(str::to_owned);
    name.ok_or_else(|| "`application` is missing".to_owned())
}

/// Checks the name of an application, an environment or a workload.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    let is_word = |word: &str| {
        !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    };
    if name.len() <= NAME_LENGTH && name.starts_with(char::is_alphabetic) && name.split('-').all(is_word) {
        return Ok(());
    }
    Err(format!(
        "{name:?} must start with a letter and have at most {NAME_LENGTH} lower-case letters, digits and single hyphens"
    ))
}

/// Reads the manifest of a workload, with the overrides of the target's environment.
pub(crate) fn workload(
    text: &str,
    target: Target<'_>,
    environment: &Environment,
) -> Result<Workload, Vec<String>> {
    let document = document::load(text, target).map_err(|error| vec![error])?;
    let document = document::with_overrides(document, target.environment).map_err(|error| vec![error])?;
    let report = Report::default();
    let manifest = Node::root(&document, &report);
    let name = manifest.get("name").required_text();
    check_name(name).map_err(|error| vec![format!("`name`: {error}")])?;
    let kind = match manifest.get("type").required_text() {
        "Load Balanced Web Service" => Kind::Web,
        "Backend Service" => Kind::Backend,
        "Worker Service" => Kind::Worker,
        "Scheduled Job" => Kind::Job,
        other => {
            let supported = "Load Balanced Web Service, Backend Service, Worker Service or Scheduled Job";
            return Err(vec![format!("the type {other:?} is not supported: use {supported}")]);
        }
    };
    let mut draft = TemplateBuilder {
        target,
        environment,
        kind,
        workload: Workload { name: name.to_owned(), ..Workload::default() },
        resources: Map::new(),
        parameters: Map::new(),
        outputs: Map::new(),
        ports: BTreeSet::new(),
        readable: Vec::new(),
    };
    container::collect_ports(&manifest, &mut draft);
    if kind == Kind::Job {
        job::add(&manifest, &mut draft);
    } else {
        service::add(&manifest, &mut draft);
    }
    task::add(&manifest, &mut draft);
    let notes = report.finish(&document)?;
    let description = format!("Copilot workload {name} in {}", target.stack());
    let template = assemble(&description, draft.parameters, draft.resources, draft.outputs);
    Ok(Workload { template, notes, ..draft.workload })
}

/// Returns the container definitions of a workload's template, which patches may have given any shape.
pub(crate) fn containers(template: &mut Value) -> impl Iterator<Item = &mut Value> {
    let list = template.pointer_mut("/Resources/TaskDefinition/Properties/ContainerDefinitions");
    list.and_then(Value::as_array_mut).into_iter().flatten().filter(|one| one.is_object())
}

// === impl Target ===

impl Target<'_> {
    /// Returns the name of the environment's stack, which is also the name of its cluster.
    pub(crate) fn stack(&self) -> String {
        format!("{}-{}", self.application, self.environment)
    }

    /// Returns the name of the environment's Cloud Map namespace.
    fn namespace(&self) -> String {
        format!("{}.{}.local", self.environment, self.application)
    }

    /// Returns the DNS zone of the host names on the internal load balancer.
    fn internal_zone(&self) -> String {
        format!("{}.{}.internal", self.environment, self.application)
    }

    /// Returns an `Fn::ImportValue` for an export of the environment's stack.
    fn import(&self, name: &str) -> Value {
        json!({"Fn::ImportValue": format!("{}-{name}", self.stack())})
    }
}

// === impl Workload ===

impl Workload {
    /// Sets a container's image to the built image `uri`. `architecture` uses ECS's spelling.
    pub(crate) fn set_image(&mut self, container: &str, uri: &str, architecture: Option<&str>) {
        for one in
            containers(&mut self.template).filter(|one| one["Name"] == container && one["Image"].is_null())
        {
            one["Image"] = uri.into();
        }
        let definition =
            self.template.pointer_mut("/Resources/TaskDefinition/Properties").filter(|it| it.is_object());
        if let Some((definition, architecture)) = definition.zip(architecture) {
            definition["RuntimePlatform"] =
                json!({"OperatingSystemFamily": "LINUX", "CpuArchitecture": architecture});
        }
    }

    /// Returns the CPU architecture of the workload's `platform`, in ECS's spelling.
    pub(crate) fn architecture(&self) -> Option<&str> {
        self.template["Resources"]["TaskDefinition"]["Properties"]["RuntimePlatform"]["CpuArchitecture"]
            .as_str()
    }
}

// === impl TemplateBuilder ===

impl TemplateBuilder<'_> {
    fn add(&mut self, id: &str, kind: &str, properties: Value) {
        self.resources.insert(id.to_owned(), resource(kind, properties));
    }

    fn output(&mut self, name: &str, value: Value) {
        self.outputs.insert(name.to_owned(), json!({"Value": value}));
    }

    /// Returns the workload's full name, `APPLICATION-ENVIRONMENT-NAME`.
    fn full_name(&self) -> String {
        format!("{}-{}", self.target.stack(), self.workload.name)
    }

    /// Returns the subnets and security groups of the workload's tasks.
    fn network(&self, manifest: &Node<'_>) -> (Vec<String>, Vec<Value>) {
        let vpc = manifest.get("network").get("vpc");
        let placement = vpc.get("placement");
        let subnets = if placement.is_map() {
            let given = placement.get("subnets");
            if given.is_map() {
                given.reject("is not supported with `from_tags`: list the subnet IDs");
                Vec::new()
            } else {
                given.texts()
            }
        } else {
            match placement.one_of(&["public", "private"]) {
                Some("private") => self.environment.private_subnets.clone(),
                _ => self.environment.public_subnets.clone(),
            }
        };
        let given = vpc.get("security_groups");
        let (listed, denies_default) = match given.is_map() {
            true => (given.get("groups"), given.get("deny_default").is_true()),
            false => (given.clone(), false),
        };
        let own = (!denies_default).then(|| self.target.import("EnvironmentSecurityGroup"));
        let groups: Vec<Value> =
            own.into_iter().chain(listed.items().iter().map(Node::text_or_import)).collect();
        if groups.is_empty() {
            given.error("needs `groups` with `deny_default`");
        }
        (if subnets.is_empty() { vec!["default".to_owned()] } else { subnets }, groups)
    }
}

fn resource(kind: &str, mut properties: Value) -> Value {
    prune(&mut properties);
    json!({"Type": format!("AWS::{kind}"), "Properties": properties})
}

/// Removes the properties that are null or an empty list.
fn prune(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members
                .retain(|_, value| !value.is_null() && value.as_array().is_none_or(|list| !list.is_empty()));
            members.values_mut().for_each(prune);
        }
        Value::Array(items) => items.iter_mut().for_each(prune),
        _ => {}
    }
}

fn assemble(
    description: &str,
    parameters: Map<String, Value>,
    resources: Map<String, Value>,
    outputs: Map<String, Value>,
) -> Value {
    let mut template = json!({"Description": description, "Resources": resources});
    for (section, entries) in [("Parameters", parameters), ("Outputs", outputs)] {
        if !entries.is_empty() {
            template[section] = entries.into();
        }
    }
    template
}

fn reference(id: &str) -> Value {
    json!({"Ref": id})
}

fn attribute(id: &str, name: &str) -> Value {
    json!({"Fn::GetAtt": [id, name]})
}

/// Returns an `Fn::Join` that concatenates `parts`. Unlike `Fn::Sub`, it treats no character as special.
fn join(parts: &[Value]) -> Value {
    json!({"Fn::Join": ["", parts]})
}

/// Returns a template expression for the ARN of a resource in the stack's region and account.
fn arn(service: &str, resource: &str) -> Value {
    join(&[
        json!({"Fn::Sub": format!("arn:${{AWS::Partition}}:{service}:${{AWS::Region}}:${{AWS::AccountId}}:")}),
        resource.into(),
    ])
}

#[cfg(test)]
mod tests;
