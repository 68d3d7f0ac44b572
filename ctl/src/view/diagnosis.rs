//! Formats the controllers' diagnosis of a service.

use berth_proto::ecs::v1::Diagnosis;

use crate::terminal;

/// Returns the cause, the container's output and the cure, as lines.
pub(crate) fn lines(diagnosis: &Diagnosis) -> Vec<String> {
    let mut lines = vec![format!("Cause: {}", diagnosis.message)];
    lines.extend(diagnosis.output.iter().map(|line| format!("| {line}")));
    lines.push(format!("Cure: {}", diagnosis.cure));
    lines.iter().map(|line| terminal::one_line(line)).collect()
}
