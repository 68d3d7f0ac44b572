//! Maps a Compose service's namespaces, `sysctls`, `ulimits`, `devices` and `tmpfs` to its task definition.

use berth_proto::AwsName as _;
use berth_proto::ecs::v1 as ecs;

use super::load::{entries, items, text};
use super::mapping::{Mapping, owned, strings};

const IPC_SYSCTLS: [&str; 4] = ["kernel.msg", "kernel.sem", "kernel.shm", "fs.mqueue."];

pub(super) fn map(mapping: &mut Mapping<'_>) {
    namespaces(mapping);
    sysctls(mapping);
    ulimits(mapping);
    devices(mapping);
    tmpfs(mapping);
}

fn namespaces(mapping: &mut Mapping<'_>) {
    mapping.task.pid_mode = mapping.choice("pid", &["host"]).map(|_| ecs::PidMode::Host.into());
    let ipc = mapping.choice("ipc", &["host", "none", "private", "shareable"]);
    mapping.task.ipc_mode = ipc.and_then(ecs::IpcMode::from_aws_name).map(Into::into);
    if ipc == Some("shareable") {
        mapping.no_effect("ipc: shareable", "other services cannot join the namespace");
    }

    mapping.docker.host_uts = mapping.choice("uts", &["host"]).map(|_| true);
    mapping.docker.host_users = mapping.choice("userns_mode", &["host"]).map(|_| true);
    mapping.docker.host_cgroups = mapping.choice("cgroup", &["host", "private"]).map(|mode| mode == "host");
    for (key, usual) in [("runtime", "runc"), ("isolation", "default")] {
        if mapping.choice(key, &[usual]) == Some(usual) {
            mapping.no_effect(key, "the container engine's default is used");
        }
    }
}

fn sysctls(mapping: &mut Mapping<'_>) {
    let service = mapping.service;
    for (name, value) in entries(&service["sysctls"]) {
        let is_namespaced = (name.starts_with("net.") && service["network_mode"] != "host")
            || (IPC_SYSCTLS.iter().any(|prefix| name.starts_with(prefix)) && service["ipc"] != "host")
            || (name == "kernel.domainname" && service["uts"] != "host");
        if !is_namespaced {
            mapping.unsupported(&format!("sysctls.{name}"), "it affects the whole host, so set it there");
        } else if value == "" {
            mapping.reject(&format!("sysctls.{name}"), "needs a value");
        }
        let control = ecs::SystemControl { namespace: Some(name.clone()), value: owned(value) };
        mapping.container.system_controls.push(control);
    }
}

fn ulimits(mapping: &mut Mapping<'_>) {
    for (name, limit) in entries(&mapping.service["ulimits"]) {
        let path = format!("ulimits.{name}");
        mapping.allow_only(&path, limit, &["soft", "hard"]);
        // The loader drops a limit of 0, as `docker compose config` does.
        let side = |key: &str| if limit.is_object() { limit[key].as_i64() } else { limit.as_i64() };
        let soft = side("soft").unwrap_or(0);
        let hard = side("hard").unwrap_or(0);
        let (Ok(soft @ -1..), Ok(hard @ -1..)) = (i32::try_from(soft), i32::try_from(hard)) else {
            mapping.reject(&path, "must be between 0 and 2147483647, or -1 for unlimited");
            continue;
        };

        let known = ecs::UlimitName::from_aws_name(name);
        if known.is_none() {
            mapping.reject(&path, "is not a known limit");
        } else if hard != -1 && (soft == -1 || soft > hard) {
            mapping.reject(&path, "has a soft limit above its hard limit");
        }
        mapping.container.ulimits.push(ecs::Ulimit {
            name: known.map(Into::into),
            soft_limit: Some(soft),
            hard_limit: Some(hard),
        });
    }
}

fn devices(mapping: &mut Mapping<'_>) {
    let permission = |letter| match letter {
        'r' => Some(i32::from(ecs::DeviceCgroupPermission::Read)),
        'w' => Some(ecs::DeviceCgroupPermission::Write.into()),
        'm' => Some(ecs::DeviceCgroupPermission::Mknod.into()),
        _ => None,
    };
    for device in items(&mapping.service["devices"]) {
        mapping.allow_only("devices", device, &["source", "target", "permissions"]);
        let source = text(&device["source"]);
        let is_absolute =
            source.starts_with('/') && device["target"].as_str().is_none_or(|path| path.starts_with('/'));
        match text(&device["permissions"]).chars().map(permission).collect() {
            Some(permissions) if is_absolute => mapping.linux.devices.push(ecs::Device {
                host_path: Some(source.to_owned()),
                container_path: owned(&device["target"]),
                permissions,
            }),
            _ => mapping.unsupported(
                &format!("devices: {source}"),
                "use absolute paths and the permissions r, w and m",
            ),
        }
    }
    mapping.docker.device_cgroup_rules = strings(&mapping.service["device_cgroup_rules"]);
}

fn tmpfs(mapping: &mut Mapping<'_>) {
    for mount in items(&mapping.service["tmpfs"]).map(text) {
        let (path, options) = mount.split_once(':').unwrap_or((mount, ""));
        let path = mapping.mount_point("tmpfs", path);
        mapping.docker.tmpfs.insert(path, options.to_owned());
    }

    for mount in items(&mapping.service["volumes"]).filter(|mount| mount["type"] == "tmpfs") {
        mapping.allow_only("volumes", mount, &["type", "target", "read_only", "tmpfs"]);
        mapping.allow_only("volumes.tmpfs", &mount["tmpfs"], &["size", "mode"]);

        let mut options = Vec::new();
        // The loader drops `read_only: false`.
        if mount["read_only"].is_boolean() {
            options.push("ro".to_owned());
        }
        if let Some(bytes) = mount["tmpfs"]["size"].as_str() {
            options.push(format!("size={bytes}"));
        }
        if let Some(mode) = mapping.number_in_range("volumes.tmpfs.mode", &mount["tmpfs"]["mode"], 0..=0o7777)
        {
            options.push(format!("mode={mode:o}"));
        }
        let path = mapping.mount_point("volumes", text(&mount["target"]));
        mapping.docker.tmpfs.insert(path, options.join(","));
    }
}
