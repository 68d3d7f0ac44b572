//! Maps a Compose service's `image`, `platform` and `pull_policy` to its task definition.

use berth_proto::ecs::v1 as ecs;

use super::load::text;
use super::mapping::{Mapping, owned};

pub(super) fn map(mapping: &mut Mapping<'_>) {
    let service = mapping.service;
    mapping.container.image = owned(&service["image"]);
    if let Some(image) = service["image"].as_str().filter(|image| !is_reference(image)) {
        mapping.reject(&format!("image: {image}"), "is not a valid image reference");
    }
    platform(mapping);
    match text(&service["pull_policy"]) {
        "" => {}
        "build" if service["build"].is_null() => mapping.reject("pull_policy: build", "needs `build`"),
        "build" => {}
        "missing" => mapping.docker.set_pull_policy(ecs::DockerPullPolicy::Missing),
        "never" => mapping.docker.set_pull_policy(ecs::DockerPullPolicy::Never),
        policy if crate::deploy::compose::follows_tag(policy) => {}
        other => mapping.unsupported(&format!("pull_policy: {other}"), "use always, build, missing or never"),
    }
}

/// Returns whether `image` is a valid image reference. This catches the result of an unset variable, such as `app:` or
/// `/app`.
fn is_reference(image: &str) -> bool {
    let is_part = |part: &str| {
        !part.is_empty() && part.chars().all(|char| char.is_ascii_alphanumeric() || "._-".contains(char))
    };
    let is_digest = |digest: &str| {
        digest
            .strip_prefix("sha256:")
            .is_some_and(|hex| hex.len() == 64 && hex.chars().all(|char| char.is_ascii_hexdigit()))
    };
    image.len() <= 255
        && image.split(['/', ':', '@']).all(is_part)
        && image.split_once('@').is_none_or(|(_, digest)| is_digest(digest))
}

fn platform(mapping: &mut Mapping<'_>) {
    let platform = text(&mapping.service["platform"]);
    let architecture = match platform.strip_prefix("linux/").unwrap_or(platform) {
        "" | "linux" => return,
        "amd64" | "x86_64" | "x86-64" => ecs::CpuArchitecture::X8664,
        "arm64" | "arm64/v8" | "aarch64" => ecs::CpuArchitecture::Arm64,
        _ => return mapping.unsupported(&format!("platform: {platform}"), "use linux/amd64 or linux/arm64"),
    };
    mapping.task.runtime_platform.get_or_insert_default().set_cpu_architecture(architecture);
}
