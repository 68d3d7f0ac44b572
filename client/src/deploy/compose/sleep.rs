//! Maps a service's `x-berth.idle`, and the project's `x-berth.expires`.

use berth_proto::ecs::v1 as ecs;

use super::{Scope, entries, text};
use crate::time::span_ms;
use crate::time::{lifetime, lifetime_warning, seconds};

const KEY: &str = "x-berth";
const PROJECT_KEYS: [&str; 4] = ["expires", "placement_strategy", "priority", "secret_variables"];

/// Checks the project's settings, and returns the seconds after which its services expire.
pub(super) fn expiry(scope: &mut Scope<'_>) -> Option<i32> {
    let settings = &scope.value[KEY];
    // Other keys are not errors, because the mapping may be a YAML anchor for the services' settings.
    for (key, _) in entries(settings).filter(|(key, _)| !PROJECT_KEYS.contains(key)) {
        let meant = crate::json::nearest::suggestion(key, PROJECT_KEYS);
        scope.note(format!("`{KEY}.{key}` has no effect at the top level{meant}"));
    }

    let expiry = duration(scope, "expires", lifetime)?;
    if let Some(warning) = lifetime_warning(&text(&settings["expires"])) {
        scope.note(warning);
    }
    scope
        .note(format!("it expires, and its services are deleted, in {}", span_ms(i64::from(expiry) * 1_000)));
    Some(expiry)
}

pub(super) fn idle_time(scope: &mut Scope<'_>, request: &mut ecs::CreateServiceRequest) {
    request.idle_seconds = duration(scope, "idle", seconds);
    if request.idle_seconds.is_none() {
        return;
    }

    let dependent = entries(scope.services()).find(|(_, other)| other["depends_on"].get(scope.key).is_some());
    if let Some((other, _)) = dependent {
        scope.error(format!("`{KEY}.idle` cannot be used: {other} depends on it, and connections between services do not wake it"));
    } else if entries(scope.services()).count() > 1 {
        scope.note("only its domains and published ports wake it, not other services that call it by name");
    }
}

/// Reads a duration. An empty value is the same as `off`, so that a variable can turn the setting on for previews only.
fn duration(scope: &mut Scope<'_>, name: &str, parse: fn(&str) -> Result<i32, String>) -> Option<i32> {
    let given = text(&scope.value[KEY][name]);
    if given.is_empty() || given == "false" {
        return None;
    }
    match parse(&given) {
        Ok(seconds) => (seconds > 0).then_some(seconds),
        Err(error) => {
            scope.error(format!("`{KEY}.{name}`: {error}"));
            None
        }
    }
}
