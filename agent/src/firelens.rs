//! FireLens: one container of a task, the log router, receives the logs of the other containers and forwards them as
//! their log options specify.
//!
//! The other containers use Docker's `fluentd` log driver to write to a socket on which the router listens. This module
//! generates the router's Fluent Bit or Fluentd configuration. Source: ECS developer guide, "Send Amazon ECS logs to an
//! AWS service or AWS Partner" and its examples of generated configurations.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use berth_proto::ecs::v1 as ecs;

/// The FireLens capabilities that an agent advertises if it can mount files into a log router.
pub const CAPABILITIES: [&str; 4] = [
    "ecs.capability.firelens.fluentd",
    "ecs.capability.firelens.fluentbit",
    "ecs.capability.firelens.options.config.file",
    "ecs.capability.firelens.options.config.s3",
];

/// The name of the FireLens log driver in a task definition.
pub const DRIVER: &str = "awsfirelens";
/// The directory of the log router's socket, inside the router's container.
pub const SOCKET_DIR: &str = "/var/run";
/// The file name of the log router's socket.
pub const SOCKET: &str = "fluent.sock";
/// The TCP port on which a log router accepts records directly from applications.
pub const PORT: u16 = 24_224;

/// The port on which Fluent Bit accepts health checks, and the tag of their records. Source: the ECS agent's `firelens`
/// package.
const HEALTH_PORT: u16 = 8_877;
const HEALTH: &str = "firelens-healthcheck";

/// The log options that configure Docker or the log router's filters. They are not passed to the router's output.
const BUFFER_LIMIT: &str = "log-driver-buffer-limit";
const INCLUDE: &str = "include-pattern";
const EXCLUDE: &str = "exclude-pattern";

/// The task metadata that a log router adds to every record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskMetadata {
    /// The name of the task's cluster.
    pub cluster: String,
    pub task_arn: String,
    /// The task definition, as `FAMILY:REVISION`.
    pub definition: String,
}

/// Which containers can reach a log router over TCP. This determines the router's listen address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reachability {
    /// Containers that share the log router's network namespace can reach it. The router listens on loopback.
    SameNamespace,
    /// Containers that have a Docker link to the log router. The router listens on all its addresses.
    Linked,
    /// No container can reach the log router over TCP. The router does not listen on TCP, because it must not occupy a
    /// port of the host.
    Unreachable,
}

/// The key-value pairs of one section of a log router's configuration.
type Entries = Vec<(String, String)>;

/// Returns the index and definition of the task's FireLens log router, if it has one.
#[must_use]
pub fn router(containers: &[ecs::ContainerDefinition]) -> Option<(usize, &ecs::ContainerDefinition)> {
    containers.iter().enumerate().find(|(_, container)| container.firelens_configuration.is_some())
}

/// Returns the container's log configuration if it uses the FireLens log driver.
#[must_use]
pub fn log_configuration(container: &ecs::ContainerDefinition) -> Option<&ecs::LogConfiguration> {
    container.log_configuration.as_ref().filter(|log| log.log_driver() == ecs::LogDriver::Awsfirelens)
}

/// Returns the path at which the log router reads its configuration, inside its container.
#[must_use]
pub fn path(router: &ecs::ContainerDefinition) -> &'static str {
    if is_fluentd(router) { "/fluentd/etc/fluent.conf" } else { "/fluent-bit/etc/fluent-bit.conf" }
}

/// Returns the options of Docker's `fluentd` log driver that send a container's logs to the router's `socket`.
#[must_use]
pub fn driver_options(
    container: &str,
    task_id: &str,
    log: &ecs::LogConfiguration,
    socket: &str,
) -> BTreeMap<String, String> {
    let limit = log.options.get(BUFFER_LIMIT).map(|limit| ("fluentd-buffer-limit", limit.clone()));
    let options = [
        ("fluentd-address", format!("unix://{socket}")),
        // Connect asynchronously, so that a slow or unavailable log router does not block the container.
        ("fluentd-async", "true".to_owned()),
        ("fluentd-sub-second-precision", "true".to_owned()),
        ("tag", format!("{container}-firelens-{task_id}")),
    ];
    options.into_iter().chain(limit).map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Returns the name of the log router's environment variable that holds a secret log option of the container at index
/// `position`.
#[must_use]
pub fn variable(option: &str, position: usize) -> String {
    let name = |char: char| if char.is_ascii_alphanumeric() { char } else { '_' };
    format!("{}_{position}", option.chars().map(name).collect::<String>())
}

/// Generates the configuration of a task's log router, or returns `None` if the task has no router.
#[must_use]
pub fn configuration(
    containers: &[ecs::ContainerDefinition],
    task_metadata: &TaskMetadata,
    reachability: Reachability,
) -> Option<String> {
    let (_, router) = router(containers)?;
    let options = &router.firelens_configuration.as_ref()?.options;
    let has_metadata = options.get("enable-ecs-log-metadata").is_none_or(|value| value != "false");
    let records = [
        ("ecs_cluster", &task_metadata.cluster),
        ("ecs_task_arn", &task_metadata.task_arn),
        ("ecs_task_definition", &task_metadata.definition),
    ];
    let records = records.map(|(name, value)| (name.to_owned(), value.clone()));
    let records = if has_metadata { records.to_vec() } else { Entries::new() };
    let file = options.get("config-file-type").filter(|kind| *kind == "file");
    let include = file.and_then(|_| options.get("config-file-value")).map(String::as_str);
    let include = include.or_else(|| external_path(router));
    let bind = match reachability {
        Reachability::SameNamespace => Some("127.0.0.1"),
        Reachability::Linked => Some("0.0.0.0"),
        Reachability::Unreachable => None,
    };
    let write = if is_fluentd(router) { fluentd } else { fluent_bit };
    Some(write(containers, bind, &records, include))
}

/// Returns the path of the configuration file from S3 inside the log router's container, or `None` if the router has no
/// such file. Source: the ECS agent's `firelens` package.
#[must_use]
pub fn external_path(router: &ecs::ContainerDefinition) -> Option<&'static str> {
    berth_types::ecs::task_definition::router_file(router)?;
    Some(if is_fluentd(router) { "/fluentd/etc/external.conf" } else { "/fluent-bit/etc/external.conf" })
}

fn is_fluentd(router: &ecs::ContainerDefinition) -> bool {
    let configuration = router.firelens_configuration.as_ref();
    configuration.is_some_and(|router| router.r#type() == ecs::FirelensConfigurationType::Fluentd)
}

/// Returns the settings of the log router's output for one container. Secret options are references to environment
/// variables.
fn output(position: usize, log: &ecs::LogConfiguration, variable_text: fn(&str) -> String) -> Entries {
    let is_for_the_output = |name: &str| ![BUFFER_LIMIT, INCLUDE, EXCLUDE].contains(&name);
    let options = log.options.iter().filter(|(name, _)| is_for_the_output(name));
    let secrets = log
        .secret_options
        .iter()
        .map(|secret| (secret.name().to_owned(), variable_text(&variable(secret.name(), position))));
    options.map(|(name, value)| (name.clone(), single_line(value))).chain(secrets).collect()
}

/// Replaces control characters with spaces, so that a value cannot add lines to the configuration.
fn single_line(value: &str) -> String {
    value.chars().map(|char| if char.is_control() { ' ' } else { char }).collect()
}

/// Returns the index, name and log configuration of every container that uses the FireLens log driver.
fn sources(
    containers: &[ecs::ContainerDefinition],
) -> impl Iterator<Item = (usize, &str, &ecs::LogConfiguration)> {
    let routed = |(at, container)| log_configuration(container).map(|log| (at, container.name(), log));
    containers.iter().enumerate().filter_map(routed)
}

fn fluent_bit(
    containers: &[ecs::ContainerDefinition],
    bind: Option<&str>,
    records: &[(String, String)],
    include: Option<&str>,
) -> String {
    let mut text = String::new();
    let entry = |name: &str, value: &str| (name.to_owned(), single_line(value));
    let socket = format!("{SOCKET_DIR}/{SOCKET}");
    // The health check that AWS recommends for the log router connects to this input.
    let port = HEALTH_PORT.to_string();
    let health =
        [entry("Name", "tcp"), entry("Listen", "127.0.0.1"), entry("Port", &port), entry("Tag", HEALTH)];
    section(&mut text, "INPUT", health);
    // Limit the buffer, so that a slow destination cannot exhaust the host's memory.
    let limit = || entry("Mem_Buf_Limit", "25MB");
    section(&mut text, "INPUT", [entry("Name", "forward"), entry("unix_path", &socket), limit()]);
    if let Some(bind) = bind {
        let port = PORT.to_string();
        let listen = [entry("Name", "forward"), entry("Listen", bind), entry("Port", &port), limit()];
        section(&mut text, "INPUT", listen);
    }
    for (_, container, log) in sources(containers) {
        for (option, verb) in [(INCLUDE, "Regex"), (EXCLUDE, "Exclude")] {
            let Some(pattern) = log.options.get(option) else { continue };
            let matched = entry("Match", &format!("{container}-firelens*"));
            let condition = entry(verb, &format!("log {pattern}"));
            section(&mut text, "FILTER", [entry("Name", "grep"), matched, condition]);
        }
    }
    if !records.is_empty() {
        let added = records.iter().map(|(name, value)| entry("Record", &format!("{name} {value}")));
        let entries = [entry("Name", "record_modifier"), entry("Match", "*")].into_iter().chain(added);
        section(&mut text, "FILTER", entries);
    }
    if let Some(include) = include {
        let _ = writeln!(text, "@INCLUDE {}\n", single_line(include));
    }
    section(&mut text, "OUTPUT", [entry("Name", "null"), entry("Match", HEALTH)]);
    for (position, container, log) in sources(containers) {
        let mut entries = output(position, log, |variable| format!("${{{variable}}}"));
        // Write an output section only if the container's log options name an output plugin with `Name`. Otherwise its
        // output can only come from the configuration file that the user includes.
        if entries.iter().any(|(name, _)| name.eq_ignore_ascii_case("name")) {
            entries.push(entry("Match", &format!("{container}-firelens*")));
            section(&mut text, "OUTPUT", entries);
        }
    }
    text
}

fn section(text: &mut String, kind: &str, entries: impl IntoIterator<Item = (String, String)>) {
    let _ = writeln!(text, "[{kind}]");
    for (name, value) in entries {
        let _ = writeln!(text, "    {name} {value}");
    }
    text.push('\n');
}

fn fluentd(
    containers: &[ecs::ContainerDefinition],
    bind: Option<&str>,
    records: &[(String, String)],
    include: Option<&str>,
) -> String {
    let mut text = format!("<source>\n  @type unix\n  path {SOCKET_DIR}/{SOCKET}\n</source>\n\n");
    if let Some(bind) = bind {
        let _ = writeln!(text, "<source>\n  @type forward\n  bind {bind}\n  port {PORT}\n</source>\n");
    }
    for (_, container, log) in sources(containers) {
        for (option, tag) in [(INCLUDE, "regexp"), (EXCLUDE, "exclude")] {
            let Some(pattern) = log.options.get(option).map(|pattern| single_line(pattern)) else { continue };
            let _ = writeln!(
                text,
                "<filter {container}-firelens**>\n  @type grep\n  <{tag}>\n    key log\n    pattern {pattern}\n  </{tag}>\n</filter>\n"
            );
        }
    }
    if !records.is_empty() {
        text.push_str("<filter **>\n  @type record_transformer\n  <record>\n");
        for (name, value) in records {
            let _ = writeln!(text, "    {name} {}", single_line(value));
        }
        text.push_str("  </record>\n</filter>\n\n");
    }
    if let Some(include) = include {
        let _ = writeln!(text, "@include {}\n", single_line(include));
    }
    for (position, container, log) in sources(containers) {
        let entries = output(position, log, |variable| format!("\"#{{ENV['{variable}']}}\""));
        if entries.iter().any(|(name, _)| name == "@type") {
            let _ = writeln!(text, "<match {container}-firelens**>");
            for (name, value) in entries {
                let _ = writeln!(text, "  {name} {value}");
            }
            text.push_str("</match>\n\n");
        }
    }
    text
}

#[cfg(test)]
mod tests;
