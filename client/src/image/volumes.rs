//! Finds the paths that an image declares with `VOLUME`, without pulling it.

use berth_proto::volume::v1::DescribeImageVolumesRequest;
use serde_json::Value;

use super::docker;
use crate::context::Session;

/// The data folders of common database images, by the last part of the repository's name.
const DATA_FOLDERS: [(&str, &str); 8] = [
    ("cassandra", "/var/lib/cassandra"),
    ("clickhouse clickhouse-server", "/var/lib/clickhouse"),
    ("couchdb", "/opt/couchdb/data"),
    ("mariadb mysql", "/var/lib/mysql"),
    ("minio neo4j redis valkey", "/data"),
    ("mongo", "/data/db"),
    ("prometheus", "/prometheus"),
    ("rabbitmq", "/var/lib/rabbitmq"),
];

/// Returns the volumes of an image that the built-in registry or the local Docker has, or that is well known.
pub async fn declared(session: &Session, image: &str) -> Option<Vec<String>> {
    // An image that cannot be read here may still run, so a failure only means that its volumes are unknown.
    if image.split_once('/').is_some_and(|(host, _)| host.contains(['.', ':']))
        && let Ok(response) =
            session.client.call(DescribeImageVolumesRequest { image: image.to_owned() }).await
        && response.found
    {
        return Some(response.paths);
    }
    match docker::configuration(image).await {
        Ok(json) => Some(of_configuration(json.as_bytes())),
        Err(_) => data_folder(image).map(|path| vec![path.to_owned()]),
    }
}

/// Returns the volumes in an image's configuration blob.
pub(super) fn of_configuration(json: &[u8]) -> Vec<String> {
    let document: Value = serde_json::from_slice(json).unwrap_or_default();
    document["config"]["Volumes"].as_object().into_iter().flat_map(|all| all.keys().cloned()).collect()
}

fn data_folder(image: &str) -> Option<&'static str> {
    // Bitnami's images have the same names and other folders.
    let last = image.split('@').next()?.rsplit('/').next().filter(|_| !image.contains("bitnami"))?;
    let (name, tag) = last.split_once(':').unwrap_or((last, ""));
    if ["postgres", "postgis", "pgvector", "timescaledb"].contains(&name) {
        // The volume moved up with PostgreSQL 18.
        let version = tag
            .split('-')
            .find_map(|part| part.strip_prefix("pg").filter(|it| it.parse::<u32>().is_ok()))
            .unwrap_or(tag);
        let major = version.split(['.', '-']).next()?.parse::<u32>();
        return Some(if major.is_ok_and(|major| major < 18) {
            "/var/lib/postgresql/data"
        } else {
            "/var/lib/postgresql"
        });
    }
    DATA_FOLDERS.iter().find(|(names, _)| names.split(' ').any(|known| known == name)).map(|(_, path)| *path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_data_folders_of_common_databases_are_known_by_name() {
        for (image, expected) in [
            ("postgres:16.2-alpine", Some("/var/lib/postgresql/data")),
            ("pgvector/pgvector:0.8.0-pg18", Some("/var/lib/postgresql")),
            ("postgres", Some("/var/lib/postgresql")),
            ("mirror:5000/library/redis@sha256:00", Some("/data")),
            ("bitnami/redis", None),
            ("nginx", None),
        ] {
            assert_eq!(data_folder(image), expected, "{image}");
        }
    }
}
