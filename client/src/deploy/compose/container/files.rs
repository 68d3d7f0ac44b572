//! Maps `secrets` and `configs` to files whose content is stored in Secrets Manager, so that it reaches every host.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use berth_proto::ecs::v1 as ecs;
use serde_json::Value;

use super::load::{self, items, text};
use super::mapping::Mapping;
use crate::deploy::fingerprint::secret_name;

/// The maximum size of a secret in Secrets Manager. A larger file is split across several secrets.
const SECRET_BYTES: usize = 65_536;
/// The maximum number of secrets that a container's `dockerOptions.files` may refer to.
const SECRETS: usize = 48;

/// Maps the service's `secrets` and `configs` to container files, and returns the names and values of the secrets to
/// store.
pub(super) fn map(mapping: &mut Mapping<'_>) -> Vec<(String, Vec<u8>)> {
    let mut stored = BTreeMap::new();
    for (kind, dir) in [("secrets", "/run/secrets"), ("configs", "/")] {
        for mount in items(&mapping.service[kind]) {
            let key = text(&mount["source"]);
            let path = format!("{kind}.{key}");
            let source = &mapping.project.model[kind][key];
            mapping.allow_only(&path, mount, &["source", "target", "uid", "gid", "mode"]);
            mapping.allow_only(
                &path,
                source,
                &["name", "file", "environment", "content", "external", "labels"],
            );
            if !source["labels"].is_null() {
                mapping.no_effect(&format!("{path}.labels"), "they are not stored");
            }

            let mut file = file(mapping, &path, dir, mount, source);
            if source["external"] == true {
                file.secret_ids.push(text(&source["name"]).to_owned());
            } else {
                match content(mapping, source) {
                    Ok(bytes) => stored.extend(parts(&mut file, mapping.task.family(), key, bytes)),
                    Err(problem) => mapping.reject(&path, &problem),
                }
            }

            // As in Compose, the last mount of a path wins.
            mapping.docker.files.retain(|earlier| earlier.path != file.path);
            mapping.docker.files.push(file);
            if mapping.docker.files.iter().map(|file| file.secret_ids.len()).sum::<usize>() > SECRETS {
                mapping.reject(
                    &path,
                    &format!("exceeds the limit of {SECRETS} files or about 2 MiB for a service"),
                );
                return Vec::new();
            }
        }
    }
    stored.into_iter().collect()
}

fn file(mapping: &mut Mapping<'_>, path: &str, dir: &str, mount: &Value, source: &Value) -> ecs::DockerFile {
    let target = Path::new(dir).join(text(mount.get("target").unwrap_or_else(|| &mount["source"])));
    // A mode that cannot be parsed is rejected like one that is too large.
    let mode = mount["mode"].as_str().map(|mode| i32::from_str_radix(mode, 8).unwrap_or(i32::MAX));
    if mode > Some(0o777) {
        mapping.reject(&format!("{path}.mode"), "must be at most 0777; write it with a leading zero");
    }
    let is_executable =
        std::fs::metadata(text(&source["file"])).is_ok_and(|about| about.permissions().mode() & 0o100 != 0);
    let file = ecs::DockerFile {
        path: Some(mapping.mount_point(path, &target.to_string_lossy())),
        mode: mode.or_else(|| is_executable.then_some(0o555)),
        uid: mapping.number_in_range(&format!("{path}.uid"), &mount["uid"], 0..=i32::MAX),
        gid: mapping.number_in_range(&format!("{path}.gid"), &mount["gid"], 0..=i32::MAX),
        ..Default::default()
    };

    let sets_access = mode.is_some() || file.uid.is_some() || file.gid.is_some();
    if !source["file"].is_null() && sets_access {
        mapping
            .note(path, "gets the given `uid`, `gid` and `mode`, which Docker Compose ignores for a `file`");
    }
    if items(&mapping.service["volumes"]).any(|volume| volume["target"] == file.path()) {
        mapping.reject(path, "has the same target as a volume");
    }
    file
}

fn content(mapping: &Mapping<'_>, source: &Value) -> Result<Vec<u8>, String> {
    if let Some(path) = source["file"].as_str() {
        return load::read_file(Path::new(path))
            .map_err(|error| format!("cannot be read from {path}: {error}"));
    }
    if let Some(name) = source["environment"].as_str() {
        let value = mapping.project.variables.get(name).cloned();
        return value
            .map(String::into_bytes)
            .ok_or_else(|| format!("needs the variable {name}, which is not set"));
    }
    source["content"].as_str().map(Vec::from).ok_or_else(|| "needs a `source`".to_owned())
}

/// Splits a file's content into parts to store as secrets, and makes `file` refer to those secrets.
fn parts(file: &mut ecs::DockerFile, family: &str, key: &str, mut bytes: Vec<u8>) -> Vec<(String, Vec<u8>)> {
    let name = secret_name(family, key, &bytes);
    if bytes.len() > SECRET_BYTES || str::from_utf8(&bytes).is_err() {
        bytes = BASE64_STANDARD.encode(bytes).into_bytes();
        file.base64 = Some(true);
    }

    let mut parts = Vec::new();
    for (index, chunk) in bytes.chunks(SECRET_BYTES).enumerate() {
        let part_name = if index == 0 { name.clone() } else { format!("{name}.{index}") };
        parts.push((part_name, chunk.to_vec()));
    }
    file.secret_ids = parts.iter().map(|(name, _)| name.clone()).collect();
    parts
}
