//! Event rules and their targets as tables and text.

use berth_proto::events::v1::{Rule, Target};

use crate::details::{Details, render_all};
use crate::table::{Cell, RenderOptions, Table, Tone, Visibility};
use crate::time::date_time;

pub(crate) fn table(rules: &[Rule]) -> Table {
    let mut table = Table::new(&[
        ("RULE", Visibility::Always),
        ("STATE", Visibility::Always),
        ("DELIVERED", Visibility::IfRoom(2)),
        ("PENDING", Visibility::IfRoom(1)),
        ("FAILED", Visibility::Always),
        ("DROPPED", Visibility::IfRoom(1)),
        ("ERROR", Visibility::Always),
    ]);
    for rule in rules {
        let status = rule.deliveries.clone().unwrap_or_default();
        table.row([
            rule.name().into(),
            rule.state().into(),
            status.delivered().to_string().into(),
            status.pending().to_string().into(),
            status.failed().to_string().into(),
            status.dropped().to_string().into(),
            Cell::with_tone(if status.is_failing() { status.last_error_code() } else { "" }, Tone::Bad),
        ]);
    }
    table
}

pub(crate) fn targets(targets: &[Target], render_options: RenderOptions) -> String {
    if targets.is_empty() {
        return "The rule has no targets.\n".to_owned();
    }
    render_all(&targets.iter().map(details).collect::<Vec<_>>(), render_options)
}

fn details(target: &Target) -> Details {
    let (status, mut details) = (target.deliveries.clone().unwrap_or_default(), Details::new());
    let (delivered, pending) = (status.delivered(), status.pending());
    let counts = format!(
        "{delivered} delivered, {pending} pending, {} failed, {} dropped",
        status.failed(),
        status.dropped()
    );
    let error = status.last_error_time.as_ref().map(|time| {
        format!("{} {}: {}", date_time(Some(time)), status.last_error_code(), status.last_error_message())
    });
    details
        .field("Target", target.id())
        .field("ARN", target.arn())
        .optional("Task definition", target.ecs_parameters.as_ref().map(|it| it.task_definition_arn()))
        .field("Role", target.role_arn())
        .field("Events", counts)
        .optional("Last delivery", status.last_delivery_time.as_ref().map(|time| date_time(Some(time))))
        .optional("Last error", error);
    details
}
