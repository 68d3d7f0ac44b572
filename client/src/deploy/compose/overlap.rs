//! Decides whether the old and the new task of a service may run at once. Docker Compose never overlaps them, so a file says
//! nothing about that unless it has `deploy.update_config.order`.

use serde_json::Value;

use super::deploy::is_global;
use super::extension::flag;
use super::{Scope, items, service_name, text};

/// Programs that keep one process's files in their volume. A second process there corrupts them.
const DATABASES: &[&str] = &[
    "arangodb",
    "cassandra",
    "clickhouse",
    "cockroach",
    "consul",
    "couchdb",
    "elasticsearch",
    "etcd",
    "influxdb",
    "kafka",
    "keydb",
    "loki",
    "mariadb",
    "meilisearch",
    "minio",
    "mongo",
    "mongod",
    "mongodb",
    "mssql",
    "mysql",
    "mysqld",
    "neo4j",
    "opensearch",
    "percona",
    "pgvector",
    "postgis",
    "postgres",
    "postgresql",
    "prometheus",
    "qdrant",
    "rabbitmq",
    "redis",
    "scylla",
    "solr",
    "sqlite",
    "sqlite3",
    "timescaledb",
    "typesense",
    "valkey",
    "vault",
    "zookeeper",
];

/// Programs whose peers count each address that they have seen as a member. An old task beside its replacement is one too many.
const CLUSTER_MEMBERS: &[&str] = &[
    "cassandra",
    "cockroach",
    "consul",
    "etcd",
    "galera",
    "hazelcast",
    "kafka",
    "patroni",
    "scylla",
    "sentinel",
    "zookeeper",
];

/// The last words of the names of tools that only serve such a program, as `postgres-exporter` does.
const TOOLS: &[&str] = &["admin", "commander", "console", "exporter", "express", "ui"];

const ORDER: &str = "deploy.update_config.order";

/// Returns whether the service has clients outside its project, which would notice a pause.
pub(super) fn is_published(service: &Value) -> bool {
    !items(&service["ports"]).is_empty() || !service["x-berth"]["domain"].is_null()
}

/// Returns whether other containers know the service's task by its address, and notes what follows from that.
pub(super) fn is_known_by_address(scope: &mut Scope<'_>) -> bool {
    let service = scope.value;
    let is_redis_cluster = command_words(service).iter().any(|word| word.starts_with("--cluster-enabled"));
    let is_member = is_redis_cluster
        || program_among(service, CLUSTER_MEMBERS).is_some()
        || scope.key.contains("sentinel");
    // A writer of a volume stops first in any case.
    if !is_member || writes_to_volume(service) {
        return false;
    }

    scope.note(format!(
        "its peers know it by its address, so an update stops the old task first; `{ORDER}` overrides that"
    ));
    true
}

/// Returns whether the file declares that two versions may share the service's volumes. Suggests that for a web service.
pub(super) fn shares_volumes(scope: &mut Scope<'_>, is_one_shot: bool) -> bool {
    let service = scope.value;
    if is_one_shot || is_global(service) {
        return false;
    }
    let order = &service["deploy"]["update_config"]["order"];
    let database = database(service);
    let recovers = flag(&service["x-berth"]["backup"]["recover"]) == Some(true);
    let could_share = database.is_none() && !recovers;
    if order.is_null() && could_share && is_published(service) && writes_to_volume(service) {
        scope.note(format!(
            "each update pauses it, because it writes to a volume. If two versions can use that at once, as with uploads but \
             not with SQLite, set `{ORDER}: start-first`"
        ));
    }
    if order != "start-first" || recovers {
        return false;
    }

    // Files often give all their services one `deploy` section, by a YAML anchor.
    let objection = match database {
        Some(program) => format!("two {program} processes would corrupt their files"),
        None if !scope.target.is_upgraded => "sharing a volume needs `berth upgrade`".to_owned(),
        None => {
            note_first_overlap(scope);
            return true;
        }
    };
    if writes_to_volume(service) {
        scope.note(format!("it stops first despite `{ORDER}: start-first`, because {objection}"));
    }
    false
}

/// Earlier versions of Berth stopped a writer first whatever its file said, so its owner may not expect two tasks.
fn note_first_overlap(scope: &mut Scope<'_>) {
    let deployed = scope.target.deployed.get(&service_name(&scope.target.prefix, scope.key));
    let configuration = deployed.and_then(|service| service.deployment_configuration.as_ref());
    if configuration.is_some_and(|found| !found.shares_volumes()) && writes_to_volume(scope.value) {
        scope.note(format!(
            "from now on its old and new task use its volumes at once, because of `{ORDER}: start-first`"
        ));
    }
}

fn writes_to_volume(service: &Value) -> bool {
    written_paths(service).next().is_some()
}

fn written_paths(service: &Value) -> impl Iterator<Item = String> {
    let is_written = |mount: &&Value| {
        mount["type"] != "tmpfs" && mount["read_only"] != true && !text(&mount["source"]).ends_with(".sock")
    };
    items(&service["volumes"]).iter().filter(is_written).map(|mount| text(&mount["target"]))
}

/// Returns the database whose files the service keeps, by its image, its command, its mounts or its variables.
fn database(service: &Value) -> Option<&'static str> {
    let in_paths = || written_paths(service).find_map(|path| word_among(&path, DATABASES));
    let uses_sqlite = || {
        let mut values =
            super::entries(&service["environment"]).map(|(_, value)| text(value).to_ascii_lowercase());
        values.any(|value| {
            value.starts_with("sqlite") || value.ends_with(".sqlite") || value.ends_with(".sqlite3")
        })
    };
    let program =
        program_among(service, DATABASES).or_else(in_paths).or_else(|| uses_sqlite().then_some("sqlite"))?;

    // SQLite locks its file, so a file may choose `start-first` with it. Berth does not suggest that, because an old
    // version may not understand a migrated file.
    let is_declared = service["deploy"]["update_config"]["order"] == "start-first";
    if is_declared && program.starts_with("sqlite") { None } else { Some(program) }
}

/// Returns the program of a list that the service's image is named after, or that its command starts.
fn program_among(service: &Value, programs: &[&'static str]) -> Option<&'static str> {
    let image = text(&service["image"]);
    let repository = image.split('@').next().unwrap_or_default().rsplit('/').next().unwrap_or_default();
    let name = repository.split(':').next().unwrap_or_default();
    if name.rsplit(['-', '_']).next().is_some_and(|last| TOOLS.contains(&last)) {
        return None;
    }

    let words = command_words(service);
    let started = words.first().and_then(|path| path.rsplit('/').next());
    // Redis is a Sentinel by an option, and usually starts from a script that writes its configuration.
    let is_sentinel = |word: &String| word == "--sentinel" || word.ends_with("-sentinel");
    let sentinel = words.iter().any(is_sentinel).then_some("sentinel");
    [Some(name), started, sentinel].into_iter().flatten().find_map(|text| word_among(text, programs))
}

fn word_among(text: &str, words: &[&'static str]) -> Option<&'static str> {
    let mut parts = text.split(|letter: char| !letter.is_ascii_alphanumeric());
    parts.find_map(|part| words.iter().copied().find(|word| *word == part))
}

/// Returns the words of the entry point and the command, including those of a shell script in them.
fn command_words(service: &Value) -> Vec<String> {
    let arguments = items(&service["entrypoint"]).iter().chain(items(&service["command"])).map(text);
    arguments
        .flat_map(|argument| argument.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
        .collect()
}
