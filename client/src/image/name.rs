//! Names of repositories and images in the built-in registry.

use std::fmt;

use super::archive::is_digest;

/// A repository name with an optional tag or digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name {
    pub repository: String,
    pub reference: Option<Reference>,
}

/// The tag or digest that identifies an image within a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reference {
    Tag(String),
    Digest(String),
}

/// The valid lengths of a repository name. Source: ECR's `repositoryName`.
const REPOSITORY_LENGTH: std::ops::RangeInclusive<usize> = 2..=256;
/// The valid lengths of an image tag. Source: the OCI distribution specification.
const TAG_LENGTH: std::ops::RangeInclusive<usize> = 1..=128;

/// Returns the name of the repository for a service's builds. The name starts with the cluster name, because the
/// deployer role's permissions cover only repositories with that prefix.
pub fn of_service(cluster: &str, service: &str) -> String {
    let component = |name: &str| {
        let name = name.to_ascii_lowercase();
        if is_component(&name) {
            return name;
        }
        let words: Vec<&str> = name.split(|char: char| !char.is_ascii_alphanumeric()).collect();
        let words: Vec<&str> = words.into_iter().filter(|word| !word.is_empty()).collect();
        if words.is_empty() { "app".to_owned() } else { words.join("-") }
    };
    format!("{}/{}", component(crate::names::short(cluster)), component(service))
}

// === impl Name ===

impl Name {
    /// Parses `NAME`, `NAME:TAG` or `NAME@DIGEST`.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.split_once('/').is_some_and(|(first, _)| first.contains(':') || first.contains(".dkr.ecr.")) {
            return Err("leave out the registry's address".to_owned());
        }
        let (repository, reference) = match (text.split_once('@'), text.split_once(':')) {
            (Some((name, digest)), _) if is_digest(digest) => {
                (name, Some(Reference::Digest(digest.to_owned())))
            }
            (Some(_), _) => return Err("a digest is `sha256:` and 64 hexadecimal digits".to_owned()),
            (None, Some((name, tag))) if is_tag(tag) => (name, Some(Reference::Tag(tag.to_owned()))),
            (None, Some(_)) => return Err("a tag has 1 to 128 letters, digits, `_`, `.` and `-`".to_owned()),
            (None, None) => (text, None),
        };
        if !REPOSITORY_LENGTH.contains(&repository.len()) || !repository.split('/').all(is_component) {
            return Err("a repository name has 2 to 256 lowercase letters and digits, which `/`, `.`, `_` or `-` may separate".to_owned());
        }
        Ok(Self { repository: repository.to_owned(), reference })
    }

    /// Like [`Name::parse`], but a digest may be abbreviated to its first 12 or more digits, with or without the
    /// algorithm.
    pub fn parse_abbreviated(text: &str) -> Result<Self, String> {
        let Some((repository, digest)) = text.split_once('@') else { return Self::parse(text) };
        let (algorithm, hex) = digest.split_once(':').unwrap_or(("sha256", digest));
        if hex.len() < crate::names::SHORT_ID || !hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err("a digest needs at least 12 hexadecimal digits".to_owned());
        }
        Ok(Self {
            reference: Some(Reference::Digest(format!("{algorithm}:{hex}"))),
            ..Self::parse(repository)?
        })
    }

    /// Returns the name of a local image without its registry, or `None` for an image ID or a digest.
    pub fn of_local(image: &str) -> Option<Self> {
        let is_host = |first: &str| first.contains(['.', ':']) || first == "localhost";
        let path = image.split_once('/').filter(|(first, _)| is_host(first)).map_or(image, |(_, path)| path);
        let is_id = image.starts_with("sha256:")
            || (image.len() >= 12 && image.bytes().all(|byte| byte.is_ascii_hexdigit()));
        Self::parse(path).ok().filter(|_| !is_id && !image.contains('@'))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.reference {
            Some(Reference::Tag(tag)) => write!(f, "{}:{tag}", self.repository),
            Some(Reference::Digest(digest)) => write!(f, "{}@{digest}", self.repository),
            None => f.write_str(&self.repository),
        }
    }
}

/// Returns whether `text` is a valid component of a repository name. Source: the OCI distribution specification,
/// `[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*`.
fn is_component(text: &str) -> bool {
    let is_plain = |char: char| char.is_ascii_lowercase() || char.is_ascii_digit();
    let is_separator = |run: &str| matches!(run, "." | "_" | "__") || run.bytes().all(|byte| byte == b'-');
    text.starts_with(is_plain) && text.ends_with(is_plain) && text.split(is_plain).all(is_separator)
}

fn is_tag(text: &str) -> bool {
    TAG_LENGTH.contains(&text.len())
        && !text.starts_with(['.', '-'])
        && text.chars().all(|char| char.is_ascii_alphanumeric() || "_.-".contains(char))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names_follow_the_distribution_specification() {
        let by_digest = format!("shop/web@sha256:{}", "0".repeat(64));
        for name in ["web", "shop/web_1:V1.2", "a.b/c__d--e", &by_digest] {
            assert_eq!(Name::parse(name).unwrap().to_string(), name);
        }
        for name in
            ["w", "Web", "web:", "web:-1", "a//b", "a._b", "web@sha256:1", "host:5000/web", "1.dkr.ecr.x/web"]
        {
            assert!(Name::parse(name).is_err(), "{name}");
        }
    }

    #[test]
    fn a_local_image_is_named_without_its_registry() {
        for (local, expected) in [
            ("shop/web:1", Some("shop/web:1")),
            ("ghcr.io/shop/web", Some("shop/web")),
            ("localhost:5000/web:2", Some("web:2")),
            ("3f2a91c0b7e4", None),
            ("sha256:3f2a", None),
        ] {
            assert_eq!(Name::of_local(local).map(|name| name.to_string()).as_deref(), expected);
        }
    }

    proptest! {
        #[test]
        fn every_service_has_a_valid_repository(cluster in "[\\w-]{1,9}", service in "[\\w-]{1,9}") {
            prop_assert!(Name::parse(&of_service(&cluster, &service)).is_ok());
        }
    }
}
