//! Puts the scheduler's forecasts into words and tables.

use std::collections::BTreeMap;

use berth_proto::scheduler::v1::{
    ForecastAction, ForecastHost, ForecastStep, HostSize, Overload, ShortfallCause, WhatIfResponse,
};

use super::Loss;
use crate::names::{plural, short_id};
use crate::table::Visibility::{Always, IfRoom, Wrapped};
use crate::table::{Cell, RenderOptions, Table, Tone};

/// The number of names that a row or a warning lists before it counts the rest.
const NAMED: usize = 3;

pub(super) fn answer(answer: &WhatIfResponse, options: RenderOptions) -> String {
    let mut parts = vec![format!("{}\n", answer.summary)];
    let tables = [shortfalls(answer), steps(&answer.steps)];
    parts.extend(tables.iter().filter(|table| !table.is_empty()).map(|table| table.render(options)));
    if !answer.overloads.is_empty() {
        let lines = Vec::from_iter(answer.overloads.iter().map(overload)).join(".\n");
        parts.push(format!(
            "{lines}.\n`berth reservations` shows which services use more than they reserve.\n"
        ));
    }
    if let Some(cure) = &answer.cure {
        parts.push(format!("One more host would give enough room if it offers tasks {}.\n", size(cure)));
    }
    parts.join("\n")
}

pub(super) fn losses(losses: &[Loss]) -> Table {
    let mut table = Table::new(&[
        ("WITHOUT", Always),
        ("SURVIVES", Always),
        ("MOVES", IfRoom(3)),
        ("STOPS", IfRoom(2)),
        ("HOST TO ADD", IfRoom(1)),
        ("WOULD STAY DOWN", Wrapped(0)),
    ]);
    for Loss { kind, name, answer } in losses {
        let count = |action| answer.steps.iter().filter(|step| step.action() == action).count().to_string();
        let mut by_cause = BTreeMap::<_, Vec<_>>::new();
        for it in &answer.shortfalls {
            by_cause.entry(it.cause()).or_default().push(it.service.as_str());
        }
        let mut down =
            Vec::from_iter(by_cause.iter().map(|(why, names)| format!("{} ({})", some(names), cause(*why))));
        let full = Vec::from_iter(answer.overloads.iter().map(|it| host(it.host.as_ref())));
        if !full.is_empty() {
            down.push(format!("tasks on {} (out of memory)", some(&full)));
        }
        if answer.loses_quorum && !answer.survives && down.is_empty() {
            down.push("the controllers (quorum)".to_owned());
        }
        table.row([
            format!("{kind} {name}").into(),
            Cell::status(if answer.survives { "yes" } else { "no" }),
            count(ForecastAction::Move).into(),
            count(ForecastAction::Stop).into(),
            answer.cure.as_ref().map(size).unwrap_or_default().into(),
            down.join("; ").into(),
        ]);
    }
    table
}

/// Returns what an operator must know before a drain. Volumes are left out: unlike a loss, a drain either moves them
/// or leaves their tasks running, and says so itself.
pub(super) fn drain_warnings(answer: &WhatIfResponse) -> Vec<String> {
    let mut stopped = BTreeMap::<&str, Vec<&str>>::new();
    for step in answer.steps.iter().filter(|step| step.action() == ForecastAction::Stop) {
        let names = stopped.entry(&step.needed_by).or_default();
        if !names.contains(&service(step)) {
            names.push(service(step));
        }
    }
    let mut warnings = Vec::new();
    for it in answer.shortfalls.iter().filter(|it| it.cause() != ShortfallCause::Volume) {
        if !stopped.values().any(|names| names.contains(&it.service.as_str())) {
            let tasks = plural(it.missing_count, "task");
            let has_room = matches!(it.cause(), ShortfallCause::Image | ShortfallCause::Secret);
            let verb = if has_room { "start" } else { "fit" };
            warnings.push(format!("{tasks} of {} will not {verb} elsewhere: {}", it.service, it.detail));
        }
    }
    for (needy, names) in stopped {
        warnings.push(format!("tasks of {} will be stopped to make room for {needy}", some(&names)));
    }
    warnings.extend(answer.overloads.iter().map(overload));
    warnings
}

fn shortfalls(answer: &WhatIfResponse) -> Table {
    let mut table = Table::new(&[
        ("WOULD STAY DOWN", Always),
        ("TASKS", Always),
        ("PRIORITY", IfRoom(1)),
        ("CAUSE", Always),
        ("DETAIL", Wrapped(0)),
    ]);
    for it in &answer.shortfalls {
        table.row([
            Cell::with_tone(&it.service, Tone::Bad),
            format!("{} of {}", it.missing_count, it.desired_count).into(),
            it.priority.to_string().into(),
            cause(it.cause()).into(),
            it.detail.as_str().into(),
        ]);
    }
    table
}

fn steps(steps: &[ForecastStep]) -> Table {
    let mut table = Table::new(&[
        ("STEP", Always),
        ("SERVICE", Always),
        ("FROM", Always),
        ("TO", Always),
        ("CPU", IfRoom(2)),
        ("MEMORY", IfRoom(1)),
        ("MAKES ROOM FOR", Always),
    ]);
    for step in steps {
        let to = host(step.to.as_ref());
        let (action, tone, to) = match step.action() {
            ForecastAction::Start => ("start", Tone::Good, to),
            ForecastAction::Move => ("move", Tone::Busy, to),
            ForecastAction::Stop => ("stop", Tone::Bad, to),
            ForecastAction::NewMachine => ("start", Tone::Busy, "(a new machine)"),
            ForecastAction::End => ("end", Tone::Quiet, to),
            ForecastAction::Unspecified => ("other", Tone::Plain, to),
        };
        table.row([
            Cell::with_tone(action, tone),
            service(step).into(),
            host(step.from.as_ref()).into(),
            to.into(),
            step.cpu_units.to_string().into(),
            format!("{} MiB", step.memory_mib).into(),
            step.needed_by.as_str().into(),
        ]);
    }
    table
}

fn cause(cause: ShortfallCause) -> &'static str {
    match cause {
        ShortfallCause::Room => "room",
        ShortfallCause::Priority => "priority",
        ShortfallCause::Volume => "volume",
        ShortfallCause::Constraint => "constraint",
        ShortfallCause::Quota => "quota",
        ShortfallCause::Deployment => "deployment",
        ShortfallCause::Quorum => "quorum",
        ShortfallCause::Partition => "partition",
        ShortfallCause::Image => "image",
        ShortfallCause::Secret => "secret",
        ShortfallCause::Unspecified => "other",
    }
}

fn overload(it: &Overload) -> String {
    let name = host(it.host.as_ref());
    format!("{name} would run out of memory: its tasks would use {} of {} MiB", it.used_mib, it.memory_mib)
}

fn size(size: &HostSize) -> String {
    let mut parts = vec![format!("{} MiB", size.memory_mib)];
    parts.extend((size.cpu_units > 0).then(|| plural(size.cpu_units, "CPU unit")));
    parts.extend((size.gpus > 0).then(|| plural(size.gpus, "GPU")));
    parts.join(", ")
}

fn host(host: Option<&ForecastHost>) -> &str {
    host.map_or("", |it| {
        if it.host_name.is_empty() { short_id(&it.container_instance_arn) } else { &it.host_name }
    })
}

fn service(step: &ForecastStep) -> &str {
    if step.service.is_empty() { "(one-off task)" } else { &step.service }
}

fn some(names: &[&str]) -> String {
    if names.len() <= NAMED + 1 {
        return names.join(", ");
    }
    format!("{} and {} more", names[..NAMED].join(", "), names.len() - NAMED)
}

#[cfg(test)]
mod tests {
    use berth_proto::scheduler::v1::Shortfall;

    use super::*;

    #[test]
    fn a_drain_warns_once_of_each_service_and_not_of_volumes() {
        let short = |service: &str, cause: ShortfallCause| Shortfall {
            service: service.into(),
            missing_count: 2,
            cause: cause.into(),
            detail: "why".into(),
            ..Shortfall::default()
        };
        let stop = ForecastStep {
            action: ForecastAction::Stop.into(),
            service: "preview".into(),
            needed_by: "shop".into(),
            ..ForecastStep::default()
        };
        let host = Some(ForecastHost { host_name: "b".into(), ..ForecastHost::default() });
        let forecast = WhatIfResponse {
            shortfalls: vec![
                short("db", ShortfallCause::Volume),
                short("web", ShortfallCause::Room),
                short("preview", ShortfallCause::Priority),
            ],
            steps: vec![stop.clone(), stop],
            overloads: vec![Overload { host, used_mib: 5_000, memory_mib: 4_096 }],
            ..WhatIfResponse::default()
        };
        let expected = [
            "2 tasks of web will not fit elsewhere: why",
            "tasks of preview will be stopped to make room for shop",
            "b would run out of memory: its tasks would use 5000 of 4096 MiB",
        ];
        assert_eq!(drain_warnings(&forecast), expected);
        let text = answer(&forecast, RenderOptions::default());
        assert!(text.contains("volume") && text.contains(expected[2]), "{text}");
    }
}
