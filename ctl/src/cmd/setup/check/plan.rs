//! Pure functions that classify the resources of a Terraform plan or state by how Berth supports them.
//!
//! Source: OpenTofu, "JSON Output Format".

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;

use super::arguments;
use super::providers::Skipped;

const TYPES: &str = include_str!("types.txt");

/// Berth's level of support for a resource, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Support {
    Supported,
    /// The resource belongs to a Terraform provider or a provider block that does not call Berth.
    OtherProvider,
    NoEffect,
    /// The resource type is supported, but the resource uses an unsupported argument.
    Rejected,
    NotOffered,
}

/// The support verdict for one instance of a Terraform resource or data source.
#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) address: String,
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) support: Support,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) reason: String,
}

/// Returns a finding for each resource, sorted by support level and address. Resources that the plan only deletes are
/// left out.
pub(super) fn review(
    document: &Value,
    skipped: &Skipped,
    ignores_hardening: bool,
) -> Result<Vec<Finding>, &'static str> {
    if !document["format_version"].as_str().is_some_and(|version| version.starts_with(['0', '1'])) {
        return Err("it is not the output of `tofu show -json` or `terraform show -json`");
    }
    if document["errored"] == true {
        return Err("the plan is incomplete, because planning failed");
    }
    let mut found = BTreeMap::new();
    let mut add = |resource: &Value, values: &Value| {
        let mut finding = classify(resource, values, ignores_hardening);
        if let Some(block) = skipped.block_of(&finding.address) {
            finding.support = Support::OtherProvider;
            finding.reason = format!("It uses the provider block {block}.");
        }
        found.insert(finding.address.clone(), finding);
    };
    // Data sources that were read while planning are only in the prior state.
    let prior = resources(&document["prior_state"]["values"])
        .into_iter()
        .filter(|resource| resource["mode"] == "data");
    for resource in prior.chain(resources(&document["values"])) {
        add(resource, &resource["values"]);
    }
    for resource in items(&document["resource_changes"]) {
        if items(&resource["change"]["actions"]).iter().any(|action| action != "delete" && action != "forget")
        {
            add(resource, &resource["change"]["after"]);
        }
    }
    let mut all: Vec<Finding> = found.into_values().collect();
    all.sort_by_key(|finding| finding.support);
    Ok(all)
}

/// Returns the addresses of the resources whose provisioners name the registry of AWS. A plan has the text of a command only
/// if the command is constant, and otherwise what it refers to.
pub(super) fn registry_logins(document: &Value) -> Vec<String> {
    let (mut found, mut modules) =
        (Vec::new(), vec![(String::new(), &document["configuration"]["root_module"])]);
    while let Some((prefix, module)) = modules.pop() {
        for resource in items(&module["resources"]) {
            let text = resource["provisioners"].to_string();
            if text.contains(".dkr.ecr.") || (text.contains("repository_url") && text.contains("account")) {
                found.push(format!("{prefix}{}", resource["address"].as_str().unwrap_or_default()));
            }
        }
        let calls = module["module_calls"].as_object().into_iter().flatten();
        modules.extend(calls.map(|(name, call)| (format!("{prefix}module.{name}."), &call["module"])));
    }
    found
}

// === impl Support ===

impl Support {
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Supported => "supported",
            Self::OtherProvider => "other provider",
            Self::NoEffect => "no effect",
            Self::Rejected => "rejected",
            Self::NotOffered => "not offered",
        }
    }
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the resources of all modules in a Terraform state.
fn resources(values: &Value) -> Vec<&Value> {
    let (mut all, mut modules) = (Vec::new(), vec![&values["root_module"]]);
    while let Some(module) = modules.pop() {
        all.extend(items(&module["resources"]));
        modules.extend(items(&module["child_modules"]));
    }
    all
}

fn classify(resource: &Value, values: &Value, ignores_hardening: bool) -> Finding {
    let (name, mode) = (
        resource["type"].as_str().unwrap_or_default(),
        if resource["mode"] == "data" { "data." } else { "" },
    );
    let listed = match name.strip_prefix("aws_alb") {
        Some(rest) => format!("{mode}aws_lb{rest}"),
        None => format!("{mode}{name}"),
    };
    let is_aws = name.starts_with("aws_") || name.starts_with("awscc_");
    let (support, reason) = if is_aws {
        look_up(&listed, values, ignores_hardening)
    } else {
        (Support::OtherProvider, String::new())
    };
    let address = resource["address"].as_str().unwrap_or(name).to_owned();
    Finding { address, kind: format!("{mode}{name}"), support, reason }
}

fn look_up(kind: &str, values: &Value, ignores_hardening: bool) -> (Support, String) {
    let Some(line) = TYPES.lines().find(|line| line.split(' ').any(|word| word == kind)) else {
        return (Support::NotOffered, String::new());
    };
    let mut verdict = arguments::judge(kind, values);
    for name in verdict.hardening.into_iter().chain(line.starts_with("hardening").then_some("It")) {
        if ignores_hardening {
            verdict.notes.push(format!("{name} has no effect."));
        } else {
            verdict
                .rejected
                .push(format!("{name} needs `berth stack hardening ignore`, and then has no effect."));
        }
    }
    if !verdict.rejected.is_empty() {
        return (Support::Rejected, verdict.rejected.join(" "));
    }
    match line.split_once(" : ").map(|(_, reason)| reason).or(verdict.no_effect) {
        Some(reason) => (Support::NoEffect, reason.to_owned()),
        None => (Support::Supported, verdict.notes.join(" ")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_resource_of_a_plan_is_reported_once() {
        let change = |kind: &str, action: &str, after: Value| json!({"address": format!("{kind}.a"), "type": kind, "mode": "managed", "change": {"actions": [action], "after": after}});
        let data =
            json!({"address": "module.a.module.b.data.aws_kms_key.a", "type": "aws_kms_key", "mode": "data"});
        let old = json!({"address": "aws_sqs_queue.a", "type": "aws_sqs_queue", "mode": "managed"});
        let plan = json!({
            "format_version": "1.2",
            "prior_state": {"values": {"root_module": {"resources": [old], "child_modules": [{"child_modules": [{"resources": [data]}]}]}}},
            "resource_changes": [
                change("aws_alb_listener", "create", json!({"default_action": [{"type": "authenticate-oidc"}, {"type": "forward"}]})),
                change("aws_db_instance", "no-op", json!({})),
                change("aws_lb_listener", "update", json!({"default_action": [{"type": "forward"}, {"type": "authenticate-cognito"}]})),
                change("aws_nat_gateway", "create", json!({})),
                change("aws_sns_topic", "create", json!({"fifo_topic": false, "kms_master_key_id": ""})),
                change("aws_sqs_queue", "delete", Value::Null),
                change("random_id", "create", json!({})),
            ],
        });
        let found: Vec<String> = review(&plan, &Skipped::default(), false)
            .unwrap()
            .iter()
            .map(|one| format!("{} {}", one.kind, one.support.text()))
            .collect();
        let expected = [
            "aws_alb_listener supported",
            "aws_sns_topic supported",
            "random_id other provider",
            "aws_nat_gateway no effect",
            "aws_lb_listener rejected",
            "aws_db_instance not offered",
            "data.aws_kms_key not offered",
        ];
        assert_eq!(found, expected);
        assert!(review(&json!({"version": 4, "resources": []}), &Skipped::default(), false).is_err());
    }

    #[test]
    fn a_provisioner_that_logs_in_to_aws_is_found_in_a_module() {
        let resource = |address, line| json!({"address": address, "provisioners": [{"expressions": {"command": {"constant_value": line}}}]});
        let module = json!({"resources": [resource("a.push", "docker login 1.dkr.ecr.r.amazonaws.com"), resource("a.other", "true")]});
        let plan = json!({"configuration": {"root_module": {"module_calls": {"app": {"module": module}}}}});
        assert_eq!(registry_logins(&plan), ["module.app.a.push"]);
    }

    #[test]
    fn the_table_is_well_formed() {
        for line in TYPES.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            match line.split(' ').collect::<Vec<_>>().as_slice() {
                ["supported", ..] => {}
                ["no-effect" | "hardening", ..] => assert!(line.contains(" : "), "{line}"),
                _ => panic!("{line}"),
            }
        }
    }
}
