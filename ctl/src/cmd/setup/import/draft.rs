//! The resources of an import. They name each other by the source's ids until the templates are assembled.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{plain_name, text};
use crate::cmd::deployment::apply::checksum;
use crate::cmd::deployment::apply::imported::{CLUSTER, Index};

pub(super) const NETWORK: &str = "network";
pub(super) const ROLES: &str = "roles";
pub(super) const DISCOVERY: &str = "discovery";
pub(super) const BALANCERS: &str = "load-balancers";
/// The stacks that services share, in the order of deployment.
const SHARED: [&str; 4] = [NETWORK, ROLES, DISCOVERY, BALANCERS];
/// The properties whose keys or values are the user's own text, in which nothing is a reference.
const VERBATIM: [&str; 8] =
    ["DockerLabels", "DriverOpts", "Environment", "HookDetails", "Labels", "Options", "Tags", "Condition"];
/// How much of a name goes into a logical id or the name of a stack.
const NAME_LENGTH: usize = 48;

#[derive(Default)]
pub(super) struct Draft {
    pub(super) region: String,
    pub(super) account: String,
    pub(super) cluster: String,
    pub(super) index: Index,
    /// The names of the imported services.
    pub(super) services: Vec<String>,
    /// The names of the services whose volumes have data.
    pub(super) with_data: BTreeSet<String>,
    /// The names of secrets, by their ARN in the source.
    pub(super) secret_names: BTreeMap<String, String>,
    /// The ARNs of the secrets and parameters that each execution role needs.
    pub(super) readable: BTreeMap<String, Vec<Value>>,
    /// What is not carried over, each with its subject.
    pub(super) notes: BTreeSet<(String, String)>,
    /// The resources by logical id, each with its stack.
    pub(super) resources: BTreeMap<String, (String, Value)>,
}

/// Returns a logical id that is the same in every import.
pub(super) fn logical_id(kind: &str, name: &str) -> String {
    let words =
        name.split(|letter: char| !letter.is_ascii_alphanumeric()).map(super::properties::capitalised);
    format!("{kind}{:.NAME_LENGTH$}{:.8}", words.collect::<String>(), checksum(name))
}

pub(super) fn stack_of(service: &str) -> String {
    match format!("{:.NAME_LENGTH$}", plain_name(service)) {
        plain if plain == service => format!("service-{service}"),
        plain => format!("service-{plain}-{:.8}", checksum(service)),
    }
}

pub(super) fn reference(id: &str) -> Value {
    json!({"Ref": id})
}

pub(super) fn attribute(id: &str, name: &str) -> Value {
    json!({"Fn::GetAtt": [id, name]})
}

/// Returns an `Fn::Sub` of `prefix`, followed by `literal` with nothing substituted.
pub(super) fn substitution(prefix: &str, literal: &str) -> Value {
    json!({"Fn::Sub": format!("{prefix}{}", literal.replace("${", "${!"))})
}

/// Returns the ARN of a resource in the target's region and account.
pub(super) fn local_arn(service: &str, resource: &str) -> Value {
    substitution(
        &format!("arn:${{AWS::Partition}}:{service}:${{AWS::Region}}:${{AWS::AccountId}}:"),
        resource,
    )
}

/// Visits the strings of the properties that `names` lists, at any depth.
pub(super) fn visit(value: &mut Value, names: &str, action: &mut dyn FnMut(&mut Value)) {
    value.as_array_mut().into_iter().flatten().for_each(|item| visit(item, names, action));
    for (key, member) in
        value.as_object_mut().into_iter().flatten().filter(|(key, _)| !VERBATIM.contains(&key.as_str()))
    {
        if !super::properties::has(names, key) {
            visit(member, names, action);
            continue;
        }
        match member {
            Value::Array(items) => items.iter_mut().filter(|item| item.is_string()).for_each(&mut *action),
            Value::String(_) => action(member),
            _ => {}
        }
    }
}

// === impl Draft ===

impl Draft {
    pub(super) fn new(cluster_arn: &str) -> Self {
        let part = |index| cluster_arn.split(':').nth(index).unwrap_or_default().to_owned();
        let cluster = crate::names::short(cluster_arn).to_owned();
        let prefix = if plain_name(&cluster).starts_with(char::is_alphabetic) { "" } else { "ecs-" };
        let index =
            Index { name: format!("{prefix}{:.NAME_LENGTH$}", plain_name(&cluster)), ..Index::default() };
        Self { region: part(3), account: part(4), cluster, index, ..Self::default() }
    }

    pub(super) fn note(&mut self, subject: &str, note: impl Into<String>) {
        self.notes.insert((subject.to_owned(), note.into()));
    }

    pub(super) fn add(&mut self, stack: &str, id: &str, kind: &str, properties: Value) {
        self.resources.insert(
            id.to_owned(),
            (stack.to_owned(), json!({"Type": format!("AWS::{kind}"), "Properties": properties})),
        );
    }

    /// Returns the values of these properties in all resources, except those that are already replaced.
    pub(super) fn values(&mut self, properties: &str) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for (_, resource) in self.resources.values_mut() {
            visit(resource, properties, &mut |value| found.extend([text(value).to_owned()]));
        }
        found.remove("");
        found
    }

    /// Replaces an id of the source in these properties. Null removes it.
    pub(super) fn replace(&mut self, properties: &str, source: &str, replacement: &Value) {
        for (_, resource) in self.resources.values_mut() {
            visit(resource, properties, &mut |value| {
                if *value == source {
                    value.clone_from(replacement);
                }
            });
        }
    }

    /// Assembles the templates, in the order of deployment. A reference to another stack becomes a parameter here and an
    /// output there.
    pub(super) fn templates(&self) -> Vec<(String, Value)> {
        let mut all: BTreeMap<String, Value> = BTreeMap::new();
        for (id, (stack, resource)) in &self.resources {
            let mut resource = resource.clone();
            self.link(&mut resource, stack, &mut all);
            let template = all.entry(stack.clone()).or_default();
            if resource["Type"] == "AWS::ElasticLoadBalancingV2::LoadBalancer" {
                template["Outputs"][format!("{id}DNSName")]["Value"] = attribute(id, "DNSName");
            }
            template["Description"] = format!("Imported from the ECS cluster {}", self.cluster).into();
            template["Resources"][id] = resource;
        }
        let mut all = Vec::from_iter(all);
        all.sort_by_key(|(name, _)| SHARED.iter().position(|shared| shared == name).unwrap_or(SHARED.len()));
        all
    }

    /// Also removes nulls and empty lists.
    fn link(&self, value: &mut Value, stack: &str, all: &mut BTreeMap<String, Value>) {
        let id = value["Ref"].as_str().unwrap_or_else(|| text(&value["Fn::GetAtt"][0]));
        if id == CLUSTER || text(&value["Fn::Sub"]).contains("${Cluster}") {
            all.entry(stack.to_owned()).or_default()["Parameters"][CLUSTER]["Type"] = "String".into();
        } else if let Some((other, _)) = self.resources.get(id).filter(|(other, _)| other != stack) {
            let name = format!("{id}{}", text(&value["Fn::GetAtt"][1]));
            all.entry(stack.to_owned()).or_default()["Parameters"][&name]["Type"] = "String".into();
            all.entry(other.clone()).or_default()["Outputs"][&name]["Value"] =
                std::mem::replace(value, reference(&name));
        } else if let Value::Array(items) = value {
            items.retain(|item| !item.is_null());
            items.iter_mut().for_each(|item| self.link(item, stack, all));
        } else if let Value::Object(members) = value {
            members.retain(|_, member| {
                self.link(member, stack, all);
                !member.is_null() && member.as_array().is_none_or(|list| !list.is_empty())
            });
        }
    }
}
