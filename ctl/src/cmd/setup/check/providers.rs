//! Finds the resources of a Terraform plan whose provider block does not call Berth.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

/// The arguments with which a provider block overrides what `berth env` sets.
const OWN_CONNECTION: [&str; 3] = ["access_key", "endpoints", "profile"];

/// The names of the skipped provider blocks, by the addresses of their resources without instance keys.
#[derive(Debug, Default)]
pub(super) struct Skipped(BTreeMap<String, String>);

// === impl Skipped ===

impl Skipped {
    /// Skips the blocks in `skip`, and aliases with their own credentials or endpoints that are not in `include`.
    pub(super) fn of(plan: &Value, skip: &[String], include: &[String]) -> Result<Self, String> {
        let configuration = &plan["configuration"];
        let blocks: BTreeMap<&str, &Value> = members(&configuration["provider_config"]).collect();
        if let Some(unknown) = skip.iter().chain(include).find(|name| !blocks.contains_key(name.as_str())) {
            let names: Vec<&str> = blocks.into_keys().collect();
            return Err(if names.is_empty() {
                "it does not say which provider block a resource uses; only a plan does".to_owned()
            } else {
                format!("it has no provider block {unknown}, only {}", names.join(", "))
            });
        }
        let mut skipped: BTreeSet<&str> = skip.iter().map(String::as_str).collect();
        for (name, block) in blocks {
            let has_own = OWN_CONNECTION.iter().any(|argument| !block["expressions"][argument].is_null());
            if block["alias"].is_string() && has_own && !include.iter().any(|included| included == name) {
                skipped.insert(name);
            }
        }
        let (mut found, mut modules) =
            (BTreeMap::new(), vec![(String::new(), &configuration["root_module"])]);
        while let Some((prefix, module)) = modules.pop() {
            for resource in module["resources"].as_array().into_iter().flatten() {
                let text = |name: &str| resource[name].as_str().unwrap_or_default();
                let block = text("provider_config_key");
                if skipped.contains(block) {
                    found.insert(format!("{prefix}{}", text("address")), block.to_owned());
                }
            }
            let calls = members(&module["module_calls"]);
            modules.extend(calls.map(|(name, call)| (format!("{prefix}module.{name}."), &call["module"])));
        }
        Ok(Self(found))
    }

    /// Returns the provider block of a resource instance, if it is skipped.
    pub(super) fn block_of(&self, address: &str) -> Option<&str> {
        self.0.get(&without_keys(address)).map(String::as_str)
    }
}

fn members(object: &Value) -> impl Iterator<Item = (&str, &Value)> {
    object.as_object().into_iter().flatten().map(|(name, value)| (name.as_str(), value))
}

/// Removes the keys of `count` and `for_each` from an address. A quoted key can contain brackets and escaped quotes.
fn without_keys(address: &str) -> String {
    let unescaped = address.replace(r"\\", "").replace(r#"\""#, "");
    let unquoted: String = unescaped.split('"').step_by(2).collect();
    unquoted.split(['[', ']']).step_by(2).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn an_alias_is_skipped_if_it_is_named_or_has_its_own_connection() {
        let queue = |name: &str, block: &str| json!({"address": format!("aws_sqs_queue.{name}"), "provider_config_key": block});
        let plan = json!({"configuration": {
            "provider_config": {
                "aws": {"expressions": {"profile": {}}},
                "aws.cloud": {"alias": "cloud", "expressions": {"profile": {}}},
                "aws.west": {"alias": "west", "expressions": {"region": {}}},
            },
            "root_module": {
                "resources": [queue("a", "aws"), queue("b", "aws.west")],
                "module_calls": {"m": {"module": {"resources": [queue("a", "aws.cloud")]}}},
            },
        }});
        let skipped = |skip: &[String], include: &[String]| {
            let found = Skipped::of(&plan, skip, include).unwrap();
            ["aws_sqs_queue.a", "aws_sqs_queue.b[0]", "module.m[1].aws_sqs_queue.a"]
                .map(|it| found.block_of(it).is_some())
        };
        assert_eq!(skipped(&[], &[]), [false, false, true]);
        assert_eq!(skipped(&["aws.west".into()], &["aws.cloud".into()]), [false, true, false]);
        assert!(Skipped::of(&plan, &["west".into()], &[]).unwrap_err().ends_with("aws, aws.cloud, aws.west"));
        assert!(Skipped::of(&json!({}), &["aws".into()], &[]).unwrap_err().ends_with("only a plan does"));
    }

    proptest! {
        #[test]
        fn any_instance_key_is_removed(key in r#"[a.\[\]"\\\n]{0,8}"#) {
            let address = format!("module.m[{0}].aws_vpc.v[{0}]", json!(key));
            prop_assert_eq!(without_keys(&address), "module.m.aws_vpc.v");
        }
    }
}
