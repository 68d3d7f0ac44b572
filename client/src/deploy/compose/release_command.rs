//! Maps `x-berth.release` and `x-berth.release_timeout` to the service's release command.

use berth_proto::ecs::v1 as ecs;
use serde_json::Value;

use super::{Scope, text};
use crate::release::{self, Release};

pub(super) fn map(scope: &mut Scope<'_>, container: &str, request: &mut ecs::CreateServiceRequest) {
    match parse(&scope.value["x-berth"], container) {
        Ok(None) => {}
        Ok(Some(command)) => {
            let configuration = request.deployment_configuration.get_or_insert_default();
            configuration.lifecycle_hooks.push(command.hook());
        }
        Err(problem) => scope.error(problem),
    }
}

fn parse(settings: &Value, container: &str) -> Result<Option<Release>, String> {
    let timeout = &settings["release_timeout"];
    let is_word = |word: &Value| word.is_string() || word.is_number() || word.is_boolean();
    let command = match &settings["release"] {
        Value::Null if timeout.is_null() => return Ok(None),
        Value::String(line) => {
            release::command(line).map_err(|problem| format!("`x-berth.release`: {problem}"))?
        }
        Value::Array(words) if !words.is_empty() && words.iter().all(is_word) => {
            words.iter().map(text).collect()
        }
        _ => return Err("`x-berth.release` must be a command line or a list of words".to_owned()),
    };
    let timeout_minutes = match timeout {
        Value::Null => release::DEFAULT_MINUTES,
        given => release::minutes(&text(given))
            .map_err(|problem| format!("`x-berth.release_timeout`: {problem}"))?,
    };
    Ok(Some(Release { container: container.to_owned(), command, timeout_minutes }))
}
