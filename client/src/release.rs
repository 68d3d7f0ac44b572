//! Converts between a release command and the line that a user types.

use std::time::Duration;

pub use berth_proto::convention::{RELEASE_MINUTES as DEFAULT_MINUTES, Release, hooks};

use crate::time::parse_duration;

/// Source: ECS API, `timeoutInMinutes`.
const MAX_MINUTES: i32 = 20_160;
/// The characters that only a shell can interpret.
const SHELL_SYNTAX: &str = "|&;<>()$`*?[~\n";

/// Converts a command line to a container's command. A shell runs it only if it needs one, because some images have none.
pub fn command(line: &str) -> Result<Vec<String>, String> {
    let words = shlex::split(line).ok_or("the release command has an unclosed quote")?;
    let program = words.first().ok_or("the release command is empty")?;
    if program.contains('=') || line.trim().contains(|char| SHELL_SYNTAX.contains(char)) {
        // Without `-e`, only the last of several commands could fail the release.
        return Ok(["sh", "-ec", line].map(str::to_owned).into());
    }
    Ok(words)
}

/// Parses a time limit, and rounds it up to the minutes that a hook takes.
pub fn minutes(text: &str) -> Result<i32, String> {
    let minutes = parse_duration(text)?.as_millis().div_ceil(Duration::from_secs(60).as_millis());
    let minutes = i32::try_from(minutes).ok().filter(|it| (1..=MAX_MINUTES).contains(it));
    minutes.ok_or_else(|| "the time limit must be between 1 minute and 14 days".to_owned())
}

/// Returns the command as a user would type it.
pub fn line(release: &Release) -> String {
    match release.command.as_slice() {
        [shell, flags, line] if shell == "sh" && flags == "-ec" => line.clone(),
        words => shlex::try_join(words.iter().map(String::as_str)).unwrap_or_else(|_| words.join(" ")),
    }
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
