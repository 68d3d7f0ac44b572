//! Copilot's addons: templates that are merged into one nested stack, whose outputs reach the workload's tasks.

pub(crate) use berth_proto::convention::ADDONS_STACK;
use berth_stack::template::parse_document;
use serde_json::{Map, Value, json};

use super::{Target, attribute};
use crate::cmd::deployment::apply::compose::load::{entries, items};

const MERGED_SECTIONS: [&str; 6] =
    ["Conditions", "Mappings", "Metadata", "Outputs", "Parameters", "Resources"];

/// The files of an `addons` folder.
#[derive(Debug, Default)]
pub(crate) struct Addons {
    /// The merged template, or null if there is none.
    pub(crate) template: Value,
    /// The content of `addons.parameters.yml`.
    pub(super) parameters: Map<String, Value>,
}

/// Parses YAML with CloudFormation's tags. A file that has only comments is null.
pub(super) fn parse(text: &str) -> Result<Value, String> {
    let is_blank = |line: &str| line.is_empty() || line == "---" || line.starts_with('#');
    if text.lines().map(str::trim).all(is_blank) { Ok(Value::Null) } else { parse_document(text) }
}

// === impl Addons ===

impl Addons {
    /// Merges a file into the others.
    pub(crate) fn add(&mut self, file_name: &str, text: &str) -> Result<(), String> {
        let document = parse(text)?;
        if !document.is_object() && !document.is_null() {
            return Err("a template must be a map".to_owned());
        }
        if file_name.starts_with("addons.parameters.") {
            self.parameters = document["Parameters"].as_object().ok_or("`Parameters` is missing")?.clone();
            return Ok(());
        }
        for section in MERGED_SECTIONS {
            for (name, value) in entries(&document[section]) {
                let known = &mut self.template[section][name];
                // Copilot merges mappings by their first two levels.
                let is_compatible =
                    |(key, value): (&String, &Value)| known.get(key).is_none_or(|own| own == value);
                if section == "Mappings" && known.is_object() && entries(value).all(is_compatible) {
                    entries(value).for_each(|(key, value)| known[key] = value.clone());
                } else if known.is_null() {
                    known.clone_from(value);
                } else if *known != *value
                    && !(section == "Parameters" && ["App", "Env", "Name"].contains(&name.as_str()))
                {
                    return Err(format!("{section}.{name} is defined differently in another file"));
                }
            }
        }
        let transforms = &document["Transform"];
        for transform in transforms.as_array().map_or_else(|| std::slice::from_ref(transforms), Vec::as_slice)
        {
            if !transform.is_null() {
                append(&mut self.template["Transform"], transform.clone());
            }
        }
        Ok(())
    }

    /// Removes the versioning of buckets, and returns their logical ids.
    pub(crate) fn remove_versioning(&mut self) -> Vec<String> {
        let resources =
            self.template.get_mut("Resources").and_then(Value::as_object_mut).into_iter().flatten();
        let changed = resources.filter_map(|(id, resource)| {
            resource
                .get_mut("Properties")?
                .as_object_mut()?
                .remove("VersioningConfiguration")
                .map(|_| id.clone())
        });
        changed.collect()
    }

    /// Adds the nested stack to the template of a workload or an environment. Its `TemplateURL` is left to the caller.
    pub(super) fn attach(
        &self,
        parent: &mut Value,
        target: Target<'_>,
        workload: Option<&str>,
    ) -> Result<(), String> {
        if self.template.is_null() {
            return Ok(());
        }
        let (mut parameters, declared) = (self.parameters.clone(), &self.template["Parameters"]);
        for (name, value) in
            [("App", Some(target.application)), ("Env", Some(target.environment)), ("Name", workload)]
        {
            parameters.extend(declared.get(name).and(value).map(|value| (name.to_owned(), value.into())));
        }
        if let Some(name) = parameters.keys().find(|name| declared.get(name.as_str()).is_none()) {
            return Err(format!("addons.parameters.yml sets {name}, which no addon declares"));
        }
        if let Some((name, _)) =
            entries(declared).find(|(name, it)| it["Default"].is_null() && !parameters.contains_key(*name))
        {
            return Err(format!(
                "the addons' parameter {name} needs a default, or a value in addons.parameters.yml"
            ));
        }
        parent["Resources"][ADDONS_STACK] =
            json!({"Type": "AWS::CloudFormation::Stack", "Properties": {"Parameters": parameters}});
        for (name, output) in entries(&self.template["Outputs"]).filter(|_| workload.is_some()) {
            let resource = &self.template["Resources"][output["Value"]["Ref"].as_str().unwrap_or_default()];
            pass_output(parent, name, resource["Type"].as_str().unwrap_or_default());
        }
        Ok(())
    }
}

/// Gives an output to the tasks, according to the type of the resource that it refers to.
fn pass_output(parent: &mut Value, output: &str, kind: &str) {
    let (name, value) = (snake_case(output), attribute(ADDONS_STACK, &format!("Outputs.{output}")));
    if kind == "AWS::IAM::ManagedPolicy" {
        return append(&mut parent["Resources"]["TaskRole"]["Properties"]["ManagedPolicyArns"], value);
    }
    let of_service = "/Resources/Service/Properties/NetworkConfiguration/AwsvpcConfiguration/SecurityGroups";
    for path in [of_service, "/Outputs/SecurityGroups/Value/Fn::Join/1"] {
        if let Some(groups) = parent.pointer_mut(path).filter(|_| kind == "AWS::EC2::SecurityGroup") {
            append(groups, value.clone());
        }
    }
    let (list, key, count) = match kind {
        "AWS::SecretsManager::Secret" => ("Secrets", "ValueFrom", 1),
        _ => ("Environment", "Value", usize::MAX),
    };
    for container in super::containers(parent).take(count) {
        if !items(&container["Environment"])
            .chain(items(&container["Secrets"]))
            .any(|one| one["Name"] == name)
        {
            append(&mut container[list], json!({"Name": name, key: value}));
        }
    }
}

fn append(list: &mut Value, item: Value) {
    match list {
        Value::Array(items) if items.contains(&item) => {}
        Value::Array(items) => items.push(item),
        _ => *list = json!([item]),
    }
}

/// Converts `myS3BucketARN` to `MY_S3_BUCKET_ARN`.
fn snake_case(name: &str) -> String {
    let (letters, mut converted) = (Vec::from_iter(name.chars()), String::new());
    for (index, letter) in letters.iter().enumerate() {
        let starts_word = letters.get(index + 1).is_some_and(char::is_ascii_lowercase);
        if index > 0
            && letter.is_ascii_uppercase()
            && (starts_word || !letters[index - 1].is_ascii_uppercase())
        {
            converted.push('_');
        }
        converted.push(letter.to_ascii_uppercase());
    }
    converted
}
