//! What ECS adds to a task definition when it is registered. The controllers store the result, and a deployment compares
//! its files with it.

use crate::ecs::v1 as ecs;

/// Fills in a container's defaults. Source: ECS API, `ContainerDefinition`, `HealthCheck` and `PortMapping`.
pub fn fill_defaults(container: &mut ecs::ContainerDefinition, mode: ecs::NetworkMode) {
    container.cpu.get_or_insert(0);
    container.essential.get_or_insert(true);
    if let Some(check) = &mut container.health_check {
        check.interval.get_or_insert(30);
        check.timeout.get_or_insert(5);
        check.retries.get_or_insert(3);
    }
    // Host port 0 requests a dynamic port. The `host` and `awsvpc` modes have none, so they use the container port.
    let is_fixed = matches!(mode, ecs::NetworkMode::Host | ecs::NetworkMode::Awsvpc);
    for mapping in &mut container.port_mappings {
        mapping.protocol.get_or_insert_with(|| ecs::TransportProtocol::Tcp.into());
        if mapping.container_port_range.is_none() && mapping.host_port() == 0 {
            mapping.host_port = Some(if is_fixed { mapping.container_port() } else { 0 });
        }
    }
}

/// Parses a task's `cpu`, such as `1024`, `1 vCPU` or `.5vcpu`, into CPU units.
pub fn cpu_units(text: &str) -> Option<u32> {
    quantity(text, "vcpu")
}

/// Parses a task's `memory`, such as `1024`, `1 GB` or `0.5gb`, into MiB.
pub fn memory_mib(text: &str) -> Option<u32> {
    quantity(text, "gb")
}

/// Parses a plain integer, or a decimal number with the suffix `unit`. A number with the suffix is multiplied by 1024.
/// Uses integer arithmetic to avoid floating-point rounding errors.
fn quantity(text: &str, unit: &str) -> Option<u32> {
    let text = text.trim().to_ascii_lowercase();
    let Some(number) = text.strip_suffix(unit) else {
        return text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok()).flatten();
    };
    let number = number.trim_end();
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    if (whole.is_empty() && fraction.is_empty()) || !digits(whole) || !digits(fraction) || fraction.len() > 9
    {
        return None;
    }
    let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    let scale = 10_u64.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let fraction: u64 = if fraction.is_empty() { 0 } else { fraction.parse().ok()? };
    let total = whole.checked_mul(1024)?.checked_add(fraction * 1024 / scale)?;
    u32::try_from(total).ok()
}
