//! The ECS settings in `AWS::CloudFormation::Init`, where AWS's reference architecture names the cluster of its hosts.
//!
//! Machines have no `cfn-init`, and Berth reads their cluster from the user data. So the lines with those settings are
//! appended to it, in a form that does nothing when it runs.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

use super::evaluate::{Evaluator, unknown};
use crate::resource::Properties;
use crate::template::is_unknown;

const SETTINGS: [&str; 2] = ["ECS_CLUSTER=", "ECS_INSTANCE_ATTRIBUTES="];

/// Adds the settings to the evaluated `properties` of a launch configuration or template, if its script calls `cfn-init`.
pub(super) fn add_settings(
    evaluator: &mut Evaluator<'_>,
    type_name: &str,
    source: &Value,
    mut properties: Properties,
) -> Result<Properties, String> {
    let user_data = match type_name {
        "AWS::AutoScaling::LaunchConfiguration" => properties.get_mut("UserData"),
        "AWS::EC2::LaunchTemplate" => {
            properties.get_mut("LaunchTemplateData").and_then(|it| it.get_mut("UserData"))
        }
        _ => None,
    };
    let Some(user_data) = user_data else { return Ok(properties) };
    let steps = steps(evaluator, &source.to_string())?;
    if steps.iter().any(is_unknown) || (!steps.is_empty() && is_unknown(user_data)) {
        *user_data = unknown(&json!([user_data.take(), steps]));
    } else if let Some(extended) = extended(user_data, &steps) {
        *user_data = extended.into();
    }
    Ok(properties)
}

fn has_setting(text: &str) -> bool {
    SETTINGS.iter().any(|setting| text.contains(setting))
}

fn members(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_object().into_iter().flat_map(Map::values)
}

/// Evaluates the commands and files that have a setting, of the resources that `source` names for `cfn-init`.
fn steps(evaluator: &mut Evaluator<'_>, source: &str) -> Result<Vec<Value>, String> {
    let (template, mut steps) = (evaluator.template, Vec::new());
    let Some((_, arguments)) = source.split_once("cfn-init") else { return Ok(steps) };
    let words: BTreeSet<&str> = arguments.split(|char: char| !char.is_ascii_alphanumeric()).collect();
    let named = template.section("Resources").filter(|(id, _)| words.contains(id.as_str()));
    let configs = named.flat_map(|(_, entry)| members(&entry["Metadata"]["AWS::CloudFormation::Init"]));
    for step in configs.flat_map(|config| members(&config["files"]).chain(members(&config["commands"]))) {
        let text = step.to_string();
        evaluator.spend(text.len())?;
        if has_setting(&text) {
            steps.push(evaluator.value(step)?);
        }
    }
    Ok(steps)
}

/// Copies only the lines with a setting, because the rest of `ecs.config` can hold registry passwords.
fn extended(user_data: &Value, steps: &[Value]) -> Option<String> {
    let texts = steps.iter().flat_map(|step| [&step["content"], &step["command"]]).filter_map(Value::as_str);
    let lines = texts.flat_map(str::lines).filter(|line| has_setting(line)).collect::<Vec<_>>().join("\n");
    let script = String::from_utf8(STANDARD.decode(user_data.as_str()?).ok()?).ok()?;
    (!lines.is_empty() && script.trim_start().starts_with("#!"))
        .then(|| STANDARD.encode(format!("{script}\n\ncat >/dev/null <<'CFN_INIT'\n{lines}\nCFN_INIT\n")))
}
