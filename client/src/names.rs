//! Shortens and parses resource names, IDs and ARNs.

use std::collections::BTreeSet;

use crate::json::nearest::nearest;

/// The most names that a hint offers.
const SUGGESTED: usize = 5;

/// The number of digits of an ID that tables show. A prefix of this length is unique in practice, and is accepted
/// wherever a full ID is.
pub(crate) const SHORT_ID: usize = 12;

/// Returns the last part of an ARN: a name, an ID, or `family:revision`. Other text is returned unchanged.
pub fn short(arn: &str) -> &str {
    arn.rsplit('/').next().unwrap_or(arn)
}

/// Returns the first [`SHORT_ID`] digits of the ID in an ARN, for display.
pub fn short_id(arn: &str) -> &str {
    let id = short(arn);
    id.get(..SHORT_ID).unwrap_or(id)
}

/// Returns the first digits of a digest, as Docker shows them.
pub fn short_digest(digest: &str) -> &str {
    let hex = digest.split_once(':').map_or(digest, |(_, hex)| hex);
    hex.get(..SHORT_ID).unwrap_or(hex)
}

/// Returns the cluster name in the ARN of a cluster, task, service or container instance.
pub fn cluster_of(arn: &str) -> Option<&str> {
    let resource = arn.strip_prefix("arn:")?.splitn(5, ':').nth(4)?;
    let mut parts = resource.split('/');
    match (parts.next()?, parts.next()?, parts.next()) {
        ("cluster", name, None) => Some(name),
        (_, cluster, Some(_)) => Some(cluster),
        _ => None,
    }
}

/// Strips a prefix in `kinds` from a name, so that `service/web` becomes `web`. Other tools print such prefixes with
/// `-o name`.
pub fn without_kind<'a>(name: &'a str, kinds: &[&str]) -> &'a str {
    match name.split_once('/') {
        Some((kind, rest)) if kinds.contains(&kind) => rest,
        _ => name,
    }
}

/// Returns the service name in a task's group, or `None` if the task does not belong to a service.
pub fn service_of_group(group: &str) -> Option<&str> {
    group.strip_prefix("service:")
}

/// Returns whether `text` is an ID prefix, which must be resolved to a full ID.
pub(crate) fn is_id_prefix(text: &str) -> bool {
    (4..32).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Suggests the nearest of the names of services and projects. Otherwise `given` may lack the prefix of its project.
pub fn did_you_mean<'a>(given: &str, known: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let known: BTreeSet<&str> = known.into_iter().collect();
    if let Some(name) = nearest(given, known.iter().copied()) {
        return Some(format!("did you mean `{name}`?"));
    }
    let ends_alike =
        |name: &&str| nearest(given, name.match_indices('-').map(|(at, _)| &name[at + 1..])).is_some();
    let names: Vec<&str> = known.into_iter().filter(ends_alike).take(SUGGESTED).collect();
    (!names.is_empty()).then(|| format!("did you mean `{}`?", names.join("` or `")))
}

pub fn plural(count: u32, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Collapses text into one line without control characters. Driver messages and machine console output may contain line
/// breaks and escape sequences.
pub fn one_line(text: &str) -> String {
    let words = text.split(|char: char| char.is_whitespace() || char.is_control());
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

/// Formats the number of lost tasks as a suffix such as `, 2 lost`. Returns an empty string if no task is lost.
pub fn lost(service: &berth_proto::ecs::v1::Service) -> String {
    match service.lost_count() {
        0 => String::new(),
        lost => format!(", {lost} lost"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortens_arns() {
        let rows = [
            ("arn:aws:ecs:us-east-1:000000000000:cluster/prod", "prod", Some("prod")),
            ("arn:aws:ecs:us-east-1:000000000000:service/prod/web", "web", Some("prod")),
            ("arn:aws:ecs:us-east-1:000000000000:task-definition/web:12", "web:12", None),
            (
                "arn:aws:ecs:us-east-1:000000000000:task/prod/0123456789abcdef",
                "0123456789abcdef",
                Some("prod"),
            ),
            ("web", "web", None),
        ];
        for (arn, name, cluster) in rows {
            assert_eq!(short(arn), name);
            assert_eq!(cluster_of(arn), cluster, "{arn}");
        }
        assert_eq!(short_id("arn:aws:ecs:r:0:task/prod/0123456789abcdef"), "0123456789ab");
    }

    #[test]
    fn strips_the_kind_prefix_from_a_name() {
        assert_eq!(without_kind("service/web", &["service", "svc"]), "web");
        assert_eq!(without_kind("svc/web", &["service", "svc"]), "web");
        assert_eq!(
            without_kind("arn:aws:ecs:r:0:service/prod/web", &["service"]),
            "arn:aws:ecs:r:0:service/prod/web"
        );
        assert_eq!(service_of_group("service:web"), Some("web"));
        assert_eq!(service_of_group("family:web"), None);
    }

    #[test]
    fn suggests_names_with_and_without_the_prefix_of_their_project() {
        let meant = |given| did_you_mean(given, ["notes", "notes-web", "blog-web", "notes-db"]);
        assert_eq!(meant("ntoes").as_deref(), Some("did you mean `notes`?"));
        assert_eq!(meant("wbe").as_deref(), Some("did you mean `blog-web` or `notes-web`?"));
        assert_eq!(meant("queue"), None);
    }

    #[test]
    fn recognises_id_prefixes() {
        assert!(is_id_prefix("0123456789ab"));
        assert!(!is_id_prefix("0123456789abcdef0123456789abcdef"));
        assert!(!is_id_prefix("web"));
        assert!(!is_id_prefix("service"));
    }
}
