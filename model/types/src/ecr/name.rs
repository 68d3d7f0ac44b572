//! Repository names, tags and image names, in the grammar of the OCI Distribution Specification.

use std::fmt;
use std::str::FromStr;

use super::limits::{NAME_LENGTH, TAG_LENGTH};
use crate::core::digest::Digest;
use crate::core::error::ApiError;

/// A reference to an image within a repository: a tag or a digest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reference {
    Tag(String),
    /// The digest of a manifest.
    Digest(Digest),
}

/// An image in the built-in registry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LocalImage {
    /// The repository name.
    pub repository: String,
    /// The image's tag or digest.
    pub reference: Reference,
}

/// Returns an error unless `name` is a valid repository name.
pub fn check_repository(name: &str) -> Result<(), ApiError> {
    if (2..=NAME_LENGTH).contains(&name.len()) && name.split('/').all(is_component) {
        return Ok(());
    }
    Err(ApiError::invalid(format!(
        "Invalid repository name '{name:.NAME_LENGTH$}'. Use 2 to {NAME_LENGTH} lower-case letters and digits, \
         separated by '.', '_', '-' or '/'."
    )))
}

/// Returns an error unless `tag` is a valid image tag.
pub fn check_tag(tag: &str) -> Result<(), ApiError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (1..=TAG_LENGTH).contains(&tag.len()) && !tag.starts_with(['.', '-']) && tag.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(ApiError::invalid(format!(
        "Invalid tag '{tag:.TAG_LENGTH$}'. Use up to {TAG_LENGTH} letters, digits, '.', '_' and '-', and do not start \
         with '.' or '-'."
    )))
}

/// Parses a digest from a request.
pub fn digest(text: &str) -> Result<Digest, ApiError> {
    text.parse().map_err(|error| ApiError::invalid(format!("Invalid digest '{text:.150}': {error}.")))
}

/// Splits `HOST/REPOSITORY[:TAG][@DIGEST]`. As in Docker, the digest overrides the tag, and the default tag is `latest`.
pub fn split_image(image: &str) -> Option<(&str, LocalImage)> {
    let (host, path) = image.split_once('/')?;
    let (name, digest) = path.split_once('@').map_or((path, None), |(name, digest)| (name, Some(digest)));
    let (repository, tag) = name.split_once(':').unwrap_or((name, "latest"));
    check_repository(repository).ok()?;
    check_tag(tag).ok()?;
    let reference = match digest {
        Some(digest) => Reference::Digest(digest.parse().ok()?),
        None => Reference::Tag(tag.to_owned()),
    };
    Some((host, LocalImage { repository: repository.to_owned(), reference }))
}

fn is_component(component: &str) -> bool {
    let is_word = |char: char| char.is_ascii_lowercase() || char.is_ascii_digit();
    let is_separator = |text: &str| matches!(text, "." | "_" | "__") || text.chars().all(|char| char == '-');
    component.starts_with(is_word)
        && component.ends_with(is_word)
        && component.split(is_word).all(is_separator)
}

// === impl Reference ===

impl FromStr for Reference {
    type Err = ApiError;

    fn from_str(text: &str) -> Result<Self, ApiError> {
        if text.contains(':') {
            return digest(text).map(Self::Digest);
        }
        check_tag(text).map(|()| Self::Tag(text.to_owned()))
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tag(tag) => formatter.write_str(tag),
            Self::Digest(digest) => digest.fmt(formatter),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_image_name_is_split_as_docker_splits_it() {
        let digest = format!("sha256:{}", "0".repeat(64));
        let split = |image: &str| {
            split_image(image).map(|(host, local)| format!("{host} {} {}", local.repository, local.reference))
        };
        assert_eq!(split("host:7701/team/web").unwrap(), "host:7701 team/web latest");
        assert_eq!(split("host/web:v1").unwrap(), "host web v1");
        assert_eq!(split(&format!("host/web:v1@{digest}")).unwrap(), format!("host web {digest}"));
        for image in ["nginx", "host/Web", "host/web:", "host/web@sha256:0", "host/../web"] {
            assert_eq!(split(image), None, "{image}");
        }
    }

    proptest! {
        #[test]
        fn names_follow_the_regular_expression_of_the_specification(name in "[ab0._/A-]{0,8}") {
            static GRAMMAR: std::sync::LazyLock<regex::Regex> = std::sync::LazyLock::new(|| {
                let component = r"[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*";
                regex::Regex::new(&format!("^{component}(/{component})*$")).unwrap()
            });
            prop_assert_eq!(check_repository(&name).is_ok(), name.len() >= 2 && GRAMMAR.is_match(&name));
        }
    }
}
