//! The managed policies that every installation has, under `arn:aws:iam::aws:policy/`.
//!
//! `built_in/aws.json` has AWS's documents, reduced to the services that Berth has. `tools/iam_reference.py` writes
//! it. `built_in/additions.json` adds the corresponding `berth:` actions, and what earlier releases granted beyond
//! AWS's documents. The remaining built-in policies are the [presets](super::preset).

use std::collections::BTreeMap;
use std::sync::{LazyLock, OnceLock};

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::core::arn::fnv128;
use crate::core::time::Timestamp;
use crate::iam::entity::{Header, ManagedPolicy, Version};
use crate::iam::policy::Document;
use crate::iam::preset;

/// The creation date that built-in policies report: 2025-01-01.
const CREATED_AT: Timestamp = Timestamp::from_unix_ms(1_735_689_600_000);

const AWS: &str = include_str!("built_in/aws.json");
const VALID: &str = "the embedded file is valid JSON, which a test checks";

/// The built-in policies by name, each with its path and name. To save memory, AWS's are parsed when they are first used.
static POLICIES: LazyLock<BTreeMap<String, (String, OnceLock<ManagedPolicy>)>> = LazyLock::new(|| {
    let aws: BTreeMap<String, IgnoredAny> = serde_json::from_str(AWS).expect(VALID);
    let aws = aws.into_keys().map(|path| (path, OnceLock::new()));
    let presets = preset::statements()
        .map(|(path, statements)| (path.clone(), OnceLock::from(policy(&path, statements))));
    aws.chain(presets).map(|entry| (name_of(&entry.0).to_owned(), entry)).collect()
});

/// Actions that Berth's copies of these AWS policies also allow.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Addition {
    sid: String,
    policies: Vec<String>,
    action: Vec<String>,
    condition: Option<Value>,
}

/// Returns the built-in policy with this name.
pub fn get(name: &str) -> Option<&'static ManagedPolicy> {
    let (path, parsed) = POLICIES.get(name)?;
    Some(parsed.get_or_init(|| policy(path, aws_statements(path))))
}

/// Returns all built-in policies, sorted by name.
pub fn all() -> impl Iterator<Item = &'static ManagedPolicy> {
    POLICIES.keys().filter_map(|name| get(name))
}

fn name_of(path_and_name: &str) -> &str {
    path_and_name.rsplit('/').next().unwrap_or_default()
}

fn aws_statements(path_and_name: &str) -> Value {
    let (_, rest) = AWS.split_once(&format!("\"{path_and_name}\":")).expect("the name is from this file");
    let mut statements =
        Vec::<Value>::deserialize(&mut serde_json::Deserializer::from_str(rest)).expect(VALID);
    let additions: Vec<Addition> =
        serde_json::from_str(include_str!("built_in/additions.json")).expect(VALID);
    for one in additions.into_iter().filter(|one| one.policies.iter().any(|it| it == name_of(path_and_name)))
    {
        let mut statement = json!({"Sid": one.sid, "Effect": "Allow", "Action": one.action, "Resource": "*"});
        if let Some(condition) = one.condition {
            statement["Condition"] = condition;
        }
        statements.push(statement);
    }
    Value::Array(statements)
}

fn policy(path_and_name: &str, statements: Value) -> ManagedPolicy {
    let (path, name) = path_and_name.split_at(path_and_name.rfind('/').map_or(0, |at| at + 1));
    let text = format!("{:#}", json!({"Version": "2012-10-17", "Statement": statements}));
    let header = Header {
        name: name.to_owned(),
        path: path.to_owned(),
        id: format!("ANPA{}", &format!("{:032X}", fnv128(name.as_bytes()))[..17]),
        created_at: CREATED_AT,
        tags: BTreeMap::new(),
        generation: 1,
    };
    ManagedPolicy {
        header,
        description: String::new(),
        versions: BTreeMap::from([(
            1,
            Version { document: Document::stored(&text), created_at: CREATED_AT },
        )]),
        default_version: 1,
        last_version: 1,
        is_built_in: true,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::iam::policy::{AttachedPolicy, Caller, Context, Kind, Policies, Request, evaluate};

    #[test]
    fn every_policy_parses_and_has_its_own_id() {
        for policy in all() {
            let parsed = Document::parse(policy.document().unwrap().text(), Kind::Identity);
            assert_eq!(policy.document().unwrap().unset_keys().next(), None, "{}", policy.header.name);
            assert_eq!(parsed.err(), None, "{}", policy.header.name);
        }
        assert_eq!(all().map(|policy| &policy.header.id).collect::<BTreeSet<_>>().len(), all().count());
    }

    #[test]
    fn only_the_administrator_policies_can_grant_rights() {
        let caller = Caller::User { arn: "arn:aws:iam::1:user/a" };
        for action in
            ["iam:AttachUserPolicy", "iam:CreateAccessKey", "berth:CreateAccessKey", "berth:SaveBackup"]
        {
            let request = Request { caller, action, resource: "*", context: &Context::default() };
            let allows = |policy: &&ManagedPolicy| {
                let identity = vec![AttachedPolicy { name: "", document: policy.document().unwrap() }];
                evaluate(&request, &Policies { identity, ..Policies::default() }).is_allowed()
            };
            let names: Vec<&str> = all().filter(allows).map(|policy| policy.header.name.as_str()).collect();
            let expected = ["AdministratorAccess", "IAMFullAccess"];
            assert_eq!(names, expected[..if action.starts_with("iam:") { 2 } else { 1 }], "{action}");
        }
    }
}
