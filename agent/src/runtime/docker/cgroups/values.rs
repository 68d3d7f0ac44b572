//! Converts task limits into cgroup file contents and systemd unit properties.

use super::Version;
use crate::runtime::TaskLimits;
use crate::runtime::docker::container::{CPU_PERIOD_US, cpu_quota};

const BYTES_PER_MIB: u64 = 1 << 20;
/// The valid ranges of CPU weights (cgroup v2) and CPU shares (cgroup v1). Source: the kernel's cgroup documentation.
const WEIGHTS: (i64, i64) = (1, 10_000);
pub(super) const SHARES: (i64, i64) = (2, 262_144);

/// The formula with which runc converts CPU shares to a cgroup v2 weight. Newer runc versions map the default shares to
/// the default weight, so a container with 1,024 shares gets the same weight as one that sets no shares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WeightFormula {
    Linear,
    Curved,
    /// systemd's formula, for a cgroup that competes with services instead of containers.
    Proportional,
}

/// The first runc version with the non-linear conversion of shares to weights. Source: runc's changelog.
const CURVED_SINCE: [u32; 3] = [1, 3, 2];

/// Returns the cgroup files that set these limits, as (cgroup v1 hierarchy, file name, content).
pub(super) fn files(
    (version, weights): (Version, WeightFormula),
    limits: TaskLimits,
) -> Vec<(&'static str, &'static str, String)> {
    let memory = limits.memory_mib.map(|mib| (u64::from(mib) * BYTES_PER_MIB).to_string());
    let quota = limits.cpu_units.map(cpu_quota);
    let mut files = Vec::new();
    match version {
        Version::V1 => {
            // Without this setting, older Linux kernels do not count the memory of child cgroups.
            files.push(("memory", "memory.use_hierarchy", "1".to_owned()));
            files.extend(memory.map(|bytes| ("memory", "memory.limit_in_bytes", bytes)));
            files.push(("cpu", "cpu.shares", limits.cpu_shares.to_string()));
            files.push(("cpu", "cpu.cfs_period_us", CPU_PERIOD_US.to_string()));
            files.extend(quota.map(|quota| ("cpu", "cpu.cfs_quota_us", quota.to_string())));
        }
        Version::V2 => {
            files.extend(memory.map(|bytes| ("memory", "memory.max", bytes)));
            files.push(("cpu", "cpu.weight", weights.of(limits.cpu_shares).to_string()));
            files.extend(quota.map(|quota| ("cpu", "cpu.max", format!("{quota} {CPU_PERIOD_US}"))));
        }
    }
    files
}

/// Returns the systemd unit properties that set these limits.
pub(super) fn properties((version, weights): (Version, WeightFormula), limits: TaskLimits) -> Vec<String> {
    let memory = limits.memory_mib.map(|mib| format!("MemoryMax={mib}M"));
    // A tenth of a percent is the finest unit that all systemd versions accept. Round up, so that the task's quota is
    // never below a single container's.
    let quota = limits.cpu_units.map(|units| {
        let thousandths = (u64::from(units) * 1_000).div_ceil(1_024);
        format!("CPUQuota={}.{}%", thousandths / 10, thousandths % 10)
    });
    let weight = match version {
        Version::V1 => format!("CPUShares={}", limits.cpu_shares),
        Version::V2 => format!("CPUWeight={}", weights.of(limits.cpu_shares)),
    };
    memory.into_iter().chain(quota).chain([weight]).collect()
}

// === impl WeightFormula ===

impl WeightFormula {
    /// Returns the formula for CPU weights that a runc version uses. The version is as Docker reports it, such as
    /// `v1.1.12-0-g51d5e946`.
    pub(super) fn of_runc(version: &str) -> Self {
        let numbers = version.trim_start_matches('v').split(|letter: char| !letter.is_ascii_digit());
        let numbers: Vec<u32> =
            numbers.map_while(|number| number.parse().ok()).take(CURVED_SINCE.len()).collect();
        if numbers.as_slice() >= CURVED_SINCE.as_slice() { Self::Curved } else { Self::Linear }
    }

    /// Converts CPU shares to a weight with the formula that runc uses for containers.
    fn of(self, shares: i64) -> i64 {
        match self {
            Self::Linear => WEIGHTS.0 + (shares - SHARES.0) * (WEIGHTS.1 - WEIGHTS.0) / (SHARES.1 - SHARES.0),
            Self::Curved if shares <= SHARES.0 => WEIGHTS.0,
            Self::Curved if shares >= SHARES.1 => WEIGHTS.1,
            Self::Curved => curved(shares),
            Self::Proportional => (shares * 100 / 1_024).clamp(WEIGHTS.0, WEIGHTS.1),
        }
    }
}

/// Converts CPU shares to a cgroup v2 weight along a curve. The curve maps the minimum, default and maximum shares to
/// the minimum, default and maximum weight.
#[allow(clippy::cast_possible_truncation, clippy::cast_precision_loss, reason = "between 1 and 10,000")]
fn curved(shares: i64) -> i64 {
    let log = (shares as f64).log2();
    let exponent = (log * log + 125.0 * log) / 612.0 - 7.0 / 34.0;
    10_f64.powf(exponent).ceil() as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: TaskLimits = TaskLimits { memory_mib: Some(64), cpu_units: Some(100), cpu_shares: 1_024 };

    #[test]
    fn limits_are_converted_to_kernel_units() {
        let reported = |version| {
            let files = files((version, WeightFormula::Linear), LIMITS).into_iter();
            files.map(|(tree, file, content)| format!("{tree}/{file}={content}")).collect::<Vec<_>>()
        };
        assert_eq!(
            reported(Version::V2),
            ["memory/memory.max=67108864", "cpu/cpu.weight=39", "cpu/cpu.max=9765 100000"]
        );
        assert!(reported(Version::V1).contains(&"memory/memory.limit_in_bytes=67108864".to_owned()));
        assert!(reported(Version::V1).contains(&"cpu/cpu.cfs_quota_us=9765".to_owned()));
    }

    /// Source of the expected values: runc's tests of its conversion from CPU shares to CPU weights.
    #[test]
    fn cpu_weights_match_the_formula_of_the_runc_version() {
        let straight = [2, 1_024, 262_144].map(|shares| WeightFormula::Linear.of(shares));
        let curved = [2, 1_024, 262_144].map(|shares| WeightFormula::Curved.of(shares));
        assert_eq!((straight, curved), ([1, 39, 10_000], [1, 100, 10_000]));
        for (version, expected) in [
            ("v1.1.12-0-g51d5e946", WeightFormula::Linear),
            ("1.3.1", WeightFormula::Linear),
            ("v1.3.2-0-gaeabe4e7", WeightFormula::Curved),
            ("1.4.0", WeightFormula::Curved),
            ("", WeightFormula::Linear),
        ] {
            assert_eq!(WeightFormula::of_runc(version), expected, "{version}");
        }
    }

    #[test]
    fn the_default_shares_are_proportional_to_the_weight_of_a_service() {
        let weights = [2, 1_024, 3_072, 262_144].map(|shares| WeightFormula::Proportional.of(shares));
        assert_eq!(weights, [1, 100, 300, 10_000]);
    }

    #[test]
    fn the_systemd_cpu_quota_is_rounded_up() {
        assert_eq!(
            properties((Version::V2, WeightFormula::Linear), LIMITS),
            ["MemoryMax=64M", "CPUQuota=9.8%", "CPUWeight=39"]
        );
        let most = TaskLimits { memory_mib: None, cpu_units: Some(196_608), cpu_shares: 262_144 };
        assert_eq!(
            properties((Version::V1, WeightFormula::Linear), most),
            ["CPUQuota=19200.0%", "CPUShares=262144"]
        );
    }
}
