//! Formats the CPU and memory usage of a cluster, its services and its tasks.

use std::collections::BTreeMap;

use berth_proto::admin::v1::{DescribeLoadResponse, TaskLoad};
use indicatif::BinaryBytes;

use crate::host_names::HostNames;
use crate::table::{Cell, RenderOptions, Table, Tone, Visibility};

/// Thresholds for highlighting usage, in percent of the reservation. Usage is shown as busy from `BUSY` upwards, and as
/// bad from `EXHAUSTED` upwards.
const BUSY: f64 = 80.0;
const EXHAUSTED: f64 = 100.0;
/// The minimum number of rows that the service table and the task table each show, however short the terminal is.
const MIN_ROWS: usize = 3;
/// The number of lines on a page that are not table rows: the cluster summary, two table headers, an empty line and two
/// counts of omitted rows.
const FRAME: usize = 7;

/// The reserved amount of a resource, and the used amount if it is known.
#[derive(Clone, Copy, Default)]
struct Utilization {
    reserved: f64,
    used: Option<f64>,
}

#[derive(Clone, Copy, Default)]
struct Row {
    tasks: u32,
    cpu: Utilization,
    memory: Utilization,
}

/// Renders the usage of the cluster, its services and its tasks, busiest first. Omits rows that do not fit into `lines`
/// lines.
pub(crate) fn page(
    cluster: &str,
    load: &DescribeLoadResponse,
    hosts: &HostNames,
    lines: Option<usize>,
    render_options: RenderOptions,
) -> String {
    let mut services = BTreeMap::<&str, Row>::new();
    for task in &load.tasks {
        services.entry(&task.service).or_default().add(Row::of(task));
    }
    let mut all = Row::default();
    services.values().for_each(|row| all.add(*row));
    let mut services: Vec<(&str, Row)> = services.into_iter().collect();
    services.sort_by(|(_, a), (_, b)| b.busier_than(a));
    let mut tasks: Vec<&TaskLoad> = load.tasks.iter().collect();
    tasks.sort_by(|a, b| Row::of(b).busier_than(&Row::of(a)));

    let room = lines.map(|lines| lines.saturating_sub(FRAME));
    let of_services = room.map_or(usize::MAX, |room| (room / 2).max(MIN_ROWS)).min(services.len());
    let of_tasks =
        room.map_or(usize::MAX, |room| room.saturating_sub(of_services).max(MIN_ROWS)).min(tasks.len());

    let mut table = Table::new(&[
        ("SERVICE", Visibility::Always),
        ("TASKS", Visibility::Always),
        ("CPU", Visibility::Always),
        ("RESERVED", Visibility::IfRoom(2)),
        ("CPU %", Visibility::Always),
        ("MEMORY", Visibility::Always),
        ("RESERVED", Visibility::IfRoom(1)),
        ("MEMORY %", Visibility::Always),
    ]);
    for (name, row) in &services[..of_services] {
        let name = if name.is_empty() { "-" } else { *name };
        let [cpu, cpu_reserved, cpu_percent] = row.cpu.cells(units);
        let [memory, memory_reserved, memory_percent] = row.memory.cells(mib);
        table.row([
            name.into(),
            row.tasks.to_string().into(),
            cpu,
            cpu_reserved,
            cpu_percent,
            memory,
            memory_reserved,
            memory_percent,
        ]);
    }
    let mut text = headline(cluster, load, &all);
    text.push_str(&table.render(render_options));
    text.push_str(&omitted_note(services.len() - of_services, "services"));

    let mut table = Table::new(&[
        ("TASK", Visibility::Always),
        ("SERVICE", Visibility::Always),
        ("HOST", Visibility::IfRoom(3)),
        ("CPU", Visibility::Always),
        ("RESERVED", Visibility::IfRoom(2)),
        ("CPU %", Visibility::Always),
        ("MEMORY", Visibility::Always),
        ("RESERVED", Visibility::IfRoom(1)),
        ("MEMORY %", Visibility::Always),
    ]);
    for task in &tasks[..of_tasks] {
        let row = Row::of(task);
        let [cpu, cpu_reserved, cpu_percent] = row.cpu.cells(units);
        let [memory, memory_reserved, memory_percent] = row.memory.cells(mib);
        table.row([
            id_prefix(&task.task_id).into(),
            task.service.as_str().into(),
            hosts.get(&task.container_instance_id).into(),
            cpu,
            cpu_reserved,
            cpu_percent,
            memory,
            memory_reserved,
            memory_percent,
        ]);
    }
    if !table.is_empty() {
        text.push('\n');
        text.push_str(&table.render(render_options));
        text.push_str(&omitted_note(tasks.len() - of_tasks, "tasks"));
    }
    text
}

fn headline(cluster: &str, load: &DescribeLoadResponse, all: &Row) -> String {
    // A cluster's CPU units and MiB of memory are far below 2⁵³, so the casts are exact.
    #[expect(clippy::cast_precision_loss, reason = "see above")]
    let (cpu, memory) = (load.cpu_units as f64, load.memory_mib as f64);
    let part = |utilization: Utilization, of: f64, text: fn(f64) -> String| {
        let used = utilization.used.map_or_else(|| "?".to_owned(), text);
        format!("{used} used, {} reserved of {}", text(utilization.reserved), text(of))
    };
    format!(
        "Cluster {cluster}: {} on {}\nCPU {}; memory {}\n",
        counted(all.tasks, "task"),
        counted(load.container_instances, "instance"),
        part(all.cpu, cpu, units),
        part(all.memory, memory, mib),
    )
}

fn counted(count: impl Into<i128>, what: &str) -> String {
    match count.into() {
        1 => format!("1 {what}"),
        count => format!("{count} {what}s"),
    }
}

fn omitted_note(count: usize, what: &str) -> String {
    if count == 0 { String::new() } else { format!("and {count} more {what}\n") }
}

/// Returns the first 12 characters of an id, which are enough to distinguish it.
fn id_prefix(id: &str) -> &str {
    id.get(..12).unwrap_or(id)
}

fn units(units: f64) -> String {
    format!("{units:.0}")
}

fn mib(mib: f64) -> String {
    // Memory amounts are never negative, and saturating at 2⁶⁴ bytes is harmless.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "see above")]
    let bytes = (mib * f64::from(1 << 20)) as u64;
    BinaryBytes(bytes).to_string()
}

// === impl Row ===

impl Row {
    fn of(task: &TaskLoad) -> Self {
        let share = |reserved: u32, used| Utilization { reserved: reserved.into(), used };
        Self {
            tasks: 1,
            cpu: share(task.reserved_cpu_units, task.used_cpu_units),
            memory: share(task.reserved_memory_mib, task.used_memory_mib),
        }
    }

    fn add(&mut self, other: Self) {
        self.tasks += other.tasks;
        self.cpu.add(other.cpu);
        self.memory.add(other.memory);
    }

    fn busier_than(&self, other: &Self) -> std::cmp::Ordering {
        let of = |row: &Self| row.cpu.used.unwrap_or(-1.0);
        of(self).total_cmp(&of(other))
    }
}

// === impl Utilization ===

impl Utilization {
    fn add(&mut self, other: Self) {
        self.reserved += other.reserved;
        self.used = match (self.used, other.used) {
            (Some(a), Some(b)) => Some(a + b),
            (a, b) => a.or(b),
        };
    }

    /// Returns three cells: the used amount, the reserved amount, and usage as a percentage of the reservation.
    fn cells(self, text: fn(f64) -> String) -> [Cell; 3] {
        let used = self.used.map(text).unwrap_or_default();
        let percent = self.used.filter(|_| self.reserved > 0.0).map(|used| 100.0 * used / self.reserved);
        let percent = percent.map_or_else(
            || Cell::from(""),
            |percent| {
                let tone = match percent {
                    EXHAUSTED.. => Tone::Bad,
                    BUSY.. => Tone::Busy,
                    _ => Tone::Plain,
                };
                Cell::with_tone(format!("{percent:.0}"), tone)
            },
        );
        [used.into(), text(self.reserved).into(), percent]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(id: u32, service: &str, used: Option<f64>) -> TaskLoad {
        TaskLoad {
            task_id: format!("{id:032}"),
            service: service.to_owned(),
            reserved_cpu_units: 256,
            reserved_memory_mib: 512,
            used_cpu_units: used,
            used_memory_mib: used,
            ..TaskLoad::default()
        }
    }

    fn load(tasks: Vec<TaskLoad>) -> DescribeLoadResponse {
        DescribeLoadResponse { tasks, container_instances: 2, cpu_units: 4096, memory_mib: 8192 }
    }

    #[test]
    fn the_busiest_comes_first_and_unreported_usage_is_a_dash() {
        let load = load(vec![task(1, "idle", Some(2.0)), task(2, "web", Some(128.0)), task(3, "web", None)]);
        let text = page("default", &load, &HostNames::default(), None, RenderOptions::default());
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "Cluster default: 3 tasks on 2 instances");
        assert!(lines[1].starts_with("CPU 130 used, 768 reserved of 4096; memory 130.00 MiB"), "{text}");
        let words = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(words(lines[3])[..5], ["web", "2", "128", "512", "25"], "{text}");
        assert_eq!(words(lines[4])[..2], ["idle", "1"], "{text}");
        assert!(lines[9].contains("000000000000  web") && lines[9].contains(" - "), "{text}");
    }

    #[test]
    fn a_page_is_no_longer_than_the_terminal() {
        let load = load((0..100).map(|id| task(id, &format!("s{}", id % 30), Some(1.0))).collect());
        for lines in [24, 50] {
            let text = page("default", &load, &HostNames::default(), Some(lines), RenderOptions::default());
            assert!(text.lines().count() < lines + 2, "{lines}: {text}");
            assert!(text.contains("more services") && text.contains("more tasks"), "{text}");
        }
    }
}
