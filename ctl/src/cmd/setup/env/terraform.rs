//! The override file that points Terraform's AWS provider at Berth. Old providers ignore `AWS_ENDPOINT_URL`, and each
//! version knows other endpoints, so the names come from the provider's own schema. The file holds no credentials.

use serde_json::Value;

use super::Variables;
use crate::cmd::setup::check::read_json;
use crate::failure::Failure;

const HINT: &str = "run `tofu init`, then `tofu providers schema -json`";

/// What to override besides the endpoints, if the provider has it. With null, the environment applies.
const ARGUMENTS: [(&str, &str); 5] = [
    ("access_key", "null"),
    ("profile", "null"),
    ("s3_use_path_style", "true"),
    ("secret_key", "null"),
    ("token", "null"),
];

pub(super) fn override_file(
    schema: &str,
    aliases: &[String],
    variables: &Variables,
) -> Result<String, Failure> {
    let body = body(&read_json(schema, HINT)?, variables)
        .ok_or_else(|| Failure::usage("the schema has no AWS provider").hint(HINT))?;
    let aliases = aliases.iter().map(|alias| format!("  alias = {}\n", quoted(alias)));
    let blocks = std::iter::once(String::new()).chain(aliases);
    let blocks: Vec<String> =
        blocks.map(|alias| format!("provider \"aws\" {{\n{alias}{body}\n}}\n")).collect();
    Ok(format!("# Written by `berth env --terraform`. Delete this file to use AWS.\n{}", blocks.join("\n")))
}

fn body(schema: &Value, variables: &Variables) -> Option<String> {
    let (_, provider) =
        schema["provider_schemas"].as_object()?.iter().find(|(name, _)| name.ends_with("/aws"))?;
    let block = &provider["provider"]["block"];
    let services = block["block_types"]["endpoints"]["block"]["attributes"].as_object()?;
    let is_name = |name: &String| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if !services.keys().all(is_name) {
        return None;
    }
    let url = variables.get("AWS_ENDPOINT_URL")?.as_deref()?;
    let control = variables.get("AWS_ENDPOINT_URL_S3_CONTROL").and_then(Option::as_deref).unwrap_or(url);
    let arguments = ARGUMENTS.iter().filter(|(name, _)| block["attributes"].get(*name).is_some());
    let mut lines: Vec<String> = arguments.map(|(name, value)| format!("  {name} = {value}")).collect();
    lines.push("  endpoints {".to_owned());
    for name in services.keys() {
        lines.push(format!("    {name} = {}", quoted(if name == "s3control" { control } else { url })));
    }
    lines.push("  }".to_owned());
    Some(lines.join("\n"))
}

/// Returns an HCL string without interpolation.
fn quoted(text: &str) -> String {
    Value::from(text).to_string().replace("${", "$${").replace("%{", "%%{")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_the_provider_knows_is_overridden() {
        let schema = |service: &str| {
            let endpoints = json!({"block": {"attributes": {service: {}}}});
            let block = json!({"attributes": {"profile": {}}, "block_types": {"endpoints": endpoints}});
            json!({"provider_schemas": {"registry.terraform.io/hashicorp/aws": {"provider": {"block": block}}}})
        };
        let variables = Variables::from([("AWS_ENDPOINT_URL".to_owned(), Some("http://a/${b}".to_owned()))]);
        let expected = "  profile = null\n  endpoints {\n    rds = \"http://a/$${b}\"\n  }";
        assert_eq!(body(&schema("rds"), &variables).unwrap(), expected);
        assert_eq!(body(&schema("a }"), &variables), None);
        assert_eq!(body(&json!({"format_version": "1.0"}), &variables), None);
    }
}
