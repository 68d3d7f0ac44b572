//! Computes what an instance offers to tasks: its resources minus those reserved for the system, and its attributes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use berth_proto::ecs::v1 as ecs;
use berth_types::ecs::isolation::SANDBOX;
use berth_types::ecs::resource::{Capacity, PortSet};

use crate::manifest::DesiredSet;
use crate::reserve::Reserve;
use crate::runtime::{Host, Runtime};

mod gpu;
mod memory;

/// The number of CPU units in one core.
const CPU_UNITS_PER_CORE: u32 = 1_024;
/// The attribute that says whether containers outlive a restart of Docker.
const LIVE_RESTORE: &str = "berth.docker.live-restore";

/// The instance properties that the operator configured.
#[derive(Clone, Debug, Default)]
pub struct InstanceConfig {
    /// The name of the ECS cluster that the instance joins.
    pub cluster: String,
    /// The host's display name.
    pub host_name: String,
    /// The availability zone, if zones are used.
    pub zone: Option<String>,
    /// Custom attributes, by name.
    pub attributes: BTreeMap<String, String>,
    /// Overrides the host's detected CPU units.
    pub cpu_units: Option<u32>,
    /// Overrides the host's detected memory.
    pub memory_mib: Option<u32>,
    /// CPU units reserved for the system.
    pub reserved_cpu_units: u32,
    /// Memory reserved for the system.
    pub reserved_memory_mib: u32,
    /// Set with `--protect-host`.
    pub reserve: Option<Reserve>,
    /// Overrides the host's detected disk size.
    pub disk_mib: Option<u32>,
    /// Disk space reserved for the system.
    pub reserved_disk_mib: u32,
    /// TCP ports reserved for the system.
    pub reserved_ports: BTreeSet<u16>,
    /// UDP ports reserved for the system.
    pub reserved_ports_udp: BTreeSet<u16>,
}

/// The resources and attributes that an instance registers with the controllers.
#[derive(Clone, Debug, Default)]
pub struct Inventory {
    /// The name of the ECS cluster that the instance joins.
    pub cluster: String,
    /// The host's display name.
    pub host_name: String,
    /// The resources available to tasks, excluding those reserved for the system.
    pub capacity: Capacity,
    /// The memory that was measured to be there. It limits what the instance registers, but not which tasks the agent
    /// admits, so that none fails that was placed by an earlier offer.
    pub measured_memory_mib: Option<u32>,
    /// The custom attributes, the host's properties, and the capabilities of its container runtime.
    pub attributes: Vec<ecs::Attribute>,
    /// The versions of the agent and the container runtime.
    pub version_info: ecs::VersionInfo,
    /// The host as the container runtime described it, without the capabilities that the agent adds.
    pub detected: Host,
}

// === impl Inventory ===

impl Inventory {
    /// Combines the operator's settings with the detected properties of the host.
    #[must_use]
    pub fn new(instance_config: &InstanceConfig, host: &Host) -> Self {
        let cpu_units =
            instance_config.cpu_units.unwrap_or_else(|| host.cpus.saturating_mul(CPU_UNITS_PER_CORE));
        let memory_mib =
            instance_config.memory_mib.unwrap_or_else(|| u32::try_from(host.memory_mib).unwrap_or(u32::MAX));
        let host_disk_mib = host.disk_mib.map(|mib| u32::try_from(mib).unwrap_or(u32::MAX));
        let disk_mib = instance_config.disk_mib.or(host_disk_mib);
        Self {
            cluster: instance_config.cluster.clone(),
            host_name: instance_config.host_name.clone(),
            capacity: Capacity {
                cpu_units: cpu_units.saturating_sub(instance_config.reserved_cpu_units),
                memory_mib: match instance_config.reserve {
                    Some(reserve) => reserve.capacity_mib(memory_mib),
                    None => memory_mib.saturating_sub(instance_config.reserved_memory_mib),
                },
                reserved_tcp_ports: instance_config.reserved_ports.iter().copied().collect(),
                reserved_udp_ports: instance_config.reserved_ports_udp.iter().copied().collect(),
                gpu_ids: gpu::ids(Path::new(gpu::DRIVER_DIR)),
                disk_mib: disk_mib.map(|mib| mib.saturating_sub(instance_config.reserved_disk_mib)),
            },
            measured_memory_mib: None,
            attributes: attributes(instance_config, host),
            detected: host.clone(),
            version_info: ecs::VersionInfo {
                agent_version: Some(berth_process::version::NUMBER.to_owned()),
                agent_hash: Some(berth_process::version::commit().to_owned()).filter(|hash| !hash.is_empty()),
                docker_version: Some(host.version.clone()),
            },
        }
    }

    /// Measures the memory of a protected host, unless the operator has divided it.
    pub(crate) fn measure_memory(
        &mut self,
        instance_config: &InstanceConfig,
        runtime: &dyn Runtime,
        data_dir: Option<&Path>,
        manifest: &DesiredSet,
    ) {
        let Some(data_dir) = data_dir else { return };
        if !instance_config.reserve.is_some_and(Reserve::is_automatic) {
            return;
        }
        let Some(system_mib) = runtime.system_memory_mib() else { return };
        let host_mib = u32::try_from(self.detected.memory_mib).unwrap_or(u32::MAX);
        let tasks = manifest.tasks.values().filter(|task| !task.stopped && !task.is_standby);
        let reserved_mib =
            tasks.map(|task| task.definition.requirements(|_| true).memory_mib).fold(0, u32::saturating_add);
        let now = memory::Measurement { host_mib, system_mib, reserved_mib };
        self.measured_memory_mib = Some(host_mib.saturating_sub(memory::withheld_mib(data_dir, now)));
    }

    /// Returns whether the container runtime's version and attributes are still those of `host`.
    #[must_use]
    pub fn is_current(&self, host: &Host) -> bool {
        let plain = InstanceConfig::default();
        self.detected.version == host.version
            && attributes(&plain, &self.detected) == attributes(&plain, host)
    }

    /// Takes over a change of the container runtime. The operator's attributes and the agent's own stay.
    pub fn refresh(&mut self, host: Host) {
        let plain = InstanceConfig::default();
        let (before, after) = (attributes(&plain, &self.detected), attributes(&plain, &host));
        self.attributes.retain(|attribute| after.contains(attribute) || !before.contains(attribute));
        for attribute in after {
            // Sandboxes are offered only after the trial that the agent makes when it starts.
            let is_new = !before.contains(&attribute) && attribute.name() != SANDBOX;
            if is_new && self.attributes.iter().all(|known| known.name != attribute.name) {
                self.attributes.push(attribute);
            }
        }
        self.version_info.docker_version = Some(host.version.clone());
        self.detected = host;
    }

    /// Returns the instance's capacity as ECS `Resource` values.
    #[must_use]
    pub fn resources(&self) -> Vec<ecs::Resource> {
        let amount = |name: &str, amount: u32| ecs::Resource {
            name: Some(name.to_owned()),
            r#type: Some("INTEGER".to_owned()),
            integer_value: Some(i32::try_from(amount).unwrap_or(i32::MAX)),
            ..Default::default()
        };
        let ports = |name: &str, ports: &PortSet| ecs::Resource {
            name: Some(name.to_owned()),
            r#type: Some("STRINGSET".to_owned()),
            string_set_value: ports.iter().map(|port| port.to_string()).collect(),
            ..Default::default()
        };
        let mut resources = vec![
            amount("CPU", self.capacity.cpu_units),
            amount("MEMORY", self.capacity.memory_mib.min(self.measured_memory_mib.unwrap_or(u32::MAX))),
            ports("PORTS", &self.capacity.reserved_tcp_ports),
            ports("PORTS_UDP", &self.capacity.reserved_udp_ports),
        ];
        if !self.capacity.gpu_ids.is_empty() {
            resources.push(ecs::Resource {
                name: Some("GPU".to_owned()),
                r#type: Some("STRINGSET".to_owned()),
                string_set_value: self.capacity.gpu_ids.clone(),
                ..Default::default()
            });
        }
        resources.extend(self.capacity.disk_mib.map(|mib| amount("DISK", mib)));
        resources
    }
}

fn attributes(instance_config: &InstanceConfig, host: &Host) -> Vec<ecs::Attribute> {
    let own = |name: &str| Some(name.to_owned()).filter(|name| !name.is_empty());
    let mut attributes: BTreeMap<String, Option<String>> = BTreeMap::from([
        ("ecs.os-type".to_owned(), own(&host.os_type)),
        ("ecs.os-family".to_owned(), own(&host.os_type.to_uppercase())),
        ("ecs.cpu-architecture".to_owned(), own(&host.cpu_architecture)),
    ]);
    if let Some(zone) = &instance_config.zone {
        attributes.insert("ecs.availability-zone".to_owned(), own(zone));
    }
    attributes.extend(host.live_restore.map(|is_on| (LIVE_RESTORE.to_owned(), Some(is_on.to_string()))));
    attributes.extend(host.capabilities.iter().map(|name| (name.clone(), None)));
    let drivers = host.log_drivers.iter().map(String::as_str).chain(["none"]);
    attributes.extend(
        drivers.map(|driver| (format!("com.amazonaws.ecs.capability.logging-driver.{driver}"), None)),
    );
    attributes.extend(
        host.volume_drivers.iter().map(|driver| (format!("ecs.capability.docker-plugin.{driver}"), None)),
    );
    attributes.extend(instance_config.attributes.iter().map(|(name, value)| (name.clone(), own(value))));
    attributes
        .into_iter()
        .map(|(name, value)| ecs::Attribute { name: Some(name), value, ..Default::default() })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host() -> Host {
        Host {
            cpus: 2,
            memory_mib: 4_096,
            disk_mib: Some(20_480),
            os_type: "linux".to_owned(),
            cpu_architecture: "x86_64".to_owned(),
            log_drivers: vec!["json-file".to_owned()],
            ..Host::default()
        }
    }

    #[test]
    fn reserved_resources_are_not_offered() {
        let declared = InstanceConfig {
            reserved_cpu_units: 48,
            reserved_memory_mib: 96,
            reserved_disk_mib: 480,
            reserved_ports: BTreeSet::from([22]),
            ..InstanceConfig::default()
        };
        let resources = Inventory::new(&declared, &host()).resources();
        assert_eq!((resources[0].integer_value(), resources[1].integer_value()), (2_000, 4_000));
        assert_eq!(resources[2].string_set_value, ["22"]);
        assert_eq!((resources[4].name(), resources[4].integer_value()), ("DISK", 20_000));
    }

    #[test]
    fn the_measured_memory_lowers_the_offer_but_not_what_the_agent_admits() {
        let mut inventory = Inventory::new(&InstanceConfig::default(), &host());
        for (measured_mib, offered_mib) in [(3_000, 3_000), (5_000, 4_096)] {
            inventory.measured_memory_mib = Some(measured_mib);
            assert_eq!(inventory.resources()[1].integer_value(), offered_mib);
            assert_eq!(inventory.capacity.memory_mib, 4_096);
        }
    }

    #[test]
    fn reserving_more_than_the_host_has_leaves_zero() {
        let declared = InstanceConfig { reserved_memory_mib: 10_000, ..InstanceConfig::default() };
        assert_eq!(Inventory::new(&declared, &host()).capacity.memory_mib, 0);
    }

    #[test]
    fn a_changed_runtime_replaces_only_its_own_attributes() {
        let with = |version: &str, live_restore: bool, capabilities: &[&str]| Host {
            version: version.to_owned(),
            live_restore: Some(live_restore),
            capabilities: capabilities.iter().map(|name| (*name).to_owned()).collect(),
            ..host()
        };
        let mut inventory = Inventory::new(&InstanceConfig::default(), &with("20", false, &["old", "agent"]));
        inventory.detected = with("20", false, &["old"]);
        assert!(inventory.is_current(&with("20", false, &["old"])));
        assert!(!inventory.is_current(&with("20", true, &["old"])));
        let upgraded = with("29", true, &["new", SANDBOX]);
        inventory.refresh(upgraded.clone());
        assert!(inventory.is_current(&upgraded));
        assert_eq!(inventory.version_info.docker_version(), "29");
        let value =
            |name: &str| inventory.attributes.iter().find(|it| it.name() == name).map(ecs::Attribute::value);
        assert_eq!(
            [LIVE_RESTORE, "agent", "new", "old", SANDBOX].map(value),
            [Some("true"), Some(""), Some(""), None, None]
        );
    }

    #[test]
    fn custom_attributes_override_detected_ones() {
        let attribute = ("ecs.os-family".to_owned(), "FLATCAR".to_owned());
        let declared = InstanceConfig {
            zone: Some("a".to_owned()),
            attributes: BTreeMap::from([attribute]),
            ..InstanceConfig::default()
        };
        let attributes = Inventory::new(&declared, &host()).attributes;
        let value = |name: &str| {
            attributes
                .iter()
                .find(|attribute| attribute.name() == name)
                .map(|attribute| attribute.value().to_owned())
        };
        assert_eq!(value("ecs.os-family").as_deref(), Some("FLATCAR"));
        assert_eq!(value("ecs.availability-zone").as_deref(), Some("a"));
        assert!(value("com.amazonaws.ecs.capability.logging-driver.json-file").is_some());
    }
}
