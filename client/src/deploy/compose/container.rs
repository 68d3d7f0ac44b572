//! Maps the container settings of a Compose service to a task definition.
//!
//! Each key is applied, reported as having no effect, or rejected. ECS fields are used where they can express a
//! setting, and `dockerOptions` otherwise. Networks, ports and volumes are added by the caller.

use berth_proto::AwsName as _;
use berth_proto::ecs::v1 as ecs;
use serde_json::Value;

use super::extension::GROUP_LABEL;
use super::load::{self, Project, entries, text};
use crate::deploy::notes::Note;
use crate::deploy::storage::WRITERS_LABEL;

mod files;
mod health;
mod image;
mod kernel;
mod mapping;
mod names;
mod resources;
mod security;

use mapping::{Mapping, owned, strings};

/// The service keys that [`definition`] handles. It also handles `deploy.resources` and volumes of the type `tmpfs`.
pub(crate) const KEYS: &[&str] = &[
    "annotations",
    "attach",
    "blkio_config",
    "cap_add",
    "cap_drop",
    "cgroup",
    "cgroup_parent",
    "command",
    "configs",
    "cpu_count",
    "cpu_percent",
    "cpu_period",
    "cpu_quota",
    "cpu_rt_period",
    "cpu_rt_runtime",
    "cpu_shares",
    "cpus",
    "cpuset",
    "credential_spec",
    "develop",
    "device_cgroup_rules",
    "devices",
    "dns",
    "dns_opt",
    "dns_search",
    "domainname",
    "entrypoint",
    "environment",
    "extra_hosts",
    "gpus",
    "group_add",
    "healthcheck",
    "hostname",
    "image",
    "init",
    "ipc",
    "isolation",
    "label_file",
    "labels",
    "logging",
    "mac_address",
    "mem_limit",
    "mem_reservation",
    "mem_swappiness",
    "memswap_limit",
    "oom_kill_disable",
    "oom_score_adj",
    "pid",
    "pids_limit",
    "platform",
    "post_start",
    "pre_start",
    "pre_stop",
    "privileged",
    "profiles",
    "pull_policy",
    "read_only",
    "runtime",
    "secrets",
    "security_opt",
    "shm_size",
    "stdin_open",
    "stop_grace_period",
    "stop_signal",
    "storage_opt",
    "sysctls",
    "tmpfs",
    "tty",
    "ulimits",
    "use_api_socket",
    "user",
    "userns_mode",
    "uts",
    "working_dir",
];

const NO_EFFECT: [(&[&str], &str); 4] = [
    (&["annotations"], "they are not passed to the container engine"),
    (&["attach"], "use `berth logs` to see the output"),
    (&["develop"], "it only applies to `docker compose watch`"),
    (&["cpu_count", "cpu_percent"], "it only applies to Windows containers"),
];

const UNSUPPORTED: [(&[&str], &str); 6] = [
    (&["blkio_config", "cgroup_parent", "cpu_rt_period", "cpu_rt_runtime", "storage_opt"], "remove it"),
    (&["credential_spec"], "Berth runs only Linux containers"),
    (&["mac_address"], "each task gets its own address"),
    (&["pre_start"], "use a one-shot service and `depends_on`"),
    (&["post_start", "pre_stop"], "run the command from the container's entrypoint"),
    (&["use_api_socket"], "mount the Docker socket under `volumes`"),
];

/// Signals that Docker accepts by name, apart from the real-time ones.
const SIGNALS: &str = "ABRT ALRM BUS CHLD CLD CONT FPE HUP ILL INT IO IOT KILL PIPE POLL PROF PWR QUIT SEGV STKFLT STOP SYS \
                       TERM TRAP TSTP TTIN TTOU URG USR1 USR2 VTALRM WINCH XCPU XFSZ";

/// The size limit of `RegisterTaskDefinition`, checked here so that `--dry-run` reports it.
const DEFINITION_BYTES: usize = 65_536;

/// The errors and notes to show to the user. Any error rejects the project.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub errors: Vec<String>,
    pub notes: Vec<Note>,
}

/// A service's task definition, which has one container.
#[derive(Debug, Default)]
pub(crate) struct MappedDefinition {
    pub definition: ecs::RegisterTaskDefinitionRequest,
    /// Secrets to store before a task starts. Each is UTF-8, and its name changes with its content.
    pub secrets: Vec<(String, Vec<u8>)>,
}

pub(crate) fn definition(
    project: &Project,
    key: &str,
    family: &str,
    report: &mut Report,
) -> MappedDefinition {
    let mut mapping = Mapping::new(project, key, family, report);
    image::map(&mut mapping);
    command(&mut mapping);
    environment(&mut mapping);
    stop_settings(&mut mapping);
    logging(&mut mapping);
    health::map(&mut mapping);
    resources::map(&mut mapping);
    kernel::map(&mut mapping);
    security::map(&mut mapping);
    names::map(&mut mapping);
    let secrets = files::map(&mut mapping);
    unmapped(&mut mapping);

    let definition = mapping.finish();
    if prost::Message::encoded_len(&definition) > DEFINITION_BYTES {
        report
            .errors
            .push(format!("service {key}: its settings exceed 64 KiB; move large values to `configs`"));
    }
    MappedDefinition { definition, secrets }
}

fn command(mapping: &mut Mapping<'_>) {
    let service = mapping.service;
    let container = &mut mapping.container;
    // Compose allows dots in names, and ECS does not.
    container.name = Some(service["container_name"].as_str().unwrap_or(mapping.key).replace('.', "-"));
    container.essential = Some(true);
    container.command = strings(&service["command"]);
    container.entry_point = strings(&service["entrypoint"]);
    if service["entrypoint"].as_array().is_some_and(Vec::is_empty) {
        // Docker reads [""] as "no entry point", but then drops the image's default command too.
        container.entry_point = vec![String::new()];
        mapping.docker.clear_entry_point = container.command.is_empty().then_some(true);
    }
    container.working_directory = owned(&service["working_dir"]);
    container.pseudo_terminal = service["tty"].as_bool();
    container.interactive = service["stdin_open"].as_bool();
    mapping.linux.init_process_enabled = service["init"].as_bool();

    if !container.name().chars().all(|char| char.is_ascii_alphanumeric() || "_-".contains(char)) {
        mapping.reject("container_name", "may contain only letters, digits, `.`, `_` and `-`");
    }
    if service["working_dir"].as_str().is_some_and(|path| !path.starts_with('/')) {
        mapping.reject("working_dir", "must be an absolute path");
    }
}

fn environment(mapping: &mut Mapping<'_>) {
    for (name, value) in entries(&mapping.service["environment"]) {
        if name.is_empty() || name.contains('\0') || text(value).contains('\0') {
            mapping.reject("environment", "has a variable with an empty name or a NUL character");
        } else if !value.is_null() {
            let variable = ecs::KeyValuePair { name: Some(name.clone()), value: owned(value) };
            mapping.container.environment.push(variable);
        }
    }

    mapping.container.docker_labels = pairs(&mapping.service["labels"]);
    let is_reserved =
        |label: &String| label.starts_with("berth.") && label != WRITERS_LABEL && label != GROUP_LABEL;
    if mapping.container.docker_labels.keys().any(is_reserved) {
        mapping.reject("labels", "must not start with `berth.`, which is reserved");
    }
}

fn stop_settings(mapping: &mut Mapping<'_>) {
    if let Ok(period) = load::duration(text(&mapping.service["stop_grace_period"])) {
        // Use at least 1 second, because in ECS a stop timeout of 0 means the agent's default.
        mapping.container.stop_timeout = Some(i32::try_from(period.as_secs()).unwrap_or(i32::MAX).max(1));
        if period.as_secs() == 0 {
            mapping.note("stop_grace_period", "is raised to the minimum of 1s");
        }
    }

    if let Some(signal) = mapping.service["stop_signal"].as_str().map(str::to_ascii_uppercase) {
        let name = signal.strip_prefix("SIG").unwrap_or(&signal);
        let is_real_time = name.starts_with("RTMIN") || name.starts_with("RTMAX");
        let is_named = SIGNALS.split(' ').any(|known| known == name);
        let is_number = matches!(signal.parse(), Ok(1..=64_u8));
        if !is_real_time && !is_named && !is_number {
            mapping.reject("stop_signal", "must be a signal such as SIGINT");
        }
        mapping.docker.stop_signal = Some(signal);
    }
}

fn logging(mapping: &mut Mapping<'_>) {
    let logging = &mapping.service["logging"];
    if entries(logging).next().is_none() {
        return;
    }
    mapping.allow_only("logging", logging, &["driver", "options"]);

    let name = logging["driver"].as_str().unwrap_or("json-file");
    let driver = ecs::LogDriver::from_aws_name(name);
    let required: &[&str] = match driver {
        None | Some(ecs::LogDriver::Awsfirelens) => {
            let remedy = "use json-file, local, none, syslog, journald, gelf, fluentd, splunk or awslogs";
            return mapping.unsupported(&format!("logging.driver: {name}"), remedy);
        }
        Some(ecs::LogDriver::Awslogs) => {
            mapping.note("logging.driver: awslogs", "writes to Berth's log groups, not to AWS");
            &["awslogs-region", "awslogs-group"]
        }
        Some(ecs::LogDriver::Splunk) => &["splunk-url"],
        Some(_) => &[],
    };
    for option in required.iter().filter(|option| text(&logging["options"][option]).is_empty()) {
        mapping.reject("logging.options", &format!("needs `{option}`"));
    }
    if !matches!(logging["options"]["mode"].as_str(), None | Some("blocking" | "non-blocking")) {
        mapping.reject("logging.options.mode", "must be blocking or non-blocking");
    }

    mapping.container.log_configuration = Some(ecs::LogConfiguration {
        log_driver: driver.map(Into::into),
        options: pairs(&logging["options"]),
        secret_options: Vec::new(),
    });
}

fn unmapped(mapping: &mut Mapping<'_>) {
    for (key, _) in entries(mapping.service) {
        let has_key = |(keys, _): &(&[&str], &str)| keys.contains(&key.as_str());
        if let Some((_, reason)) = NO_EFFECT.into_iter().find(has_key) {
            mapping.no_effect(key, reason);
        }
        if let Some((_, remedy)) = UNSUPPORTED.into_iter().find(has_key) {
            mapping.unsupported(key, remedy);
        }
    }
}

fn pairs(value: &Value) -> std::collections::BTreeMap<String, String> {
    entries(value).map(|(name, value)| (name.clone(), text(value).to_owned())).collect()
}

#[cfg(test)]
mod tests;
