//! Converts the `command` of an ECS health check into Docker's `test`.
//!
//! Both expect a list that starts with `CMD`, `CMD-SHELL` or `NONE`. Users also omit that keyword, or write everything
//! in one string, so those forms are accepted too.

/// The keywords that start a health check: run it directly, run it with the image's shell, or disable it.
const CMD: &str = "CMD";
const CMD_SHELL: &str = "CMD-SHELL";
const NONE: &str = "NONE";
/// A command that contains any of these characters needs a shell.
const SHELL_CHARACTERS: &[char] =
    &['|', '&', ';', '<', '>', '(', ')', '$', '`', '"', '\'', '*', '?', '~', '\\', ' ', '\t', '\n'];

/// Converts a health check command into Docker's `test` list.
pub(super) fn test(command: &[String]) -> Vec<String> {
    let Some((first, rest)) = command.split_first() else { return vec![NONE.to_owned()] };
    if let Some(kind) = kind(first) {
        return std::iter::once(kind.to_owned()).chain(rest.iter().cloned()).collect();
    }
    // The keyword and the command may be one string, such as `CMD-SHELL, curl localhost || exit 1`.
    if let (Some((kind, line)), []) = (split_kind(first), rest) {
        return match kind {
            CMD => kind_and(CMD, line.split([',', ' ']).filter(|word| !word.is_empty())),
            _ => kind_and(kind, [line]),
        };
    }
    let is_shell = first == "exit" || command.iter().any(|word| word.contains(SHELL_CHARACTERS));
    if is_shell {
        kind_and(CMD_SHELL, [command.join(" ").as_str()])
    } else {
        kind_and(CMD, command.iter().map(String::as_str))
    }
}

fn kind(word: &str) -> Option<&'static str> {
    [CMD, CMD_SHELL, NONE].into_iter().find(|kind| kind.eq_ignore_ascii_case(word))
}

fn split_kind(text: &str) -> Option<(&'static str, &str)> {
    let (first, line) = text.split_once(',')?;
    Some((kind(first.trim())?, line.trim()))
}

fn kind_and<'a>(kind: &'a str, words: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    std::iter::once(kind).chain(words).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalises_the_common_forms_of_a_health_check_command() {
        let rows: &[(&[&str], &[&str])] = &[
            (&["CMD", "/check", "-q"], &["CMD", "/check", "-q"]),
            (&["CMD-SHELL", "curl -f localhost || exit 1"], &["CMD-SHELL", "curl -f localhost || exit 1"]),
            (&["cmd-shell", "true"], &["CMD-SHELL", "true"]),
            (&["NONE"], &["NONE"]),
            (&["/healthcheck"], &["CMD", "/healthcheck"]),
            (&["/berth-app", "--check"], &["CMD", "/berth-app", "--check"]),
            (&["curl -f localhost || exit 1"], &["CMD-SHELL", "curl -f localhost || exit 1"]),
            (&["curl", "-f", "localhost", "||", "exit", "1"], &["CMD-SHELL", "curl -f localhost || exit 1"]),
            (&["exit", "0"], &["CMD-SHELL", "exit 0"]),
            (&["CMD-SHELL, curl -f a,b || exit 1"], &["CMD-SHELL", "curl -f a,b || exit 1"]),
            (&["CMD, /check, -q"], &["CMD", "/check", "-q"]),
        ];
        for (command, expected) in rows {
            let command: Vec<String> = command.iter().map(|&word| word.to_owned()).collect();
            assert_eq!(test(&command), *expected, "{command:?}");
        }
    }
}
