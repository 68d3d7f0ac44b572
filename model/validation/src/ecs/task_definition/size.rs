//! Parses task-level `cpu` and `memory`, and defines the combinations that Fargate supports.

use berth_proto::convention::definition;
use berth_types::core::error::ApiError;

/// The task-level CPU units that the EC2 launch type accepts. Source: ECS API, `RegisterTaskDefinition.cpu`.
const CPU_UNITS: std::ops::RangeInclusive<u32> = 128..=196_608;
/// The minimum memory limit with which Docker starts a container. Source: ECS API, `ContainerDefinition.memory`.
pub(crate) const MEMORY_MIB_MIN: u32 = 6;
const TROUBLESHOOTING_HINT: &str =
    "For more information, see the Troubleshooting section of the Amazon ECS Developer Guide.";

/// Parses a task's `cpu`, such as `1024`, `1 vCPU` or `.5vcpu`, into CPU units.
pub fn cpu_units(text: &str) -> Result<u32, ApiError> {
    definition::cpu_units(text)
        .filter(|units| CPU_UNITS.contains(units))
        .ok_or_else(|| ApiError::client(format!("Invalid 'cpu' setting for task. {TROUBLESHOOTING_HINT}")))
}

/// Parses a task's `memory`, such as `1024`, `1 GB` or `0.5gb`, into MiB.
pub fn memory_mib(text: &str) -> Result<u32, ApiError> {
    definition::memory_mib(text)
        .filter(|mib| *mib >= MEMORY_MIB_MIN)
        .ok_or_else(|| ApiError::client(format!("Invalid 'memory' setting for task. {TROUBLESHOOTING_HINT}")))
}

/// The sizes that a Fargate task may have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sizes {
    OfAws,
    /// For the definitions that Berth generates, which must also fit small hosts.
    Any,
}

impl Sizes {
    pub(crate) fn of(tags: &[berth_types::core::tag::Tag]) -> Self {
        if tags.iter().any(|tag| tag.key == berth_types::retention::TAG) { Self::Any } else { Self::OfAws }
    }

    pub(crate) fn allows(self, cpu_units: u32, memory_mib: u32) -> bool {
        self == Self::Any || is_fargate_size(cpu_units, memory_mib)
    }
}

/// Returns whether Fargate supports this combination of CPU and memory. With 8 and 16 vCPUs, memory goes in steps of 4
/// and 8 GiB respectively. Source: the sizes that RegisterTaskDefinition accepts.
fn is_fargate_size(cpu_units: u32, memory_mib: u32) -> bool {
    let steps = |from: u32, to: u32, step: u32| {
        (from..=to).contains(&memory_mib) && (memory_mib - from).is_multiple_of(step)
    };
    match cpu_units {
        256 => [512, 1024, 2048].contains(&memory_mib),
        512 => steps(1024, 4096, 1024),
        1024 => steps(2048, 8192, 1024),
        2048 => steps(4096, 16_384, 1024),
        4096 => steps(8192, 30_720, 1024),
        8192 => steps(16_384, 61_440, 4096),
        16_384 => steps(32_768, 122_880, 8192),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_cpu_units_and_vcpus() {
        let rows = [
            ("256", Some(256)),
            ("1 vCPU", Some(1024)),
            ("1vcpu", Some(1024)),
            (".25 vCPU", Some(256)),
            ("0.5 VCPU", Some(512)),
            ("16 vCPU", Some(16_384)),
            ("127", None),
            ("196609", None),
            ("", None),
            ("-1", None),
            ("vCPU", None),
            (". vCPU", None),
            ("1.5.5 vCPU", None),
            ("1 GB", None),
            ("+256", None),
            ("99999999999999999999 vCPU", None),
            ("0.99999999999 vCPU", None),
        ];
        for (text, expected) in rows {
            assert_eq!(cpu_units(text).ok(), expected, "{text:?}");
        }
    }

    #[test]
    fn parses_mib_and_gigabytes() {
        let rows = [
            ("512", Some(512)),
            ("1GB", Some(1024)),
            ("0.5 GB", Some(512)),
            ("6", Some(6)),
            ("5", None),
            ("1 TB", None),
        ];
        for (text, expected) in rows {
            assert_eq!(memory_mib(text).ok(), expected, "{text:?}");
        }
    }

    #[test]
    fn accepts_only_fargate_task_sizes() {
        let mut sizes = 0;
        for cpu in [128, 256, 512, 1024, 2048, 4096, 8192, 16_384, 32_768] {
            sizes += (1..=245_760).step_by(1).filter(|memory| is_fargate_size(cpu, *memory)).count();
        }
        assert_eq!(sizes, 74, "as many as RegisterTaskDefinition takes");
        assert!(is_fargate_size(8192, 20_480));
        assert!(!is_fargate_size(8192, 17_408));
    }
}
