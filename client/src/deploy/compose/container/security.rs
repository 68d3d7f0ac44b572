//! Maps a Compose service's user, capabilities and security options to its task definition.

use berth_proto::ecs::v1 as ecs;

use super::load::{self, items, text};
use super::mapping::{Mapping, owned, strings, unless_default};

/// The Linux capabilities that ECS accepts. Source: ECS API, `KernelCapabilities`.
const ECS_CAPABILITIES: &str = "ALL AUDIT_CONTROL AUDIT_WRITE BLOCK_SUSPEND CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID \
    IPC_LOCK IPC_OWNER KILL LEASE LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE MKNOD NET_ADMIN NET_BIND_SERVICE NET_BROADCAST \
    NET_RAW SETFCAP SETGID SETPCAP SETUID SYS_ADMIN SYS_BOOT SYS_CHROOT SYS_MODULE SYS_NICE SYS_PACCT SYS_PTRACE SYS_RAWIO \
    SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG SYSLOG WAKE_ALARM";
const NEWER_CAPABILITIES: [&str; 4] = ["AUDIT_READ", "BPF", "CHECKPOINT_RESTORE", "PERFMON"];

pub(super) fn map(mapping: &mut Mapping<'_>) {
    let service = mapping.service;
    mapping.container.user = owned(&service["user"]);
    mapping.container.privileged = service["privileged"].as_bool();
    mapping.container.readonly_root_filesystem = service["read_only"].as_bool();
    mapping.docker.group_add = strings(&service["group_add"]);

    let mut known = ecs::KernelCapabilities::default();
    (known.add, mapping.docker.cap_add) = capabilities(mapping, "cap_add");
    (known.drop, mapping.docker.cap_drop) = capabilities(mapping, "cap_drop");
    mapping.linux.capabilities = unless_default(known);

    for option in items(&service["security_opt"]) {
        security_option(mapping, text(option));
    }
}

/// Splits the Linux capabilities under `key` into those that ECS accepts and those that are too recent for ECS. Rejects
/// unknown capabilities.
fn capabilities(mapping: &mut Mapping<'_>, key: &str) -> (Vec<String>, Vec<String>) {
    let (known, newer): (Vec<String>, Vec<String>) = items(&mapping.service[key])
        .map(|name| text(name).to_ascii_uppercase().trim_start_matches("CAP_").to_owned())
        .partition(|name| ECS_CAPABILITIES.split(' ').any(|known| known == name));
    for name in newer.iter().filter(|name| !NEWER_CAPABILITIES.contains(&name.as_str())) {
        mapping.reject(&format!("{key}: {name}"), "is not a Linux capability");
    }
    (known, newer)
}

fn security_option(mapping: &mut Mapping<'_>, option: &str) {
    match option.split_once(['=', ':']).unwrap_or((option, "")) {
        // Put these options into `dockerOptions`: in the ECS field, they would restrict the service to hosts with
        // AppArmor or SELinux.
        ("apparmor", "unconfined" | "docker-default") | ("label", "disable") => {
            mapping.docker.security_options.push(option.to_owned());
        }
        ("no-new-privileges", "" | "true" | "false")
        | ("seccomp", "unconfined" | "builtin")
        | ("apparmor" | "label", _) => {
            mapping.container.docker_security_options.push(option.to_owned());
        }
        // Docker's API takes the content of the seccomp profile, not its path.
        ("seccomp", path) => {
            let bytes = load::read_file(&mapping.project.dir.join(path));
            match bytes.and_then(|bytes| Ok(serde_json::from_slice::<serde_json::Value>(&bytes)?)) {
                Ok(profile) => mapping.container.docker_security_options.push(format!("seccomp={profile}")),
                Err(error) => mapping.reject("security_opt", &format!("cannot read {path}: {error}")),
            }
        }
        _ => mapping.unsupported(
            &format!("security_opt: {option}"),
            "use no-new-privileges, seccomp, apparmor or label",
        ),
    }
}
