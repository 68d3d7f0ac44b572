//! Read-only queries on stacks, and the checks on their exports.

use berth_types::cloudformation::{Output, Stack, Tables};
use berth_types::core::error::{ApiError, StackError};

use crate::command::Command;
use crate::state::State;

// === impl State ===

impl State {
    /// Returns the region's CloudFormation stacks.
    pub fn stacks(&self) -> &Tables {
        &self.stacks
    }
}

impl From<berth_types::cloudformation::Command> for Command {
    fn from(command: berth_types::cloudformation::Command) -> Self {
        Self::Stack(Box::new(command))
    }
}

/// Returns a `ValidationError` with this message.
pub fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(StackError::Validation.into(), message)
}

/// Returns the ARN of a stack or change set. `kind` is `stack` or `changeSet`.
pub fn arn(kind: &str, name: &str, uuid: &str, view: &State) -> String {
    let scope = view.scope();
    format!("arn:{}:cloudformation:{}:{}:{kind}/{name}/{uuid}", scope.partition, scope.region, scope.account)
}

/// Returns a message for each conflict that prevents `stack` from having `exports`. Each export is a name and, if it is
/// known, a value.
pub fn export_conflicts(
    stack: Option<&Stack>,
    exports: &[(&str, Option<&str>)],
    tables: &Tables,
) -> Vec<String> {
    let mut conflicts = Vec::new();
    let is_own = |other: &Stack| stack.is_some_and(|stack| stack.id == other.id);
    for (index, (name, _)) in exports.iter().enumerate() {
        if exports[..index].iter().any(|(other, _)| other == name) {
            conflicts.push(format!("The export name {name} is used twice."));
        }
    }
    for (owner, output) in tables.exports().filter(|(owner, _)| !is_own(owner)) {
        if let Some((name, _)) = exports.iter().find(|(name, _)| output.export.as_deref() == Some(name)) {
            conflicts.push(format!("Export with name {name} is already exported by stack {}.", owner.name));
        }
    }
    for output in stack.iter().flat_map(|stack| stack.outputs.iter()) {
        let Some(name) = output.export.as_deref() else { continue };
        let verb = match exports.iter().find(|(new, _)| *new == name) {
            None => "deleted",
            Some((_, Some(value))) if *value != output.value => "updated",
            Some(_) => continue,
        };
        let users: Vec<&str> =
            tables.importers(name).filter(|it| !is_own(it)).map(|it| it.name.as_str()).collect();
        if !users.is_empty() {
            conflicts
                .push(format!("Export {name} cannot be {verb} as it is in use by {}.", users.join(", ")));
        }
    }
    conflicts
}

/// Returns the exported outputs in the form that [`export_conflicts`] takes.
pub fn exports_of(outputs: &[Output]) -> Vec<(&str, Option<&str>)> {
    outputs
        .iter()
        .filter_map(|output| Some((output.export.as_deref()?, Some(output.value.as_str()))))
        .collect()
}
