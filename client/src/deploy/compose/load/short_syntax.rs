//! Parses Compose's short syntax for ports, volumes and devices.

use std::ops::RangeInclusive;

use serde_json::{Value, json};

use super::limits::VALUE_COST;
use super::reader::Reader;

/// Parses `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`. A range of targets yields one entry for each port.
pub(super) fn ports(spec: &str, reader: &mut Reader<'_>) -> Result<Vec<Value>, String> {
    let invalid = |reason: &str| format!("invalid port `{spec}`: {reason}");
    let range = |text| range(text).ok_or_else(|| invalid("expected a number up to 65535, or a range"));
    let mut parts = spec.rsplitn(3, ':');
    let target = parts.next().unwrap_or("");
    let published = parts.next().unwrap_or("");
    let address = parts.next().unwrap_or("");
    let (target, protocol) = target.split_once('/').unwrap_or((target, ""));
    let protocol = if protocol.is_empty() { "tcp".to_owned() } else { protocol.to_ascii_lowercase() };
    if !["tcp", "udp", "sctp"].contains(&protocol.as_str()) {
        return Err(invalid("the protocol must be tcp, udp or sctp"));
    }

    let address = address.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(address);
    let targets = range(target)?;
    let published = if published.is_empty() { None } else { Some(range(published)?) };
    if targets.len() > 1 && published.as_ref().is_some_and(|published| published.len() != targets.len()) {
        return Err(invalid("the two ranges differ in length"));
    }

    reader.budget.spend(targets.len() * (8 * VALUE_COST + spec.len()))?;
    let entry = |target: u16| {
        let published = published.as_ref().map(|ports| {
            if ports.len() == targets.len() {
                (ports.start() + (target - targets.start())).to_string()
            } else {
                format!("{}-{}", ports.start(), ports.end())
            }
        });
        json!({"host_ip": address, "published": published, "target": target, "protocol": protocol})
    };
    let mut entries: Vec<Value> = targets.clone().map(entry).collect();
    // Compose sorts the ports of a range as text, not numerically.
    entries.sort_by_cached_key(|entry| entry["target"].to_string());
    Ok(entries)
}

fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
}

/// Parses a volume in the short syntax `[SOURCE:]TARGET[:OPTIONS]`.
pub(super) fn volume(spec: &str, reader: &mut Reader<'_>) -> Result<Value, String> {
    let parts: Vec<&str> = spec.split(':').collect();
    let (source, target, options) = match parts[..] {
        _ if parts.contains(&"") => {
            return Err(format!("invalid volume `{spec}`: one of its parts is empty"));
        }
        [target] => ("", target, "rw"),
        [source, target] => (source, target, "rw"),
        [source, target, options] if !options.starts_with('/') => (source, target, options),
        _ => return Err(format!("invalid volume `{spec}`: expected SOURCE:TARGET or SOURCE:TARGET:OPTIONS")),
    };

    let kind = if source.starts_with(['.', '/', '~']) { "bind" } else { "volume" };
    let mut volume = json!({"type": kind, "source": source, "target": target, kind: {}});
    for option in options.split(',') {
        match option {
            "ro" | "rw" => volume["read_only"] = (option == "ro").into(),
            "nocopy" => volume["volume"]["nocopy"] = true.into(),
            "z" | "Z" => volume["bind"]["selinux"] = option.into(),
            "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" => {
                volume["bind"]["propagation"] = option.into();
            }
            // Ignore the consistency options, which only ever mattered on macOS.
            "cached" | "delegated" | "consistent" => {}
            _ => reader.warn(format!("The volume option `{option}` is unknown and has no effect.")),
        }
    }
    Ok(volume)
}

/// Parses a device in the short syntax `SOURCE[:TARGET[:PERMISSIONS]]`.
pub(super) fn device(spec: &str) -> Result<Value, String> {
    let (source, target, permissions) = match spec.split(':').collect::<Vec<_>>()[..] {
        [source] => (source, "", "rwm"),
        [source, target] => (source, target, "rwm"),
        [source, target, permissions] => (source, target, permissions),
        _ => return Err(format!("invalid device `{spec}`: too many colons; use the long syntax")),
    };
    let target = if target.is_empty() { source } else { target };
    Ok(json!({"source": source, "target": target, "permissions": permissions}))
}
