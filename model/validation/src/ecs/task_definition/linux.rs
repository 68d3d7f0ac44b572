//! Validates a container's kernel settings: Linux parameters, ulimits, sysctls and devices.

use std::collections::BTreeSet;

use berth_proto::AwsName;
use berth_proto::ecs::v1 as pb;
use berth_types::core::error::ApiError;

use super::invalid_setting;

/// The allowed Linux capabilities. Source: ECS API, `KernelCapabilities`.
const CAPABILITIES: [&str; 38] = [
    "ALL",
    "AUDIT_CONTROL",
    "AUDIT_WRITE",
    "BLOCK_SUSPEND",
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "IPC_LOCK",
    "IPC_OWNER",
    "KILL",
    "LEASE",
    "LINUX_IMMUTABLE",
    "MAC_ADMIN",
    "MAC_OVERRIDE",
    "MKNOD",
    "NET_ADMIN",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_CHROOT",
    "SYS_MODULE",
    "SYS_NICE",
    "SYS_PACCT",
    "SYS_PTRACE",
    "SYS_RAWIO",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "SYSLOG",
    "WAKE_ALARM",
];
/// The allowed tmpfs mount options. Source: ECS API, `Tmpfs.mountOptions`.
const MOUNT_OPTIONS: [&str; 39] = [
    "defaults",
    "ro",
    "rw",
    "suid",
    "nosuid",
    "dev",
    "nodev",
    "exec",
    "noexec",
    "sync",
    "async",
    "dirsync",
    "remount",
    "mand",
    "nomand",
    "atime",
    "noatime",
    "diratime",
    "nodiratime",
    "bind",
    "rbind",
    "unbindable",
    "runbindable",
    "private",
    "rprivate",
    "shared",
    "rshared",
    "slave",
    "rslave",
    "relatime",
    "norelatime",
    "strictatime",
    "nostrictatime",
    "mode",
    "uid",
    "gid",
    "nr_inodes",
    "nr_blocks",
    "mpol",
];

pub(super) fn check(container: &pb::ContainerDefinition) -> Result<(), ApiError> {
    let name = container.name();
    if let Some(parameters) = &container.linux_parameters {
        check_parameters(name, parameters)?;
    }
    check_ulimits(name, &container.ulimits)?;
    for control in &container.system_controls {
        if control.namespace().is_empty() || control.value().is_empty() {
            return Err(invalid_setting(name, "systemControls need a namespace and a value."));
        }
    }
    for host in &container.extra_hosts {
        if host.hostname().is_empty() || host.ip_address().is_empty() {
            return Err(invalid_setting(name, "extraHosts need a hostname and an ipAddress."));
        }
    }
    if container.credential_specs.len() > 1 {
        return Err(invalid_setting(name, "Only one credential spec is allowed."));
    }
    container.resource_requirements.iter().try_for_each(|requirement| check_requirement(name, requirement))
}

fn check_parameters(name: &str, parameters: &pb::LinuxParameters) -> Result<(), ApiError> {
    let amounts = [
        ("sharedMemorySize", parameters.shared_memory_size, 1..=i32::MAX),
        ("maxSwap", parameters.max_swap, 0..=i32::MAX),
        ("swappiness", parameters.swappiness, 0..=100),
    ];
    for (member, value, range) in amounts {
        if value.is_some_and(|value| !range.contains(&value)) {
            let upper = if *range.end() == i32::MAX {
                String::new()
            } else {
                format!(" and at most {}", range.end())
            };
            let least = range.start();
            return Err(invalid_setting(name, format!("'{member}' must be at least {least}{upper}.")));
        }
    }
    if let Some(capabilities) = &parameters.capabilities {
        for (member, names) in [("add", &capabilities.add), ("drop", &capabilities.drop)] {
            check_capabilities(member, names)?;
        }
    }
    if parameters.devices.iter().any(|device| device.host_path().is_empty()) {
        return Err(ApiError::client("Device cannot have empty hostPath"));
    }
    for mount in &parameters.tmpfs {
        if mount.container_path().is_empty() || mount.size() <= 0 {
            return Err(invalid_setting(name, "A tmpfs needs a containerPath and a size."));
        }
        let is_known =
            |option: &&String| MOUNT_OPTIONS.contains(&option.split('=').next().unwrap_or_default());
        if let Some(unknown) = mount.mount_options.iter().find(|option| !is_known(option)) {
            let problem = format!("The {unknown} tmpfs mount option specified is invalid.");
            return Err(ApiError::client(problem));
        }
    }
    Ok(())
}

/// Rejects unknown Linux capabilities. The names are the kernel's, without the `CAP_` prefix.
fn check_capabilities(member: &str, names: &[String]) -> Result<(), ApiError> {
    let is_known = |name: &&String| CAPABILITIES.iter().any(|known| known.eq_ignore_ascii_case(name));
    let unknown: Vec<&str> = names.iter().filter(|name| !is_known(name)).map(String::as_str).collect();
    if unknown.is_empty() {
        return Ok(());
    }
    Err(ApiError::client(format!("Unrecognized Linux capabilities in {member}: [{}]", unknown.join(", "))))
}

/// Validates a container's ulimits. A limit of -1 means unlimited.
fn check_ulimits(container: &str, ulimits: &[pb::Ulimit]) -> Result<(), ApiError> {
    let mut names = BTreeSet::new();
    for limit in ulimits {
        let name = limit.name().aws_name();
        let (Some(soft), Some(hard), false) = (limit.soft_limit, limit.hard_limit, name.is_empty()) else {
            return Err(invalid_setting(container, "A ulimit needs a name, a softLimit and a hardLimit."));
        };
        if hard != -1 && (soft > hard || soft == -1) {
            return Err(ApiError::client(format!("Soft limit exceeds hard limit for ulimit {name}")));
        }
        if !names.insert(name) {
            return Err(invalid_setting(
                container,
                format!("The ulimit {name} is specified more than once."),
            ));
        }
    }
    Ok(())
}

fn check_requirement(name: &str, requirement: &pb::ResourceRequirement) -> Result<(), ApiError> {
    let value = requirement.value();
    match requirement.r#type() {
        pb::ResourceType::Unspecified => Err(invalid_setting(name, "resourceRequirements need a type.")),
        pb::ResourceType::InferenceAccelerator => {
            Err(ApiError::client("Unsupported field 'inferenceAccelerators'"))
        }
        pb::ResourceType::Gpu | pb::ResourceType::NeuronDevice => {
            if value.is_empty() == requirement.sharing_strategy.is_none() {
                let problem = "A resource requirement needs either a value or a sharingStrategy.";
                return Err(invalid_setting(name, problem));
            }
            let count =
                value.is_empty() || value == "ALL" || value.parse::<u16>().is_ok_and(|count| count > 0);
            if count {
                return Ok(());
            }
            let problem =
                format!("The value of a resource requirement must be a count or ALL, is '{value}'.");
            Err(invalid_setting(name, problem))
        }
    }
}

/// Rejects sysctls for a network or IPC namespace that the task shares with the host. Source: ECS API, `SystemControl`
/// and `RegisterTaskDefinition`.
pub(super) fn check_namespaces(definition: &pb::TaskDefinition) -> Result<(), ApiError> {
    let host_network = definition.network_mode() == pb::NetworkMode::Host;
    let host_ipc = definition.ipc_mode() == pb::IpcMode::Host;
    for container in &definition.container_definitions {
        for control in &container.system_controls {
            let name = control.namespace();
            let is_ipc = name.starts_with("kernel.msg")
                || name.starts_with("kernel.sem")
                || name.starts_with("kernel.shm")
                || name.starts_with("fs.mqueue.");
            let refused = if host_network && name.starts_with("net.") {
                "networkMode=host"
            } else if host_ipc && is_ipc {
                "ipcMode=host"
            } else {
                continue;
            };
            let problem = format!("The system control '{name}' is not supported when {refused}.");
            return Err(invalid_setting(container.name(), problem));
        }
    }
    Ok(())
}
