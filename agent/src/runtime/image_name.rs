//! The names under which a host stores images of the built-in registry.
//!
//! Docker attaches `NAME@DIGEST` only to an image that it pulled from NAME itself. These images arrive through a
//! loopback address, so their digest is recorded in a tag instead: `NAME:berth-sha256-HEX`.

/// The prefix of the image tags that Berth reserves.
const PREFIX: &str = "berth-";
/// The maximum length of a tag, to which a SHA-512 digest is truncated. Source: the OCI distribution specification.
const TAG_LENGTH: usize = 128;

/// Returns an image reference without its tag and digest.
#[must_use]
pub fn repository(reference: &str) -> &str {
    let without_digest = reference.split('@').next().unwrap_or(reference);
    match without_digest.rfind(':') {
        Some(colon) if !without_digest[colon..].contains('/') => &without_digest[..colon],
        _ => without_digest,
    }
}

/// Returns the digest of a reference of the form `NAME@DIGEST`.
#[must_use]
pub fn digest(reference: &str) -> Option<&str> {
    reference.split_once('@').map(|(_, digest)| digest)
}

/// Returns the local name of the image with this digest in the repository of `reference`.
#[must_use]
pub fn by_digest(reference: &str, digest: &str) -> String {
    let tag: String = PREFIX.chars().chain(digest.replace(':', "-").chars()).take(TAG_LENGTH).collect();
    format!("{}:{tag}", repository(reference))
}

/// Returns the name under which this host stores an image of the built-in registry. Containers are created from that
/// name.
#[must_use]
pub fn local(reference: &str) -> String {
    digest(reference).map_or_else(|| reference.to_owned(), |digest| by_digest(reference, digest))
}

/// Whether the name has the form that [`by_digest`] returns.
#[must_use]
pub fn is_reserved(name: &str) -> bool {
    encoded(name).is_some_and(|tag| tag.starts_with("sha256-") || tag.starts_with("sha512-"))
}

/// The digest that [`by_digest`] put into a name, unless it was truncated.
#[must_use]
pub fn recorded_digest(name: &str) -> Option<String> {
    encoded(name)?.strip_prefix("sha256-").map(|hex| format!("sha256:{hex}"))
}

/// Returns whether Docker could resolve the reference to this image ID. Docker accepts any prefix of an ID as a
/// reference.
#[must_use]
pub fn matches_id(reference: &str, id: &str) -> bool {
    id.trim_start_matches("sha256:").starts_with(reference.trim_start_matches("sha256:"))
}

/// Returns the repository's name if the reference names the ECR registry of the account and region in `arn`.
#[must_use]
pub fn own_repository<'a>(reference: &'a str, arn: &str) -> Option<&'a str> {
    let mut parts = arn.split(':').skip(3);
    let (region, account) = (parts.next()?, parts.next()?);
    repository(reference).strip_prefix(&format!("{account}.dkr.ecr.{region}.amazonaws.com/"))
}

fn encoded(name: &str) -> Option<&str> {
    name[repository(name).len()..].strip_prefix(':')?.strip_prefix(PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_becomes_a_tag_and_can_be_read_back() {
        for reference in ["host:5000/web@sha256:ab", "host:5000/web:1@sha256:ab"] {
            assert_eq!(local(reference), "host:5000/web:berth-sha256-ab");
        }
        assert_eq!(local("host:5000/web:1"), "host:5000/web:1");
        assert_eq!(recorded_digest("host:5000/web:berth-sha256-ab").as_deref(), Some("sha256:ab"));
        assert!(!is_reserved("host:5000/web:berth-1") && !is_reserved("host:5000/berth-sha256-ab"));
    }

    #[test]
    fn a_sha512_digest_fits_into_a_tag() {
        let name = by_digest("web", &format!("sha512:{}", "a".repeat(128)));
        assert_eq!(name.len(), "web:".len() + TAG_LENGTH);
        assert!(is_reserved(&name));
        assert_eq!(recorded_digest(&name), None);
    }

    #[test]
    fn only_the_registry_of_the_tasks_account_is_its_own() {
        let arn = "arn:aws:ecs:eu-west-1:123:task/default/1";
        assert_eq!(own_repository("123.dkr.ecr.eu-west-1.amazonaws.com/a/web:1", arn), Some("a/web"));
        assert_eq!(own_repository("456.dkr.ecr.eu-west-1.amazonaws.com/web", arn), None);
    }

    #[test]
    fn a_port_is_not_a_tag() {
        assert_eq!(repository("registry:5000/web"), "registry:5000/web");
        assert_eq!(repository("registry:5000/web:1"), "registry:5000/web");
        assert_eq!(repository("registry:5000/web@sha256:00"), "registry:5000/web");
    }
}
