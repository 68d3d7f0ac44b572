//! The schema of a Compose file: the type of each key, which determines how the key is converted, merged and printed.
//!
//! Source: the Compose specification. A key that is not listed is passed through unchanged.

use Shape::{
    Bool, Command, Duration, Environment, Float, Integer, KeepZero, List, Map, Mode, Pairs, Path, Record,
    Size, Special, Text,
};

/// The fields of a record. Each pair holds space-separated keys and the value type that those keys share.
type Fields = &'static [(&'static str, Shape)];

pub(super) enum Shape {
    Any,
    Text,
    Bool,
    Integer,
    Float,
    Size,
    Duration,
    /// A file mode, as permission bits.
    Mode,
    /// A path that may be relative to the project's directory.
    Path,
    /// A list of arguments, or a string that is split into them.
    Command,
    /// A health check's command: a list, or a string for a shell.
    Test,
    /// A mapping of strings, or a list of `KEY=VALUE`.
    Pairs,
    /// A mapping or a list of `KEY=VALUE`, like `Pairs`, but a key may have no value.
    Environment,
    /// The host-to-address entries of `extra_hosts`.
    Hosts,
    /// A resource limit: a number, or a mapping with `soft` and `hard`.
    Ulimit,
    /// A list, or a single item.
    List(&'static Shape),
    /// A mapping whose keys the user chooses.
    Map(&'static Shape),
    Record(Fields),
    /// A value that is printed even if it is zero or false, because such a value differs from an unset one.
    KeepZero(&'static Shape),
    /// A value type that has its own short syntax, defaults or merge rule.
    Special(Kind, &'static Shape),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    /// A mapping that may be written as a plain string. The string is then the value of the given key.
    ShortFor(&'static str),
    Build,
    Config,
    Dependencies,
    Device,
    DeviceRequest,
    Logging,
    Networks,
    Pool,
    Port,
    Resource,
    Secret,
    Tmpfs,
    Volume,
}

pub(super) static PROJECT: Shape = Record(&[
    (EXTENSION, SETTINGS),
    ("include", List(&INCLUDE)),
    ("services", KeepZero(&Map(&SERVICE))),
    ("networks", Map(&Special(Kind::Resource, &NETWORK))),
    ("volumes", Map(&Special(Kind::Resource, &VOLUME))),
    ("secrets configs", Map(&Special(Kind::Resource, &FILE))),
]);

/// The key of Berth's own settings. They are merged like other keys, but are not converted: their reader checks them.
pub(super) const EXTENSION: &str = "x-berth";
const SETTINGS: Shape = Record(&[("backup", Record(&[("command", Shape::Command)]))]);

pub(super) const SERVICE: Shape = Record(&[
    (EXTENSION, SETTINGS),
    ("image platform pull_policy container_name hostname domainname user working_dir", Text),
    ("cgroup cgroup_parent cpuset ipc pid uts userns_mode isolation runtime", Text),
    ("mac_address network_mode restart stop_signal", Text),
    ("oom_kill_disable privileged read_only stdin_open tty use_api_socket", Bool),
    ("attach init", KeepZero(&Bool)),
    ("cpu_count cpu_period cpu_quota cpu_shares oom_score_adj pids_limit", Integer),
    ("scale", KeepZero(&Integer)),
    ("cpus cpu_percent", Float),
    ("mem_limit mem_reservation memswap_limit mem_swappiness shm_size", Size),
    ("stop_grace_period", Duration),
    ("command entrypoint", Command),
    ("cap_add cap_drop device_cgroup_rules group_add security_opt", List(&Text)),
    ("tmpfs", List(&Special(Kind::Tmpfs, &Text))),
    ("dns dns_opt dns_search expose external_links links profiles volumes_from", List(&Text)),
    ("annotations labels storage_opt sysctls", Pairs),
    ("environment", Environment),
    ("env_file", List(&ENV_FILE)),
    ("label_file", List(&Path)),
    ("extra_hosts", Shape::Hosts),
    ("ulimits", Map(&Shape::Ulimit)),
    ("extends", Special(Kind::ShortFor("service"), &Record(&[("service", Text), ("file", Path)]))),
    ("build", Special(Kind::Build, &BUILD)),
    ("depends_on", Special(Kind::Dependencies, &Map(&DEPENDENCY))),
    ("networks", Special(Kind::Networks, &Map(&ATTACHMENT))),
    ("ports", List(&Special(Kind::Port, &PORT))),
    ("volumes", List(&Special(Kind::Volume, &MOUNT))),
    ("devices", List(&Special(Kind::Device, &Record(&[("source target permissions", Text)])))),
    ("secrets", List(&Special(Kind::Secret, &FILE_MOUNT))),
    ("configs", List(&Special(Kind::Config, &FILE_MOUNT))),
    ("gpus", List(&Special(Kind::DeviceRequest, &DEVICE_REQUEST))),
    ("logging", Special(Kind::Logging, &Record(&[("driver", Text), ("options", Pairs)]))),
    ("healthcheck", HEALTH_CHECK),
    ("deploy", DEPLOY),
    ("post_start pre_stop", List(&Record(&[("command", Command), ("environment", Environment)]))),
]);

const INCLUDE: Shape =
    Special(Kind::ShortFor("path"), &Record(&[("path env_file", List(&Path)), ("project_directory", Path)]));
const ENV_FILE: Shape =
    Special(Kind::ShortFor("path"), &Record(&[("path", Path), ("required", Bool), ("format", Text)]));
const BUILD: Shape = Record(&[
    ("context dockerfile dockerfile_inline target network isolation", Text),
    ("args", Environment),
    ("labels additional_contexts", Pairs),
    ("no_cache privileged pull", Bool),
    ("cache_from cache_to entitlements no_cache_filter platforms tags", List(&Text)),
    ("extra_hosts", Shape::Hosts),
    ("shm_size", Size),
    ("ulimits", Map(&Shape::Ulimit)),
    ("secrets", List(&Special(Kind::ShortFor("source"), &FILE_MOUNT))),
]);
const DEPENDENCY: Shape = Record(&[("condition", Text), ("restart", Bool), ("required", KeepZero(&Bool))]);
const ATTACHMENT: Shape = Record(&[
    ("aliases link_local_ips", List(&Text)),
    ("interface_name ipv4_address ipv6_address mac_address", Text),
    ("priority gw_priority", Integer),
    ("driver_opts", Pairs),
]);
const PORT: Shape =
    Record(&[("name mode host_ip published protocol app_protocol", Text), ("target", Integer)]);
const MOUNT: Shape = Record(&[
    (EXTENSION, SETTINGS),
    ("type source target consistency", Text),
    ("read_only", Bool),
    ("bind", Record(&[("selinux propagation recursive", Text), ("create_host_path", KeepZero(&Bool))])),
    ("volume", Record(&[("labels", Pairs), ("nocopy", Bool), ("subpath", Text)])),
    ("tmpfs", Record(&[("size", Size), ("mode", Integer)])),
]);
const FILE_MOUNT: Shape = Record(&[("source target uid gid", Text), ("mode", Mode)]);
const DEVICE_REQUEST: Shape = Record(&[
    ("capabilities device_ids", List(&Text)),
    ("driver", Text),
    ("count", Integer),
    ("options", Pairs),
]);
const HEALTH_CHECK: Shape = Record(&[
    ("test", Shape::Test),
    ("interval timeout start_period start_interval", Duration),
    ("retries", KeepZero(&Integer)),
    ("disable", Bool),
]);
const DEPLOY: Shape = Record(&[
    ("mode endpoint_mode", Text),
    ("replicas", KeepZero(&Integer)),
    ("labels", Pairs),
    ("update_config rollback_config", UPDATE),
    ("resources", Record(&[("limits reservations", RESOURCES)])),
    (
        "restart_policy",
        Record(&[("condition", Text), ("delay window", Duration), ("max_attempts", KeepZero(&Integer))]),
    ),
    ("placement", Record(&[("constraints", List(&Text)), ("max_replicas_per_node", Integer)])),
]);
const UPDATE: Shape = Record(&[
    ("parallelism", KeepZero(&Integer)),
    ("delay monitor", Duration),
    ("failure_action order", Text),
    ("max_failure_ratio", Float),
]);
const RESOURCES: Shape = Record(&[
    ("cpus", Float),
    ("memory", Size),
    ("pids", Integer),
    ("devices", List(&Special(Kind::DeviceRequest, &DEVICE_REQUEST))),
]);
const NETWORK: Shape = Record(&[
    ("name driver", Text),
    ("driver_opts labels", Pairs),
    ("external internal attachable", Bool),
    ("enable_ipv4 enable_ipv6", KeepZero(&Bool)),
    ("ipam", Record(&[("driver", Text), ("config", List(&Special(Kind::Pool, &POOL))), ("options", Pairs)])),
]);
const POOL: Shape = Record(&[("subnet gateway ip_range", Text), ("aux_addresses", Pairs)]);
const VOLUME: Shape = Record(&[
    ("name driver", Text),
    ("driver_opts labels", Pairs),
    ("external", Bool),
    (EXTENSION, SETTINGS),
]);
const FILE: Shape = Record(&[
    ("name environment driver template_driver", Text),
    ("content", KeepZero(&Text)),
    ("file", Path),
    ("driver_opts labels", Pairs),
    ("external", Bool),
]);

// === impl Shape ===

impl Shape {
    /// Returns the keys of a record.
    pub(super) fn keys(&self) -> impl Iterator<Item = &'static str> {
        let fields: Fields = if let Record(fields) = self { fields } else { &[] };
        fields.iter().flat_map(|(keys, _)| keys.split(' '))
    }

    /// Returns the type of the value at `key`, or the type of the items if this is a list type.
    pub(super) fn child(&self, key: &str) -> &Self {
        match self {
            Record(fields) => fields
                .iter()
                .find(|(keys, _)| keys.split(' ').any(|known| known == key))
                .map_or(&Self::Any, |(_, shape)| shape),
            List(item) | Map(item) => item,
            KeepZero(inner) | Special(_, inner) => inner.child(key),
            _ => &Self::Any,
        }
    }
}
