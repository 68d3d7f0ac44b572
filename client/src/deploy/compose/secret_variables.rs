//! Maps `x-berth.secret_variables`: the values of the listed variables go to Secrets Manager, and not into the task definition,
//! which viewers can read.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as ecs;
use serde_json::Value;

use super::load::Project;
use super::{Scope, entries, items, text};
use crate::deploy::fingerprint::secret_name;
use crate::deploy::notes::abridged;
use crate::json::nearest::nearest;

const KEY: &str = "secret_variables";
/// The label with which a task may read secrets without an execution role. Whoever deploys it must be allowed to read them.
const NO_EXECUTION_ROLE: (&str, &str) = ("berth.execution-role", "none");
/// Source: Secrets Manager's quotas.
const SECRET_BYTES: usize = 65_536;
/// A shorter value may well occur in other settings by chance.
const TELLING_LENGTH: usize = 6;
/// The last words of the names that usually hold a password.
const PASSWORD_WORDS: [&str; 10] =
    ["APIKEY", "CREDENTIALS", "PASS", "PASSPHRASE", "PASSWD", "PASSWORD", "PWD", "SALT", "SECRET", "TOKEN"];
/// The words before `KEY` that make it one that anyone may know.
const PUBLIC_KEYS: [&str; 6] = ["CACHE", "PARTITION", "PUBLIC", "PUBLISHABLE", "ROUTING", "SITE"];

/// Returns whether a project has any secret variable.
pub(crate) fn are_used(project: &Project) -> bool {
    let mut owners = entries(&project.model["services"]).map(|(_, service)| service).chain([&project.model]);
    owners.any(|owner| !listed(owner).is_empty())
}

/// Returns whether a variable of a service is listed as secret.
pub fn is_listed(project: &Project, service: &str, variable: &str) -> bool {
    let owners = [&project.model["services"][service], &project.model];
    owners.into_iter().flat_map(listed).any(|name| name == variable)
}

/// Checks the list of the project, which applies to every service that has such a variable.
pub(super) fn check_project(scope: &mut Scope<'_>) {
    let variables = entries(scope.services()).flat_map(|(_, service)| entries(&service["environment"]));
    let known = variables.map(|(name, _)| name).collect();
    // The variable may belong to a service of an inactive profile.
    let may_be_elsewhere = !scope.project.disabled.is_empty();
    check_list(scope, &known, may_be_elsewhere);
}

/// Turns a container's listed variables into secrets, and returns the names and values to store.
pub(super) fn map(
    scope: &mut Scope<'_>,
    family: &str,
    container: &mut ecs::ContainerDefinition,
) -> Vec<(String, String)> {
    check_list(scope, &entries(&scope.value["environment"]).map(|(name, _)| name).collect(), false);
    let names: BTreeSet<String> =
        listed(scope.value).into_iter().chain(listed(&scope.project.model)).collect();
    // Secrets Manager stores no empty value, and there is nothing to hide in one.
    let is_secret =
        |variable: &mut ecs::KeyValuePair| names.contains(variable.name()) && !variable.value().is_empty();
    let hidden: Vec<ecs::KeyValuePair> = container.environment.extract_if(.., is_secret).collect();
    note_readable(scope, container);

    let mut stored = Vec::new();
    for variable in hidden {
        if variable.value().len() > SECRET_BYTES {
            scope.error(format!(
                "the secret variable {} is larger than 64 KiB; use `secrets`",
                variable.name()
            ));
        }
        let name = secret_name(family, variable.name(), variable.value().as_bytes());
        let value_from = Some(format!("{}{name}", scope.target.secret_arn_prefix));
        container.secrets.push(ecs::Secret { name: variable.name, value_from });
        container.docker_labels.insert(NO_EXECUTION_ROLE.0.to_owned(), NO_EXECUTION_ROLE.1.to_owned());
        if let Some(value) = variable.value {
            stored.push((name, value));
        }
    }
    stored
}

fn listed(owner: &Value) -> Vec<String> {
    items(&owner["x-berth"][KEY]).iter().map(text).collect()
}

/// A misspelt name is an error, because the variable that was meant would be readable.
fn check_list(scope: &mut Scope<'_>, known: &BTreeSet<&str>, may_be_elsewhere: bool) {
    let given = &scope.value["x-berth"][KEY];
    if !given.is_null() && given.as_array().is_none_or(|names| !names.iter().all(Value::is_string)) {
        return scope.error(format!("`x-berth.{KEY}` must be a list of names, such as [DB_PASSWORD]"));
    }

    let names = listed(scope.value);
    let unlisted = || known.iter().copied().filter(|variable| names.iter().all(|name| name != variable));
    for name in names.iter().filter(|name| !known.contains(name.as_str())) {
        let problem =
            format!("`x-berth.{KEY}` lists {name:?}, which is not in `environment` or an `env_file`");
        match nearest(name, unlisted()) {
            Some(meant) if !may_be_elsewhere => scope.error(format!("{problem}; did you mean {meant}?")),
            Some(meant) => scope.note(format!("{problem}; did you mean {meant}?")),
            None if !may_be_elsewhere => scope.error(problem),
            None => {}
        }
    }
}

/// Points out the variables that look like passwords, and the settings that repeat the value of a secret variable.
fn note_readable(scope: &mut Scope<'_>, container: &ecs::ContainerDefinition) {
    let secrets = telling_secrets(scope.project);
    let is_telling = |variable: &&ecs::KeyValuePair| {
        looks_like_password(variable.name(), variable.value())
            || secrets.iter().any(|(_, value)| variable.value().contains(value))
    };
    let names: Vec<&str> =
        container.environment.iter().filter(is_telling).map(ecs::KeyValuePair::name).collect();
    if !names.is_empty() {
        scope.note(format!(
            "viewers can read {}; list passwords in `x-berth.{KEY}` to hide them",
            abridged(&names)
        ));
    }

    let settings = ["command", "entrypoint", "healthcheck", "labels", "logging", "x-berth"];
    for setting in settings {
        let given = &scope.value[setting];
        for (name, _) in secrets.iter().filter(|(_, value)| contains(given, value)) {
            scope.note(format!(
                "`{setting}` contains the value of {name}, and viewers can read it; in a shell command, write $${name}"
            ));
        }
    }
}

/// Returns the names and values of all services' secret variables, as one service may repeat the password of another.
fn telling_secrets(project: &Project) -> BTreeSet<(String, String)> {
    let of_project = listed(&project.model);
    let mut secrets = BTreeSet::new();
    for (_, service) in entries(&project.model["services"]) {
        for name in listed(service).iter().chain(&of_project) {
            secrets.insert((name.clone(), text(&service["environment"][name])));
        }
    }
    secrets.retain(|(_, value)| value.len() >= TELLING_LENGTH);
    secrets
}

fn contains(setting: &Value, secret: &str) -> bool {
    match setting {
        Value::String(text) => text.contains(secret),
        Value::Array(parts) => parts.iter().any(|part| contains(part, secret)),
        Value::Object(members) => members.values().any(|member| contains(member, secret)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

fn looks_like_password(name: &str, value: &str) -> bool {
    let is_switch_or_path =
        super::extension::flag(&value.into()).is_some() || value.len() < 2 || value.starts_with('/');
    let name = name.to_ascii_uppercase();
    let mut words = name.trim_end_matches("_BASE").rsplit(['_', '.', '-']);
    let is_named_so = match (words.next(), words.next()) {
        (Some("KEY"), before) => before.is_some_and(|word| !PUBLIC_KEYS.contains(&word)),
        (Some(last), _) => PASSWORD_WORDS.contains(&last) || last.ends_with("PASSWORD"),
        (None, _) => false,
    };
    (is_named_so && !is_switch_or_path) || url_password(value).is_some_and(|password| !password.is_empty())
}

/// Returns the password in `SCHEME://USER:PASSWORD@HOST/PATH`.
fn url_password(url: &str) -> Option<&str> {
    let (_, rest) = url.split_once("://")?;
    let authority = rest.split('/').next()?;
    let (login, _) = authority.rsplit_once('@')?;
    let (_, password) = login.split_once(':')?;
    Some(password)
}
