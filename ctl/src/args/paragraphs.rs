//! Removes the source code's line breaks from help paragraphs. clap wraps each line separately, which leaves single words
//! on a line.

/// Applies to the text below the options, of a command and all its subcommands.
pub(super) fn rejoin(mut command: clap::Command) -> clap::Command {
    if let Some(text) = command.get_after_help().map(ToString::to_string) {
        command = command.after_help(join_lines(&text));
    }
    command.mut_subcommands(rejoin)
}

/// Indented lines, such as examples, stay as they are.
fn join_lines(text: &str) -> String {
    let is_prose = |line: &str| !line.is_empty() && !line.starts_with(' ');
    let lines: Vec<&str> = text.lines().collect();
    Vec::from_iter(lines.chunk_by(|one, next| is_prose(one) && is_prose(next)).map(|lines| lines.join(" ")))
        .join("\n")
}

#[cfg(test)]
mod tests {
    #[test]
    fn prose_is_joined_and_examples_are_not() {
        assert_eq!(super::join_lines("One\ntwo.\n\nExamples:\n  a\n  b"), "One two.\n\nExamples:\n  a\n  b");
    }
}
