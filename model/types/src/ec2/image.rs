//! AMI ids for the images of machine drivers, and stand-ins for AWS's Linux images and their public parameters.
//!
//! Ids are computed from names, so nothing is stored and they never change. Every stand-in resolves to a driver's
//! default image.

use serde_json::{Map, Value};

use crate::core::arn::fnv128;

/// The prefix of an `ImageId` that names a Systems Manager parameter.
pub const ALIAS: &str = "resolve:ssm:";
/// The creation date of every image.
pub const CREATED: &str = "2026-01-01T00:00:00.000Z";
/// [`CREATED`] in Unix milliseconds.
pub const CREATED_MS: i64 = 1_767_225_600_000;

/// The prefix of the AMI ids of machine drivers' images. It differs from AWS's current ids, which start with `ami-0`.
const DRIVER_IMAGE_PREFIX: &str = "ami-be27be";
const ECS: &str = "/aws/service/ecs/optimized-ami";
const AMAZON_LINUX: &str = "/aws/service/ami-amazon-linux-latest";
const BOTTLEROCKET: &str = "/aws/service/bottlerocket";

/// The Systems Manager parameter path and the image name of each ECS-optimised AMI variant. Source: ECS developer
/// guide, "Retrieving Amazon ECS-optimized Linux AMI metadata".
const VARIANTS: [(&str, &str); 21] = [
    ("amazon-linux", "amzn-ami-2018.03.20260101-amazon-ecs-optimized"),
    ("amazon-linux-2023", "al2023-ami-ecs-hvm-2023.0.20260101-kernel-6.1-x86_64"),
    ("amazon-linux-2023/arm64", "al2023-ami-ecs-hvm-2023.0.20260101-kernel-6.1-arm64"),
    ("amazon-linux-2023/gpu", "al2023-ami-ecs-gpu-hvm-2023.0.20260101-kernel-6.1-x86_64-ebs"),
    ("amazon-linux-2023/neuron", "al2023-ami-ecs-neuron-hvm-2023.0.20260101-kernel-6.1-x86_64"),
    ("amazon-linux-2", "amzn2-ami-ecs-hvm-2.0.20260101-x86_64-ebs"),
    ("amazon-linux-2/arm64", "amzn2-ami-ecs-hvm-2.0.20260101-arm64-ebs"),
    ("amazon-linux-2/gpu", "amzn2-ami-ecs-gpu-hvm-2.0.20260101-x86_64-ebs"),
    ("amazon-linux-2/inf", "amzn2-ami-ecs-inf-hvm-2.0.20260101-x86_64-ebs"),
    ("amazon-linux-2/kernel-5.10", "amzn2-ami-ecs-kernel-5.10-hvm-2.0.20260101-x86_64-ebs"),
    ("amazon-linux-2/kernel-5.10/arm64", "amzn2-ami-ecs-kernel-5.10-hvm-2.0.20260101-arm64-ebs"),
    ("amazon-linux-2/kernel-5.10/gpu", "amzn2-ami-ecs-kernel-5.10-gpu-hvm-2.0.20260101-x86_64-ebs"),
    ("amazon-linux-2/kernel-5.10/inf", "amzn2-ami-ecs-kernel-5.10-inf-hvm-2.0.20260101-x86_64-ebs"),
    ("aws-ecs-1/x86_64", "bottlerocket-aws-ecs-1-x86_64-v1.0.0-00000000"),
    ("aws-ecs-1/arm64", "bottlerocket-aws-ecs-1-aarch64-v1.0.0-00000000"),
    ("aws-ecs-2/x86_64", "bottlerocket-aws-ecs-2-x86_64-v1.0.0-00000000"),
    ("aws-ecs-2/arm64", "bottlerocket-aws-ecs-2-aarch64-v1.0.0-00000000"),
    ("aws-ecs-2-nvidia/x86_64", "bottlerocket-aws-ecs-2-nvidia-x86_64-v1.0.0-00000000"),
    ("aws-ecs-2-nvidia/arm64", "bottlerocket-aws-ecs-2-nvidia-aarch64-v1.0.0-00000000"),
    ("aws-ecs-3/x86_64", "bottlerocket-aws-ecs-3-x86_64-v1.0.0-00000000"),
    ("aws-ecs-3/arm64", "bottlerocket-aws-ecs-3-aarch64-v1.0.0-00000000"),
];

/// The parameter below [`AMAZON_LINUX`] and the image name of the general-purpose images that are listed.
const GENERAL: [(&str, &str); 6] = [
    ("al2023-ami-kernel-default-x86_64", "al2023-ami-2023.0.20260101.0-kernel-6.1-x86_64"),
    ("al2023-ami-kernel-default-arm64", "al2023-ami-2023.0.20260101.0-kernel-6.1-arm64"),
    ("amzn2-ami-hvm-x86_64-gp2", "amzn2-ami-hvm-2.0.20260101.0-x86_64-gp2"),
    ("amzn2-ami-hvm-arm64-gp2", "amzn2-ami-hvm-2.0.20260101.0-arm64-gp2"),
    ("amzn2-ami-hvm-x86_64-ebs", "amzn2-ami-hvm-2.0.20260101.0-x86_64-ebs"),
    ("amzn2-ami-kernel-5.10-hvm-x86_64-gp2", "amzn2-ami-kernel-5.10-hvm-2.0.20260101.0-x86_64-gp2"),
];

/// The start and the end of the other public parameters that hold the id of a Linux image, below `/aws/service/`. Their
/// publishers keep adding releases, so any text in between is accepted.
const FAMILIES: [(&str, &str); 10] = [
    ("ami-amazon-linux-latest/al20", "64"),
    ("ami-amazon-linux-latest/amzn", ""),
    ("bottlerocket/aws-", "/image_id"),
    ("canonical/ubuntu/", "/ami-id"),
    ("debian/", "/amd64"),
    ("debian/", "/arm64"),
    ("deeplearning/ami/", "/ami-id"),
    ("ecs/optimized-ami/amazon-linux", "/image_id"),
    ("eks/optimized-ami/", "/image_id"),
    ("suse/", "/latest"),
];

/// A stand-in for one of AWS's images.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OptimizedImage {
    path: &'static str,
    /// The image name, in AWS's format so that the usual name filters match.
    pub name: &'static str,
}

/// Returns the AMI id of a machine driver's image.
pub fn id(driver: &str, image: &str) -> String {
    format!("{DRIVER_IMAGE_PREFIX}{:.11}", digits(&format!("{driver}/{image}")))
}

/// Returns whether an AMI id has the format that [`id`] generates.
pub fn is_driver_image(id: &str) -> bool {
    id.starts_with(DRIVER_IMAGE_PREFIX)
}

/// Whether a text has the form of an AMI id.
pub fn is_id(text: &str) -> bool {
    let digits = text.strip_prefix("ami-").unwrap_or_default();
    (1..=17).contains(&digits.len()) && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the stand-ins for AWS's ECS-optimised and Amazon Linux images.
pub fn optimized() -> impl Iterator<Item = OptimizedImage> {
    VARIANTS.into_iter().chain(GENERAL).map(|(path, name)| OptimizedImage { path, name })
}

/// Returns the name of AWS's public Systems Manager parameter that a name or an ARN refers to, whether or not the
/// parameter exists.
pub fn public_name(reference: &str) -> Option<&str> {
    let in_arn = reference.strip_prefix("arn:").and_then(|arn| arn.split_once(":parameter"));
    Some(in_arn.map_or(reference, |(_, name)| name)).filter(|name| name.starts_with("/aws/service/"))
}

/// Returns the names and values of the public Systems Manager parameters for the recommended release of every
/// ECS-optimised image.
pub fn parameters() -> impl Iterator<Item = (String, String)> {
    optimized().flat_map(OptimizedImage::parameters)
}

/// Returns the value of a public AMI parameter. A parameter for a specific release has the same value as that for the
/// recommended release.
pub fn parameter(name: &str) -> Option<String> {
    let is_bottlerocket = name.starts_with(BOTTLEROCKET);
    let steps = name.split('/').map(|step| match step {
        _ if name.starts_with(ECS) && step.contains("-ami-") => "recommended",
        _ if is_bottlerocket && step.starts_with(|char: char| char.is_ascii_digit()) => "latest",
        _ => step,
    });
    let wanted = steps.collect::<Vec<_>>().join("/");
    parameters().find(|(name, _)| *name == wanted).map(|(_, value)| value).or_else(|| unlisted(name))
}

/// Returns the id of a listed image of the same architecture, for a parameter of one of the [`FAMILIES`].
fn unlisted(name: &str) -> Option<String> {
    let rest = name.strip_prefix("/aws/service/")?;
    let (path, name) = GENERAL[usize::from(rest.contains("arm64"))];
    let is_linux = FAMILIES.iter().any(|(start, end)| rest.starts_with(start) && rest.ends_with(end));
    is_linux.then(|| OptimizedImage { path, name }.id())
}

// === impl OptimizedImage ===

impl OptimizedImage {
    /// Returns the image's AMI id.
    pub fn id(self) -> String {
        format!("ami-0ec5{:.13}", digits(self.path))
    }

    /// Returns the image's CPU architecture: `x86_64` or `arm64`.
    pub fn architecture(self) -> &'static str {
        if self.path.contains("arm64") { "arm64" } else { "x86_64" }
    }

    /// Returns the account that publishes the image on AWS. Some clients look up images by this owner.
    pub fn owner(self) -> &'static str {
        if self.is_bottlerocket() {
            "092701018921"
        } else if self.is_general() {
            "137112412989"
        } else {
            "591542846629"
        }
    }

    fn is_general(self) -> bool {
        GENERAL.iter().any(|(path, _)| *path == self.path)
    }

    fn is_bottlerocket(self) -> bool {
        self.name.starts_with("bottlerocket")
    }

    fn parameters(self) -> Vec<(String, String)> {
        if self.is_general() {
            return vec![(format!("{AMAZON_LINUX}/{}", self.path), self.id())];
        }
        if self.is_bottlerocket() {
            let name = |field: &str| format!("{BOTTLEROCKET}/{}/latest/{field}", self.path);
            return vec![(name("image_id"), self.id()), (name("image_version"), "1.0.0-00000000".to_owned())];
        }
        let fields = [
            ("ecs_agent_version", env!("CARGO_PKG_VERSION").to_owned()),
            ("ecs_runtime_version", "Docker".to_owned()),
            ("image_id", self.id()),
            ("image_name", self.name.to_owned()),
            ("image_version", "20260101".to_owned()),
            ("os", "Linux".to_owned()),
            ("source_image_name", self.name.to_owned()),
        ];
        let path = format!("{ECS}/{}/recommended", self.path);
        let mut document: Map<String, Value> =
            fields.iter().map(|(field, value)| ((*field).to_owned(), value.as_str().into())).collect();
        document.insert("schema_version".to_owned(), 1.into());
        let mut all = Vec::from(fields.map(|(field, value)| (format!("{path}/{field}"), value)));
        all.push((format!("{path}/schema_version"), "1".to_owned()));
        all.push((path, Value::Object(document).to_string()));
        all
    }
}

/// Hashes a name to 32 hexadecimal digits. If two names differ only at the end, their FNV hashes have similar leading
/// digits, so the hash is hashed again.
fn digits(name: &str) -> String {
    format!("{:032x}", fnv128(&fnv128(name.as_bytes()).to_le_bytes()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ids_are_well_formed_and_distinct() {
        let own = (0..1_000).map(|number| id("kvm", &format!("debian-{number}")));
        let ids: BTreeSet<String> = own.chain(optimized().map(OptimizedImage::id)).collect();
        assert_eq!(ids.len(), 1_000 + VARIANTS.len() + GENERAL.len());
        assert!(ids.iter().all(|id| is_id(id) && id.len() == 21));
        assert_eq!(ids.iter().filter(|id| is_driver_image(id)).count(), 1_000);
    }

    #[test]
    fn linux_parameters_name_an_image_of_their_architecture() {
        for (name, expected) in [
            ("ecs/optimized-ami/amazon-linux/recommended/image_id", Some("x86_64")),
            ("ami-amazon-linux-latest/al2023-ami-kernel-6.1-arm64", Some("arm64")),
            ("ami-amazon-linux-latest/amzn2-ami-hvm-arm64-gp2", Some("arm64")),
            ("bottlerocket/aws-ecs-1-nvidia/x86_64/latest/image_id", Some("x86_64")),
            ("canonical/ubuntu/server/24.04/stable/current/amd64/hvm/ebs-gp3/ami-id", Some("x86_64")),
            ("debian/release/12/latest/arm64", Some("arm64")),
            ("ami-windows-latest/Windows_Server-2022-English-Full-ECS_Optimized/image_id", None),
        ] {
            let id = parameter(&format!("/aws/service/{name}"));
            let image = id.map(|id| optimized().find(|image| image.id() == id).unwrap());
            assert_eq!(image.map(OptimizedImage::architecture), expected, "{name}");
        }
    }

    #[test]
    fn the_parameters_of_a_variant_agree() {
        let path = format!("{ECS}/amazon-linux-2023/arm64");
        let id = parameter(&format!("{path}/recommended/image_id")).unwrap();
        let document: Value =
            serde_json::from_str(&parameter(&format!("{path}/recommended")).unwrap()).unwrap();
        assert_eq!(document["image_id"], id);
        let pinned = format!("{path}/al2023-ami-ecs-hvm-2023.0.20240409-kernel-6.1-arm64/image_id");
        assert_eq!(parameter(&pinned), Some(id));
        assert!(parameter("/aws/service/bottlerocket/aws-ecs-2/x86_64/1.20.3/image_id").is_some());
        assert_eq!(parameter(&format!("{ECS}/windows/recommended")), None);
        assert_eq!(public_name("arn:aws:ssm:eu-west-1::parameter/aws/service/x"), Some("/aws/service/x"));
        assert_eq!(public_name("/golden"), None);
    }
}
