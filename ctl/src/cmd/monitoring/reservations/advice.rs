//! Judges a reservation by its peak, and names the setting that determines it.

use berth_client::deploy::deployed::{OWNER, PROJECT};
use berth_proto::ecs::v1::{Compatibility, ContainerDefinition, Service, TaskDefinition};
use serde::Serialize;

use crate::table::{Cell, Tone};

#[derive(Clone, Copy)]
pub(super) enum Resource {
    Memory,
    Cpu,
}

/// The most urgent comes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(super) enum Verdict {
    TooLow,
    Tight,
    TooHigh,
    #[default]
    Unknown,
    NotReserved,
    Ok,
}

/// One resource of a service, per task.
#[derive(Default, Serialize)]
pub(super) struct Figures {
    pub(super) reserved: Option<u32>,
    pub(super) peak: Option<u32>,
    pub(super) verdict: Verdict,
    pub(super) suggested: Option<u32>,
}

/// Says where to put the suggested values, according to how the service was deployed.
pub(super) fn change(
    service: &Service,
    is_express: bool,
    definition: &TaskDefinition,
    memory: Option<u32>,
    cpu: Option<u32>,
) -> String {
    let tag = |key| service.tags.iter().find(|tag| tag.key() == key).map(|tag| tag.value());
    if let Some((project, container)) = tag(PROJECT).zip(definition.container_definitions.first()) {
        let settings = compose(definition, container, memory, cpu).join(", ");
        return format!("in service {} of Compose project {project}, set {settings}", container.name());
    }
    let owner = [(OWNER, "manifest"), ("cloudformation:stack-name", "stack")]
        .into_iter()
        .find_map(|(key, kind)| Some(format!(" of {kind} {}", tag(key)?)));
    if owner.is_none() && is_express {
        let flag = |name, value: Option<u32>| value.map(|it| format!(" --{name} {it}")).unwrap_or_default();
        let flags = flag("memory", memory) + &flag("cpu", cpu);
        return format!("run `berth up {}{flags}` {LIMIT}", service.service_name());
    }
    let mut settings = members(definition, memory, cpu).join(", ");
    if definition.requires_compatibilities().any(|it| it == Compatibility::Fargate) {
        settings.push_str(", rounded up to a size that Fargate allows");
    }
    format!("in task definition {}{}, set {settings}", definition.family(), owner.unwrap_or_default())
}

// === impl Figures ===

impl Figures {
    /// During a deployment the tasks may reserve different amounts. The smallest counts.
    pub(super) fn add_task(&mut self, reserved: u32, used: Option<f64>) {
        self.reserved = Some(self.reserved.map_or(reserved, |other| other.min(reserved)));
        if let Some(used) = used {
            self.add_usage(used);
        }
    }

    pub(super) fn add_usage(&mut self, used: f64) {
        self.peak = self.peak.max(Some(used.ceil() as u32));
    }

    pub(super) fn judge(&mut self, resource: Resource) {
        let Some((reserved, peak)) = self.reserved.zip(self.peak) else { return };
        // 128 units are the least CPU that ECS allows for a whole task.
        let step: u32 = match resource {
            Resource::Memory => 32,
            Resource::Cpu => 128,
        };
        let enough = peak.saturating_add(peak / 4).div_ceil(step).max(1).saturating_mul(step);
        (self.verdict, self.suggested) = match reserved {
            0 => (Verdict::NotReserved, (peak >= step).then_some(enough)),
            _ if peak > reserved => (Verdict::TooLow, Some(enough)),
            _ if peak > reserved - reserved.div_ceil(10) => (Verdict::Tight, Some(enough)),
            _ if enough <= reserved / 2 && reserved - enough > SMALL_SAVING => {
                (Verdict::TooHigh, Some(enough))
            }
            _ => (Verdict::Ok, None),
        };
    }
}

// === impl Verdict ===

impl Verdict {
    pub(super) fn cell(self) -> Cell {
        match self {
            Self::TooLow => Cell::with_tone("too low", Tone::Bad),
            Self::Tight => Cell::with_tone("tight", Tone::Busy),
            Self::TooHigh => Cell::with_tone("too high", Tone::Busy),
            Self::Unknown => Cell::with_tone("unknown", Tone::Quiet),
            Self::NotReserved => "not reserved".into(),
            Self::Ok => Cell::with_tone("ok", Tone::Good),
        }
    }
}

/// So many MiB or CPU units are not worth a deployment.
const SMALL_SAVING: u32 = 128;
const LIMIT: &str = "(also the limit)";

fn compose(
    task: &TaskDefinition,
    container: &ContainerDefinition,
    memory: Option<u32>,
    cpu: Option<u32>,
) -> Vec<String> {
    let mut settings = Vec::new();
    if let Some(mib) = memory {
        settings.push(format!("`mem_reservation: {mib}m`"));
        settings.extend(exceeds_limit(container, mib).then(|| format!("`mem_limit: {mib}m`")));
    }
    if let Some(units) = cpu {
        let cpus = f64::from(units) / 1_024.0;
        // A CPU limit is reserved in full, and must not be below the container's reservation.
        settings.extend(task.cpu.is_some().then(|| format!("`cpus: {cpus}` {LIMIT}")));
        if task.cpu.is_none() || container.cpu().unsigned_abs() > units {
            settings.push(format!("`deploy.resources.reservations.cpus: \"{cpus}\"`"));
        }
    }
    settings
}

/// Describes the members of a task definition to change. A value for the whole task takes the place of those of its
/// containers, which must fit into it.
fn members(task: &TaskDefinition, memory: Option<u32>, cpu: Option<u32>) -> Vec<String> {
    let containers = task.container_definitions.as_slice();
    let own = |member, value| match containers {
        [only] => format!("`{member}: {value}` for container {}", only.name()),
        _ => format!("`{member}` of the containers to {value} in total"),
    };
    let whole = |member, value: u32, part: fn(&ContainerDefinition) -> i32| {
        let fit = containers.iter().map(|it| i64::from(part(it))).sum::<i64>() <= i64::from(value);
        let rest = if fit { "" } else { " and no more for its containers" };
        format!("`{member}: {value}` for the task {LIMIT}{rest}")
    };
    let mut settings = Vec::new();
    match memory {
        Some(mib) if task.memory.is_some() => {
            settings.push(whole("memory", mib, |it| it.memory().max(it.memory_reservation())));
        }
        Some(mib) => {
            settings.push(own("memoryReservation", mib));
            settings
                .extend(matches!(containers, [only] if exceeds_limit(only, mib)).then(|| own("memory", mib)));
        }
        None => {}
    }
    settings.extend(cpu.map(|units| match task.cpu {
        Some(_) => whole("cpu", units, ContainerDefinition::cpu),
        None => own("cpu", units),
    }));
    settings
}

fn exceeds_limit(container: &ContainerDefinition, mib: u32) -> bool {
    container.memory.is_some_and(|limit| limit.unsigned_abs() < mib)
}

#[cfg(test)]
mod tests {
    use berth_proto::ecs::v1::Tag;

    use super::*;

    #[test]
    fn a_verdict_needs_a_measurement_and_its_suggestion_is_ok() {
        let judged = |resource, reserved, peak| {
            let mut figures = Figures { reserved, peak, ..Figures::default() };
            figures.judge(resource);
            (figures.verdict, figures.suggested)
        };
        for (resource, reserved, peak, verdict, suggested) in [
            (Resource::Memory, Some(128), None, Verdict::Unknown, None),
            (Resource::Memory, None, Some(100), Verdict::Unknown, None),
            (Resource::Memory, Some(128), Some(700), Verdict::TooLow, Some(896)),
            (Resource::Memory, Some(512), Some(512), Verdict::Tight, Some(640)),
            (Resource::Memory, Some(2_048), Some(200), Verdict::TooHigh, Some(256)),
            (Resource::Memory, Some(128), Some(10), Verdict::Ok, None),
            (Resource::Cpu, Some(0), None, Verdict::Unknown, None),
            (Resource::Cpu, Some(0), Some(5), Verdict::NotReserved, None),
            (Resource::Cpu, Some(0), Some(512), Verdict::NotReserved, Some(640)),
            (Resource::Cpu, Some(1_024), Some(0), Verdict::TooHigh, Some(128)),
        ] {
            assert_eq!(judged(resource, reserved, peak), (verdict, suggested), "{peak:?} of {reserved:?}");
            assert!(suggested.is_none() || judged(resource, suggested, peak).0 == Verdict::Ok);
        }
    }

    #[test]
    fn the_change_names_the_setting_that_determines_the_reservation() {
        let container =
            ContainerDefinition { name: Some("app".into()), memory: Some(512), ..Default::default() };
        let plain = TaskDefinition { container_definitions: vec![container], ..Default::default() };
        let sized = TaskDefinition { cpu: Some("512".into()), memory: Some("512".into()), ..plain.clone() };
        let ecs = Service { service_name: Some("web".into()), ..Service::default() };
        let tags = vec![Tag { key: Some(PROJECT.into()), value: Some("shop".into()) }];
        let compose = Service { tags, ..ecs.clone() };
        let text = change(&ecs, true, &sized, Some(640), Some(256));
        assert!(text.contains("`berth up web --memory 640 --cpu 256`"), "{text}");
        for (service, definition, mib, expected) in [
            (&compose, &plain, 64, "`mem_reservation: 64m`, `deploy.resources.reservations.cpus: \"0.25\"`"),
            (&compose, &sized, 640, "`mem_reservation: 640m`, `mem_limit: 640m`, `cpus: 0.25`"),
            (&ecs, &plain, 64, "`memoryReservation: 64` for container app, `cpu: 256` for container app"),
            (&ecs, &plain, 640, "`memory: 640` for container app"),
            (&ecs, &sized, 64, "`memory: 64` for the task (also the limit) and no more for its containers"),
        ] {
            let text = change(service, false, definition, Some(mib), Some(256));
            assert!(text.contains(expected), "{text}");
        }
    }
}
