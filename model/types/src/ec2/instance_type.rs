//! The nominal sizes of EC2's instance types, computed from their names.

/// The resources of an instance type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub vcpus: u32,
    pub memory_mib: u32,
    /// The minimum number of GPUs.
    pub gpus: u32,
    /// `x86_64` or `arm64`.
    pub architecture: &'static str,
}

/// The size of a type such as `t3.medium` or `m7g.2xlarge`. Source: "Amazon EC2 instance types", naming conventions.
///
/// `None` for bare metal, and for families whose memory is not proportional to their vCPUs.
pub fn size(name: &str) -> Option<Size> {
    let (family, size) = name.split_once('.')?;
    let (series, rest) = family.split_at(family.find(|char: char| char.is_ascii_digit())?);
    let options = rest.trim_start_matches(|char: char| char.is_ascii_digit());
    let (vcpus, memory_mib) = match series {
        "t" => burstable(family, size)?,
        "a" | "c" => proportional(size, 2)?,
        "m" | "g" => proportional(size, 4)?,
        "r" | "i" | "z" => proportional(size, 8)?,
        _ => return None,
    };
    let architecture = if series == "a" || options.starts_with('g') { "arm64" } else { "x86_64" };
    Some(Size { vcpus, memory_mib, gpus: u32::from(series == "g"), architecture })
}

/// Returns whether an instance type is burstable, and so has CPU credits. Terraform drops the `CreditSpecification` of
/// other instance types.
pub fn is_burstable(name: &str) -> bool {
    name.starts_with('t') && size(name).is_some()
}

fn burstable(family: &str, size: &str) -> Option<(u32, u32)> {
    let few = if family == "t2" { 1 } else { 2 };
    Some(match size {
        "nano" => (few, 512),
        "micro" => (few, 1_024),
        "small" => (few, 2_048),
        "medium" => (2, 4_096),
        _ => return proportional(size, 4),
    })
}

fn proportional(size: &str, gib_per_vcpu: u32) -> Option<(u32, u32)> {
    let vcpus = match size {
        "medium" => 1,
        "large" => 2,
        "xlarge" => 4,
        _ => 4 * u32::from(size.strip_suffix("xlarge")?.parse::<u8>().ok().filter(|factor| *factor > 1)?),
    };
    Some((vcpus, vcpus * gib_per_vcpu * 1_024))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_gives_the_size_that_aws_publishes() {
        let rows = [
            ("t2.micro", (1, 1_024, 0, "x86_64")),
            ("t3a.small", (2, 2_048, 0, "x86_64")),
            ("t4g.xlarge", (4, 16_384, 0, "arm64")),
            ("c7gn.medium", (1, 2_048, 0, "arm64")),
            ("m7i-flex.large", (2, 8_192, 0, "x86_64")),
            ("r6i.12xlarge", (48, 393_216, 0, "x86_64")),
            ("g4dn.xlarge", (4, 16_384, 1, "x86_64")),
        ];
        for (name, (vcpus, memory_mib, gpus, architecture)) in rows {
            assert_eq!(size(name), Some(Size { vcpus, memory_mib, gpus, architecture }), "{name}");
        }
        for name in
            ["", "small", "m.large", "m5.metal", "m5.0xlarge", "m5.micro", "trn1.2xlarge", "m5.999xlarge"]
        {
            assert_eq!(size(name), None, "{name}");
        }
    }
}
