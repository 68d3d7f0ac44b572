//! The CPU architectures that an image runs on, spelled as in the attribute `ecs.cpu-architecture`.
//!
//! An index lists the platforms of its images. A single image names its platform in its configuration blob. Whatever
//! cannot be read counts as unknown, which never rejects a push and never restricts placement.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;

/// The feature level from which images have recorded architectures.
pub const LEVEL: u32 = 19;

/// Each OCI architecture, with that of the hosts that run it. 64-bit hosts also run their family's 32-bit images.
const HOSTS: [(&str, &str); 7] = [
    ("amd64", "x86_64"),
    ("386", "x86_64"),
    ("arm64", "arm64"),
    ("arm", "arm64"),
    ("ppc64le", "ppc64le"),
    ("riscv64", "riscv64"),
    ("s390x", "s390x"),
];

#[derive(Deserialize)]
struct Platform {
    os: String,
    architecture: String,
}

/// Returns the architecture that an image's configuration blob names. Empty if it is unknown.
pub fn of_configuration(bytes: &[u8]) -> BTreeSet<String> {
    serde_json::from_slice::<Platform>(bytes).ok().and_then(Platform::host).into_iter().collect()
}

/// Returns the architecture of the hosts that run an image of this OCI architecture.
pub fn host_of(image: &str) -> Option<&'static str> {
    HOSTS.into_iter().find(|(own, _)| *own == image).map(|(_, host)| host)
}

/// Returns whether images can be recorded for hosts of this architecture.
pub fn is_known(architecture: &str) -> bool {
    HOSTS.iter().any(|(_, host)| *host == architecture)
}

/// Returns the architectures of an index, given the `platform` of each entry. Empty if an entry has none, because
/// Docker may choose that entry on any host.
pub(super) fn of_index<'a>(platforms: impl Iterator<Item = Option<&'a Value>>) -> BTreeSet<String> {
    let platforms: Option<Vec<Platform>> = platforms.map(|it| Platform::deserialize(it?).ok()).collect();
    platforms.into_iter().flatten().filter_map(Platform::host).collect()
}

// === impl Platform ===

impl Platform {
    fn host(self) -> Option<String> {
        host_of(&self.architecture).filter(|_| self.os == "linux").map(str::to_owned)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::ecr::manifest::Manifest;

    fn platform(os: &str, architecture: &str) -> Value {
        json!({"os": os, "architecture": architecture})
    }

    fn index(platforms: &[Value]) -> Vec<String> {
        let digest = format!("sha256:{:064x}", 1);
        let entry = |platform: &Value| json!({"digest": digest, "size": 1, "platform": platform});
        let entries: Vec<Value> = platforms.iter().map(entry).collect();
        let document = json!({"schemaVersion": 2, "manifests": entries});
        Manifest::parse(document.to_string().as_bytes(), None).unwrap().architectures.into_iter().collect()
    }

    #[test]
    fn an_index_has_the_architectures_of_its_linux_images() {
        let (amd64, attestation) = (platform("linux", "amd64"), platform("unknown", "unknown"));
        assert_eq!(index(&[amd64.clone(), attestation, platform("windows", "arm64")]), ["x86_64"]);
        assert_eq!(index(&[amd64.clone(), platform("linux", "arm")]), ["arm64", "x86_64"]);
        assert!(index(&[amd64.clone(), Value::Null]).is_empty());
        assert!(index(&[amd64, json!(7)]).is_empty());
    }

    proptest! {
        #[test]
        fn only_a_complete_configuration_has_an_architecture(row in 0..HOSTS.len(), cut in any::<prop::sample::Index>()) {
            let (image, host) = HOSTS[row];
            let text = platform("linux", image).to_string();
            prop_assert_eq!(of_configuration(text.as_bytes()), BTreeSet::from([host.to_owned()]));
            prop_assert!(of_configuration(&text.as_bytes()[..cut.index(text.len())]).is_empty());
        }
    }
}
