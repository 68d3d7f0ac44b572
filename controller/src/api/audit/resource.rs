//! Extracts the resources of an audit event, and converts resources into the patterns that policies use.

use serde_json::{Value, json};

use super::decoded::{Decoded, Value as Field};

/// The resource types whose last ARN segment Berth generates, so that it differs from one call to the next.
const GENERATED: [&str; 7] = [
    "task/",
    "container-instance/",
    "service-deployment/",
    "service-revision/",
    "task-set/",
    "daemon-deployment/",
    "daemon-revision/",
];

/// Returns the resources in a response: its own ARNs, and the ARN of each object that it returns.
pub(super) fn returned(response: &Decoded<'_>) -> Vec<String> {
    let mut found = Vec::new();
    for (field, value) in response.fields().filter(|(field, _)| field.name != "failures") {
        for value in value.items() {
            match value {
                Field::String(arn) if field.name.ends_with("arn") => found.push((*arn).to_owned()),
                Field::Message(object) => found.extend(own_identifier(object)),
                _ => {}
            }
        }
    }
    found
}

/// Returns the id of the access key that a request refers to. Access keys have no ARN.
pub(super) fn access_key(request: &Decoded<'_>) -> Option<String> {
    let id = request.get("access_key_id")?;
    id.as_str().filter(|id| is_access_key_id(id)).map(str::to_owned)
}

/// Whether a text looks like an access key id, and so is not a secret that was pasted into the wrong field.
pub(super) fn is_access_key_id(text: &str) -> bool {
    (16..=32).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit())
}

/// Builds an entry of a record's `resources` list.
pub(super) fn entry(resource: &str) -> Value {
    json!({ "type": resource_type(resource), "ARN": resource })
}

/// Returns the `Resource` of a policy statement that allows this resource. A generated id becomes a wildcard, to cover
/// later resources too.
pub(super) fn pattern(resource: &str) -> String {
    if resource == "*" {
        return resource.to_owned();
    }
    let stem = match split(resource) {
        Some(("ecs", part))
            if part.trim_start_matches("daemon-").starts_with("task-definition/") && part.contains(':') =>
        {
            resource.rfind(':')
        }
        Some(("ecs", part)) if GENERATED.iter().any(|kind| part.starts_with(kind)) => resource.rfind('/'),
        // Generalise an S3 object key to its prefix, because a policy for one exact key would be too narrow. Deployment
        // tools name uploaded assets by their hashes, and write a lock file next to their state file.
        Some(("s3", _)) => resource.rfind('/'),
        Some(("logs", _)) => resource.find(":log-stream:").map(|at| at + ":log-stream".len()),
        _ => None,
    };
    let mut pattern = String::new();
    // Escape wildcards. Otherwise a caller could name a resource `*` to widen the policy that is suggested from its
    // recorded calls.
    for char in stem.map_or(resource, |last| &resource[..=last]).chars() {
        match char {
            '*' | '?' | '$' => pattern.extend(['$', '{', char, '}']),
            _ => pattern.push(char),
        }
    }
    pattern.extend(stem.map(|_| '*'));
    pattern
}

/// Splits an ARN into its service and its resource part.
fn split(arn: &str) -> Option<(&str, &str)> {
    let mut parts = arn.strip_prefix("arn:")?.splitn(5, ':');
    Some((parts.nth(1)?, parts.nth(2)?))
}

/// Returns an object's own identifier: its `arn`, its `access_key_id`, or an ARN named after its type, such as
/// `task_arn` in a `Task`.
fn own_identifier(object: &Decoded<'_>) -> Option<String> {
    let is_own = |name: &str| {
        let stem = name.strip_suffix("_arn").map(|stem| stem.replace('_', ""));
        matches!(name, "arn" | "access_key_id")
            || stem.is_some_and(|stem| stem.eq_ignore_ascii_case(object.kind.name))
    };
    object.fields().find(|(field, _)| is_own(field.name))?.1.as_str().map(str::to_owned)
}

/// Returns a resource's CloudFormation type name, such as `AWS::ECS::TaskDefinition`.
fn resource_type(resource: &str) -> String {
    let Some((service, part)) = split(resource) else { return "AWS::IAM::AccessKey".to_owned() };
    let service = match service {
        "s3" => return if part.contains('/') { "AWS::S3::Object" } else { "AWS::S3::Bucket" }.to_owned(),
        "acm" => "CertificateManager".to_owned(),
        "autoscaling" => "AutoScaling".to_owned(),
        "cloudwatch" => "CloudWatch".to_owned(),
        "guardduty" => "GuardDuty".to_owned(),
        "codedeploy" => "CodeDeploy".to_owned(),
        "elasticloadbalancing" => "ElasticLoadBalancingV2".to_owned(),
        "secretsmanager" => "SecretsManager".to_owned(),
        "servicediscovery" => "ServiceDiscovery".to_owned(),
        short if short.len() <= 3 => short.to_uppercase(),
        other => capitalised(other),
    };
    let kind = match part.split(['/', ':']).next().unwrap_or_default() {
        "loadbalancer" => "load-balancer",
        "targetgroup" => "target-group",
        "deploymentgroup" => "deployment-group",
        other => other,
    };
    format!("AWS::{service}::{}", capitalised(kind))
}

fn capitalised(words: &str) -> String {
    let word = |word: &str| word.split_at_checked(1).map(|(first, rest)| first.to_uppercase() + rest);
    words.split('-').filter_map(word).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_generated_ids_become_wildcards() {
        let rows = [
            ("ecs:r:1:task/prod/0123", "ecs:r:1:task/prod/*"),
            ("ecs:r:1:task-definition/web:7", "ecs:r:1:task-definition/web:*"),
            ("ecs:r:1:task-definition/web", "ecs:r:1:task-definition/web"),
            ("ecs:r:1:service/prod/web", "ecs:r:1:service/prod/web"),
            ("logs:r:1:log-group:/app:log-stream:web/1", "logs:r:1:log-group:/app:log-stream:*"),
            ("ecs:r:1:task/*/0123", "ecs:r:1:task/${*}/*"),
            ("ssm:r:1:parameter/*?${x}", "ssm:r:1:parameter/${*}${?}${$}{x}"),
        ];
        for (resource, expected) in rows {
            assert_eq!(pattern(&format!("arn:aws:{resource}")), format!("arn:aws:{expected}"));
        }
        assert_eq!(pattern("*"), "*");
    }

    #[test]
    fn types_are_named_as_cloudformation_does() {
        assert_eq!(resource_type("arn:aws:ecs:r:1:task-definition/web:7"), "AWS::ECS::TaskDefinition");
        assert_eq!(resource_type("arn:aws:secretsmanager:r:1:secret:db-a"), "AWS::SecretsManager::Secret");
        assert_eq!(resource_type("arn:aws:logs:r:1:log-group:/app"), "AWS::Logs::LogGroup");
    }
}
