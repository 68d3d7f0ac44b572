//! Formats CloudFormation stacks as tables and text.

use berth_proto::cloudformation::v1 as pb;

use crate::details::Details;
use crate::table::{Cell, Table, Tone, Visibility};
use crate::time::{age, date_time};

/// Returns true if a stack or resource status indicates a failure or a rollback.
pub(crate) fn has_failed(status: &str) -> bool {
    status.contains("FAILED") || status.contains("ROLLBACK")
}

fn status(status: &str) -> Cell {
    let tone = match status {
        _ if has_failed(status) => Tone::Bad,
        _ if status.ends_with("_IN_PROGRESS") => Tone::Busy,
        _ => Tone::Good,
    };
    Cell::with_tone(status, tone)
}

fn first_line(text: &str) -> Cell {
    text.lines().next().unwrap_or_default().into()
}

pub(crate) fn table(stacks: &[pb::Stack], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("NAME", Visibility::Always),
        ("STATUS", Visibility::Always),
        ("UPDATED", Visibility::IfRoom(2)),
        ("REASON", Visibility::Wrapped(1)),
    ]);
    for stack in stacks {
        let updated = age(stack.last_updated_time.or(stack.creation_time).as_ref(), now_unix_ms);
        table.row([
            stack.stack_name().into(),
            status(stack.stack_status()),
            updated.into(),
            first_line(stack.stack_status_reason()),
        ]);
    }
    table
}

pub(crate) fn details(stack: &pb::Stack, resources: &[pb::StackResource]) -> Details {
    let mut details = Details::new();
    details.field("Stack", stack.stack_name());
    details.field("ARN", stack.stack_id());
    details.field("Description", stack.description());
    details.field("Status", stack.stack_status());
    details.field("Reason", stack.stack_status_reason());
    details.field("Created", date_time(stack.creation_time.as_ref()));
    details.optional("Updated", stack.last_updated_time.map(|time| date_time(Some(&time))));
    details.field("Role", stack.role_arn());
    details.field("Parent", stack.parent_id());
    details.optional("Termination protection", stack.enable_termination_protection().then_some("on"));
    let mut parameters = Table::new(&[("NAME", Visibility::Always), ("VALUE", Visibility::Always)]);
    for parameter in &stack.parameters {
        parameters.row([parameter.parameter_key().into(), first_line(parameter.parameter_value())]);
    }
    let mut outputs = Table::new(&[
        ("NAME", Visibility::Always),
        ("VALUE", Visibility::Always),
        ("EXPORT", Visibility::IfRoom(1)),
    ]);
    for output in &stack.outputs {
        outputs.row([
            output.output_key().into(),
            first_line(output.output_value()),
            first_line(output.export_name()),
        ]);
    }
    let columns = [
        ("LOGICAL ID", Visibility::Always),
        ("TYPE", Visibility::IfRoom(1)),
        ("STATUS", Visibility::Always),
        ("PHYSICAL ID", Visibility::IfRoom(3)),
        ("REASON", Visibility::Wrapped(2)),
    ];
    let mut table = Table::new(&columns);
    for it in resources {
        let (physical, reason) = (it.physical_resource_id().into(), first_line(it.resource_status_reason()));
        table.row([
            it.logical_resource_id().into(),
            it.resource_type().into(),
            status(it.resource_status()),
            physical,
            reason,
        ]);
    }
    details.table("Parameters", parameters).table("Outputs", outputs).table("Resources", table);
    details
}

/// Formats a stack event as one line. Any further lines of its reason are indented below it.
pub(crate) fn event(event: &pb::StackEvent) -> String {
    let (time, reason) =
        (date_time(event.timestamp.as_ref()), event.resource_status_reason().replace('\n', "\n    "));
    let line = format!(
        "{time}  {:<20} {} ({})  {reason}",
        event.resource_status(),
        event.logical_resource_id(),
        event.resource_type()
    );
    line.trim_end().to_owned()
}
