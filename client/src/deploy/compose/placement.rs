//! Maps `x-berth.priority` and `x-berth.placement_strategy`. A service's settings override the project's.

use berth_proto::ecs::v1 as ecs;

use super::deploy::is_global;
use super::{Scope, Subject, text};
use crate::placement::{choice, priority, strategies};

const KEY: &str = "x-berth";

pub(super) fn map(scope: &mut Scope<'_>, request: &mut ecs::CreateServiceRequest) {
    let project = scope.project;
    let (shared_priority, shared_strategy) =
        read(&mut scope.of(Subject::Project, &project.name, &project.model));
    let (priority, strategy) = read(scope);
    request.priority = priority.or(shared_priority);
    if !is_global(scope.value) {
        request.placement_strategy = strategy.or(shared_strategy).map_or_else(Vec::new, |list| list.items);
    } else if strategy.is_some_and(|list| !list.items.is_empty()) {
        scope.error(format!("`{KEY}.placement_strategy` does not apply to a global service"));
    }
}

/// Reads the priority and the strategies. An empty value is the same as none, so that a variable can set them for only
/// some copies of a project.
fn read(scope: &mut Scope<'_>) -> (Option<i32>, Option<ecs::PlacementStrategyList>) {
    (read_priority(scope), read_strategies(scope))
}

fn read_priority(scope: &mut Scope<'_>) -> Option<i32> {
    let given = text(&scope.value[KEY]["priority"]);
    if given.is_empty() {
        return None;
    }
    match priority(&given) {
        Ok(priority) => Some(priority),
        Err(error) => {
            scope.error(format!("`{KEY}.priority`: {error}"));
            None
        }
    }
}

fn read_strategies(scope: &mut Scope<'_>) -> Option<ecs::PlacementStrategyList> {
    let given = &scope.value[KEY]["placement_strategy"];
    let words = given.as_array().map_or_else(|| vec![text(given)], |list| list.iter().map(text).collect());
    let choices: Result<Vec<_>, _> =
        words.iter().filter(|word| !word.is_empty()).map(|word| choice(word)).collect();
    match choices.and_then(|choices| strategies(&choices)) {
        Ok(strategies) => strategies,
        Err(error) => {
            scope.error(format!("`{KEY}.placement_strategy`: {error}"));
            None
        }
    }
}
