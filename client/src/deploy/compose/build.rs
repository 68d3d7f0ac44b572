//! Maps a service's `build` to the arguments of `docker build`. Source: Compose Build Specification.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::Value;

use super::super::manifest::ImageBuild;
use super::{Scope, entries, items, service_name, text};
use crate::image::{Architecture, Build, Dockerfile};

/// The `build` keys that map to a `docker build` flag, which is repeated for each value.
const FLAGS: [(&str, &str); 13] = [
    ("additional_contexts", "--build-context"),
    ("args", "--build-arg"),
    ("cache_from", "--cache-from"),
    ("cache_to", "--cache-to"),
    ("entitlements", "--allow"),
    ("labels", "--label"),
    ("network", "--network"),
    ("no_cache", "--no-cache"),
    ("no_cache_filter", "--no-cache-filter"),
    ("pull", "--pull"),
    ("shm_size", "--shm-size"),
    ("ssh", "--ssh"),
    ("target", "--target"),
];
const OTHER_KEYS: [&str; 8] = [
    "context",
    "dockerfile",
    "dockerfile_inline",
    "extra_hosts",
    "platforms",
    "privileged",
    "secrets",
    "ulimits",
];
const NO_EFFECT: &[&str] = &["isolation", "provenance", "sbom", "tags"];

/// Returns the image that the service builds, if any.
pub(super) fn map(scope: &mut Scope<'_>) -> Option<ImageBuild> {
    let service = scope.value;
    let value = &service["build"];
    let has_image = !service["image"].is_null();
    if value.is_null() {
        return None;
    }
    if !scope.target.may_build {
        if !has_image {
            scope.error("`--no-build` needs an `image`");
        }
        return None;
    }
    if has_image && pulls(service) {
        scope.note(format!(
            "`build` has no effect: `pull_policy: {}` deploys `image`",
            text(&service["pull_policy"])
        ));
        return None;
    }

    scope.check_keys("build.", value, &[&FLAGS.map(|(key, _)| key)[..], &OTHER_KEYS].concat(), NO_EFFECT);
    let mut build = Build {
        context: text(&value["context"]).into(),
        dockerfile: Dockerfile::Inline(text(&value["dockerfile_inline"])),
        architectures: architectures(scope),
        flags: flags(scope),
        variables: Vec::new(),
    };
    if let Some(path) = value["dockerfile"].as_str() {
        if !value["dockerfile_inline"].is_null() {
            scope.error("`build.dockerfile` and `build.dockerfile_inline` cannot be combined");
        }
        build.dockerfile =
            Dockerfile::Path(if build.is_remote() { PathBuf::from(path) } else { build.context.join(path) });
    }
    secrets(scope, &mut build);

    // As in Compose, other services that name the same `image` also run the image built here.
    let runs_it = |(key, other): &(&str, &Value)| {
        *key == scope.key
            || (has_image && other["image"] == service["image"] && other["build"].is_null() && !pulls(other))
    };
    let families =
        entries(scope.services()).filter(runs_it).map(|(key, _)| service_name(&scope.target.prefix, key));
    Some(ImageBuild {
        service: service_name(&scope.target.prefix, scope.key),
        families: families.collect(),
        has_image,
        build,
    })
}

/// Returns whether the service's `pull_policy` requires pulling the image from an outside registry.
fn pulls(service: &Value) -> bool {
    !matches!(service["pull_policy"].as_str(), None | Some("build" | "missing" | "never"))
}

fn architectures(scope: &mut Scope<'_>) -> Vec<Architecture> {
    let mut all = BTreeSet::new();
    for platform in items(&scope.value["build"]["platforms"]).iter().map(text) {
        match Architecture::parse(&platform) {
            Ok(architecture) => {
                all.insert(architecture);
            }
            Err(_) => scope.note(format!(
                "`build.platforms: {platform}` has no effect: hosts run linux/amd64 or linux/arm64"
            )),
        }
    }

    // If the service sets `platform`, its tasks run only on that platform, so build no other architecture.
    let Ok(own) = Architecture::parse(&text(&scope.value["platform"])) else {
        return all.into_iter().collect();
    };
    if !all.is_empty() && !all.contains(&own) {
        scope.error("`build.platforms` must include `platform`");
    }
    vec![own]
}

fn flags(scope: &mut Scope<'_>) -> Vec<String> {
    let value = &scope.value["build"];
    let mut flags = Vec::new();
    for (key, flag) in FLAGS {
        let values: Vec<String> = match &value[key] {
            Value::Null => Vec::new(),
            Value::Array(list) => list.iter().map(text).collect(),
            Value::Object(_) => {
                entries(&value[key]).map(|(name, given)| pair(scope, key, name, given)).collect()
            }
            scalar => vec![text(scalar)],
        };
        flags.extend(values.iter().map(|value| format!("{flag}={value}")));
    }

    if value["privileged"] == true {
        flags.push("--allow=security.insecure".to_owned());
    }
    // Write `extra_hosts` as `HOST:ADDRESS`, because older Docker builders accept only a colon as the separator.
    for host in items(&value["extra_hosts"]) {
        flags.push(format!("--add-host={}", text(host).replacen('=', ":", 1)));
    }
    for (name, limit) in entries(&value["ulimits"]) {
        let side = |side: &str| limit.as_i64().or_else(|| limit[side].as_i64()).unwrap_or(0);
        flags.push(format!("--ulimit={name}={}:{}", side("soft"), side("hard")));
    }
    flags
}

fn pair(scope: &mut Scope<'_>, key: &str, name: &str, given: &Value) -> String {
    if key == "additional_contexts" && text(given).starts_with("service:") {
        scope.error(format!("`build.additional_contexts.{name}` is not supported with `service:`: use a stage of one Dockerfile"));
    }
    if given.is_null() { name.to_owned() } else { format!("{name}={}", text(given)) }
}

/// Adds the build secrets. Their values reach Docker through its environment, because a command line is visible to
/// other users.
fn secrets(scope: &mut Scope<'_>, build: &mut Build) {
    for mount in items(&scope.value["build"]["secrets"]) {
        scope.check_keys("build.secrets.", mount, &["source", "target"], &["uid", "gid", "mode"]);
        let key = text(&mount["source"]);
        let id = mount["target"].as_str().unwrap_or(&key);
        let secret = &scope.project.model["secrets"][&key];
        let variable = secret["environment"].as_str().and_then(|name| scope.project.variables.get(name));
        let source = if let Some(path) = secret["file"].as_str() {
            format!("src={path}")
        } else if let Some(value) = variable.map(String::as_str).or_else(|| secret["content"].as_str()) {
            let name = format!("BERTH_BUILD_SECRET_{}", build.variables.len());
            build.variables.push((name.clone(), value.to_owned()));
            format!("env={name}")
        } else {
            scope.error(format!(
                "the build secret `{key}` needs a `file`, or an `environment` variable that is set"
            ));
            continue;
        };
        build.flags.push(format!("--secret={},{}", csv(&format!("id={id}")), csv(&source)));
    }
}

/// Quotes a CSV field if necessary, because Docker parses `--secret` as a line of CSV.
fn csv(field: &str) -> String {
    if field.contains([',', '"']) { format!("\"{}\"", field.replace('"', "\"\"")) } else { field.to_owned() }
}
