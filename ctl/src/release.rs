//! A service's release command, which must succeed before a deployment starts any task.
//!
//! It is a `PRE_SCALE_UP` lifecycle hook that runs the task definition being deployed, so the controllers run it for
//! every client. The variable `BERTH_RELEASE` tells it from the service's other hooks.

use std::time::Duration;

use berth_proto::ecs::v1 as ecs;
use serde_json::json;

use crate::json::{self, HasDescriptor};
use crate::time::parse_duration;

pub(crate) const DEFAULT_MINUTES: i32 = 30;
/// Source: ECS API, `timeoutInMinutes`.
const MAX_MINUTES: i32 = 20_160;
const MARKER: &str = "BERTH_RELEASE";
/// The characters that only a shell can interpret.
const SHELL_SYNTAX: &str = "|&;<>()$`*?[~\n";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Release {
    pub(crate) container: String,
    pub(crate) command: Vec<String>,
    pub(crate) timeout_minutes: i32,
}

/// Returns the lifecycle hooks of a service.
pub(crate) fn hooks(service: &ecs::Service) -> &[ecs::DeploymentLifecycleHook] {
    service.deployment_configuration.as_ref().map_or(&[], |it| it.lifecycle_hooks.as_slice())
}

/// Converts a command line to a container's command. A shell runs it only if it needs one, because some images have none.
pub(crate) fn command(line: &str) -> Result<Vec<String>, String> {
    let words = shlex::split(line).ok_or("the release command has an unclosed quote")?;
    let program = words.first().ok_or("the release command is empty")?;
    if program.contains('=') || line.trim().contains(|char| SHELL_SYNTAX.contains(char)) {
        // Without `-e`, only the last of several commands could fail the release.
        return Ok(["sh", "-ec", line].map(str::to_owned).into());
    }
    Ok(words)
}

/// Parses a time limit, and rounds it up to the minutes that a hook takes.
pub(crate) fn minutes(text: &str) -> Result<i32, String> {
    let minutes = parse_duration(text)?.as_millis().div_ceil(Duration::from_secs(60).as_millis());
    let minutes = i32::try_from(minutes).ok().filter(|it| (1..=MAX_MINUTES).contains(it));
    minutes.ok_or_else(|| "the time limit must be between 1 minute and 14 days".to_owned())
}

// === impl Release ===

impl Release {
    /// Returns the release command that a hook stands for, or `None` for any other hook.
    pub(crate) fn of(hook: &ecs::DeploymentLifecycleHook) -> Option<Self> {
        let document = json::to_value(hook);
        let own = &document["hookDetails"]["containerOverrides"][0];
        own["environment"].as_array()?.iter().find(|pair| pair["name"] == MARKER)?;
        Some(Self {
            container: own["name"].as_str()?.to_owned(),
            command: serde_json::from_value(own["command"].clone()).ok()?,
            timeout_minutes: hook.timeout_configuration?.timeout_in_minutes(),
        })
    }

    pub(crate) fn hook(&self) -> ecs::DeploymentLifecycleHook {
        let environment = json!([{"name": MARKER, "value": "1"}]);
        let own = json!({"name": self.container, "command": self.command, "environment": environment});
        let document = json!({
            "hookTargetArn": "task-definition:target",
            "lifecycleStages": ["PRE_SCALE_UP"],
            "hookDetails": {"containerOverrides": [own]},
            "timeoutConfiguration": {"timeoutInMinutes": self.timeout_minutes},
        });
        json::from_value(&document).expect("the user's text is only in free-form fields")
    }

    /// Returns the command as a user would type it.
    pub(crate) fn line(&self) -> String {
        match self.command.as_slice() {
            [shell, flags, line] if shell == "sh" && flags == "-ec" => line.clone(),
            words => shlex::try_join(words.iter().map(String::as_str)).unwrap_or_else(|_| words.join(" ")),
        }
    }
}

impl HasDescriptor for ecs::DeploymentLifecycleHook {
    const NAME: &'static str = "berth.ecs.v1.DeploymentLifecycleHook";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shell_syntax_needs_a_shell() {
        assert_eq!(command("rake 'db:migrate now'\n").unwrap(), ["rake", "db:migrate now"]);
        for line in ["a && b", "a $B", "A=1 b", "a\nb", "a < b"] {
            assert_eq!(command(line).unwrap(), ["sh", "-ec", line]);
        }
        assert!(["", " ", "# a", "a 'b"].iter().all(|line| command(line).is_err()));
    }

    #[test]
    fn a_time_limit_is_rounded_up() {
        assert_eq!(["61s", "2h", "0s", "400h"].map(|it| minutes(it).ok()), [Some(2), Some(120), None, None]);
    }
}
