//! Formats Auto Scaling groups, their machines and machine drivers as tables and text.

use berth_proto::capacity::v1 as pb;

use crate::details::Details;
use crate::names::one_line;
pub(crate) use crate::names::plural;
use crate::names::short_id;
use crate::table::{Cell, Table, Tone, Visibility};
use crate::time::{age, date_time};

/// The number of recent scaling activities shown in a group's detail view.
const RECENT_ACTIVITIES: usize = 5;

pub(crate) fn table(groups: &[pb::Group], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("GROUP", Visibility::Always),
        ("STATUS", Visibility::Always),
        ("CLUSTER", Visibility::IfRoom(3)),
        ("DRIVER", Visibility::IfRoom(4)),
        ("MACHINES", Visibility::Always),
        ("MIN", Visibility::IfRoom(2)),
        ("MAX", Visibility::Always),
        ("WAITING", Visibility::IfRoom(2)),
        ("SHAPES", Visibility::Wide),
        ("ZONES", Visibility::Wide),
        ("AGE", Visibility::IfRoom(5)),
        ("PROBLEM", Visibility::Wrapped(1)),
    ]);
    for group in groups {
        table.row([
            group.name.as_str().into(),
            status(&group.status),
            group.cluster.as_str().into(),
            group.driver.as_str().into(),
            format!("{}/{}", group.in_service_count, group.desired_capacity).into(),
            group.min_size.to_string().into(),
            group.max_size.to_string().into(),
            group.waiting_tasks.to_string().into(),
            group.instance_types.join(",").into(),
            group.zones.join(",").into(),
            age(group.created_at.as_ref(), now_unix_ms).into(),
            Cell::with_tone(one_line(&group.problem), Tone::Bad),
        ]);
    }
    table
}

pub(crate) fn details(
    group: &pb::Group,
    all: &pb::DescribeCapacityGroupResponse,
    now_unix_ms: i64,
) -> Details {
    let explanation = all.explanation.clone().unwrap_or_default();
    let template = |own: &pb::LaunchTemplate| format!("{}, version {}", own.name, own.version_number);
    let timer = |(tag, value): (&String, &String)| {
        let name = tag.trim_start_matches("berth:").trim_end_matches("-seconds");
        format!("{name} {value}{}", if value == "off" { "" } else { "s" })
    };
    let mut details = Details::new();
    details
        .field("Group", &group.name)
        .field("Status", &group.status)
        .field("Problem", one_line(&group.problem))
        .field("Cluster", &group.cluster)
        .field("Size", format!("{} (min {}, max {})", size(group), group.min_size, group.max_size))
        .field("Waiting tasks", group.waiting_tasks.to_string())
        .field("Capacity provider", group.provider.as_ref().map_or_else(|| "none".to_owned(), provider))
        .field("Grows for Fargate", if group.backs_fargate { "yes" } else { "no" })
        .field("Driver", &group.driver)
        .field("Shapes", group.instance_types.join(", "))
        .field("Image", &group.image)
        .field("Zones", group.zones.join(", "))
        .optional("Launch template", group.launch_template.as_ref().map(template))
        .field("Timers", group.settings.iter().map(timer).collect::<Vec<_>>().join(", "))
        .field("Suspended", group.suspended_processes.join(", "))
        .optional("Instance refresh", all.refresh.as_ref().map(refresh))
        .field("Created", date_time(group.created_at.as_ref()))
        .lines("Why not larger", explanation.not_larger.iter().map(|line| one_line(line)).collect())
        .lines("Why not smaller", explanation.not_smaller.iter().map(|line| one_line(line)).collect())
        .table("Machines", machines(&all.machines, now_unix_ms))
        .table(
            "Recent activities",
            activities(&all.activities[..all.activities.len().min(RECENT_ACTIVITIES)], now_unix_ms),
        );
    details
}

pub(crate) fn activities(activities: &[pb::Activity], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("AGE", Visibility::Always),
        ("ACTIVITY", Visibility::Always),
        ("MACHINE", Visibility::Always),
        ("ZONE", Visibility::IfRoom(2)),
        ("STATUS", Visibility::Always),
        ("CAUSE", Visibility::Wrapped(1)),
    ]);
    for activity in activities {
        table.row([
            age(activity.started_at.as_ref(), now_unix_ms).into(),
            activity.r#type.to_lowercase().into(),
            activity.machine.as_str().into(),
            activity.zone.as_str().into(),
            status(&activity.status),
            one_line(&format!("{} {}", activity.cause, activity.message)).into(),
        ]);
    }
    table
}

pub(crate) fn driver(driver: &pb::Driver, now_unix_ms: i64) -> Details {
    let orphan = |one: &pb::Orphan| {
        format!("{}, first seen {} ago", one.id, age(one.first_seen_at.as_ref(), now_unix_ms))
    };
    let types = driver.instance_types.iter().map(|(name, shape)| format!("{name}={shape}"));
    let mut details = Details::new();
    details
        .field("Driver", format!("{}{}", driver.name, if driver.is_default { " (default)" } else { "" }))
        .field("Kind", &driver.kind)
        .field("Problem", one_line(&driver.problem))
        .field("Images", driver.images.iter().map(|image| image.name.as_str()).collect::<Vec<_>>().join(", "))
        .field("Instance types", types.collect::<Vec<_>>().join(", "))
        .field("Runs user data", if driver.runs_user_data { "yes" } else { "no" })
        .table("Shapes", shapes(&driver.shapes))
        .lines("Machines that belong to no group", driver.orphans.iter().map(orphan).collect());
    details
}

/// Formats a group's scaling progress, such as `workers: 1/3 in service, 2 starting`.
pub(crate) fn progress(group: &pb::Group) -> String {
    let problem =
        if group.problem.is_empty() { String::new() } else { format!(". {}", one_line(&group.problem)) };
    format!("{}: {}{problem}", group.name, size(group))
}

/// Formats the progress of an instance refresh, such as `InProgress, 1 of 4 machines replaced`.
pub(crate) fn refresh(refresh: &pb::Refresh) -> String {
    let replaced = refresh.total.saturating_sub(refresh.remaining);
    let text = format!("{}, {replaced} of {} replaced", refresh.status, plural(refresh.total, "machine"));
    if refresh.reason.is_empty() { text } else { format!("{text}. {}", one_line(&refresh.reason)) }
}

fn size(group: &pb::Group) -> String {
    let mut text = format!("{}/{} in service", group.in_service_count, group.desired_capacity);
    for (count, state) in [(group.starting_count, "starting"), (group.removing_count, "being removed")] {
        if count > 0 {
            text.push_str(&format!(", {count} {state}"));
        }
    }
    text
}

fn provider(provider: &pb::Provider) -> String {
    let target = format!("target capacity {}%", provider.target_capacity);
    let parts = [
        (true, provider.name.as_str()),
        (provider.cluster.is_empty(), "not associated with a cluster"),
        (provider.is_default, "in the cluster's default strategy"),
        (provider.managed_scaling, target.as_str()),
        (!provider.managed_scaling, "no managed scaling"),
        (provider.managed_termination_protection, "termination protection"),
    ];
    parts.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect::<Vec<_>>().join(", ")
}

fn machines(machines: &[pb::Machine], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("MACHINE", Visibility::Always),
        ("PHASE", Visibility::Always),
        ("INSTANCE", Visibility::IfRoom(2)),
        ("SHAPE", Visibility::IfRoom(3)),
        ("ZONE", Visibility::IfRoom(4)),
        ("TASKS", Visibility::Always),
        ("ADDRESS", Visibility::Wide),
        ("DRIVER ID", Visibility::Wide),
        ("VERSION", Visibility::Wide),
        ("AGE", Visibility::IfRoom(5)),
        ("NOTE", Visibility::Wrapped(1)),
    ]);
    for machine in machines {
        let is_disconnected = machine.phase == "IN_SERVICE" && !machine.agent_connected;
        let note = [
            machine.removal_reason.as_str(),
            machine.pinned_by.as_str(),
            if is_disconnected { "Its agent is not connected." } else { "" },
            if machine.protected_from_scale_in { "Protected from scale-in." } else { "" },
        ];
        table.row([
            machine.id.as_str().into(),
            status(&machine.phase),
            short_id(&machine.container_instance_arn).into(),
            machine.instance_type.as_str().into(),
            machine.zone.as_str().into(),
            machine.task_count.to_string().into(),
            machine.address.as_str().into(),
            one_line(&machine.driver_id).into(),
            machine.template_version.to_string().into(),
            age(machine.created_at.as_ref(), now_unix_ms).into(),
            one_line(&note.join(" ")).into(),
        ]);
    }
    table
}

fn shapes(shapes: &[pb::Shape]) -> Table {
    let mut table = Table::new(&[
        ("SHAPE", Visibility::Always),
        ("VCPUS", Visibility::Always),
        ("MEMORY", Visibility::Always),
        ("DISK", Visibility::IfRoom(4)),
        ("GPUS", Visibility::IfRoom(3)),
        ("ARCH", Visibility::IfRoom(2)),
        ("MAX", Visibility::IfRoom(1)),
        ("PRICE", Visibility::IfRoom(5)),
        ("ZONES", Visibility::IfRoom(1)),
    ]);
    for shape in shapes {
        table.row([
            shape.name.as_str().into(),
            format!("{}", (f64::from(shape.cpu_units) / 10.24).round() / 100.0).into(),
            format!("{} MiB", shape.memory_mib).into(),
            if shape.disk_gib == 0 { String::new() } else { format!("{} GiB", shape.disk_gib) }.into(),
            shape.gpus.to_string().into(),
            shape.architecture.as_str().into(),
            shape.max.map(|max| max.to_string()).unwrap_or_default().into(),
            shape.price.map(|price| price.to_string()).unwrap_or_default().into(),
            if shape.zones.is_empty() { "any".to_owned() } else { shape.zones.join(",") }.into(),
        ]);
    }
    table
}

fn status(text: &str) -> Cell {
    let tone = match text {
        "ACTIVE" | "IN_SERVICE" | "Successful" => Tone::Good,
        "Failed" => Tone::Bad,
        "Cancelled" => Tone::Quiet,
        _ => Tone::Busy,
    };
    Cell::with_tone(text, tone)
}
