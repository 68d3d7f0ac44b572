//! Keeps stored text from controlling the terminal.
//!
//! Commands mix their own colours with other people's text before they print it. So their own escape sequences carry a
//! random mark, which stored text cannot know, and [`filter`] replaces every control character without that mark.

use std::sync::LazyLock;

const ESCAPE: &str = "\u{1b}";
const REPLACEMENT: &str = "\u{fffd}";

static MARKED_ESCAPE: LazyLock<String> = LazyLock::new(|| format!("{ESCAPE}{:016x}", rand::random::<u64>()));

/// Marks the escape sequences in `text` as the CLI's own.
pub(crate) fn trusted(text: &str) -> String {
    text.replace(ESCAPE, &MARKED_ESCAPE)
}

/// Returns the text to print. It keeps line breaks, tabs and [`trusted`] escape sequences.
pub(crate) fn filter(text: &str) -> String {
    let clean = |part: &str| part.replace("\r\n", "\n").replace(is_control, REPLACEMENT);
    Vec::from_iter(text.split(MARKED_ESCAPE.as_str()).map(clean)).join(ESCAPE)
}

/// Returns the text to print without filtering it.
pub(crate) fn unfiltered(text: &str) -> String {
    text.replace(MARKED_ESCAPE.as_str(), ESCAPE)
}

/// Returns text for one row, in which a line break could forge another row.
pub(crate) fn one_line(text: &str) -> String {
    text.replace(['\n', '\r', '\t'], " ").replace(is_control, REPLACEMENT)
}

/// Indents the further lines of a message, so that they cannot pass for other messages.
pub(crate) fn indented(message: &str) -> String {
    let lines = message.split('\n').enumerate().map(|(index, line)| {
        let indent = if index == 0 || line.is_empty() || line.starts_with("  ") { "" } else { "  " };
        format!("{indent}{line}")
    });
    Vec::from_iter(lines).join("\n")
}

/// Trusts the colours in a line of a container's log, and ends them with the line.
pub(crate) fn with_colors(line: &str) -> String {
    let mut parts = line.split(ESCAPE);
    let (mut text, mut is_colored) = (parts.next().unwrap_or_default().to_owned(), false);
    for part in parts {
        let command = part
            .strip_prefix('[')
            .map(|rest| rest.trim_start_matches(|it: char| it.is_ascii_digit() || it == ';'));
        if command.is_some_and(|command| command.starts_with('m')) {
            is_colored = !part.starts_with("[0m") && !part.starts_with("[m");
            text.extend([MARKED_ESCAPE.as_str(), part]);
        } else {
            text.extend([REPLACEMENT, part]);
        }
    }
    if is_colored { text + &trusted("\u{1b}[0m") } else { text }
}

/// Escapes the control characters that JSON allows in strings. The document keeps its values.
pub(crate) fn escape_json(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for char in json.chars() {
        if is_control(char) {
            text += &format!("\\u{:04x}", u32::from(char));
        } else {
            text.push(char);
        }
    }
    text
}

/// Also counts Unicode's line separators, and the characters that reorder the text after them.
fn is_control(char: char) -> bool {
    (char.is_control() && !matches!(char, '\n' | '\t'))
        || matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_trusted_sequences_pass() {
        let text = trusted("\u{1b}[1m") + "a\u{1b}[8m\r\u{9b}\u{202e}\té\r\n";
        assert_eq!(filter(&text), "\u{1b}[1ma\u{fffd}[8m\u{fffd}\u{fffd}\u{fffd}\té\n");
    }

    #[test]
    fn a_log_line_keeps_only_its_colours() {
        assert_eq!(filter(&with_colors("\u{1b}[1;31ma\u{1b}[2J")), "\u{1b}[1;31ma\u{fffd}[2J\u{1b}[0m");
    }

    #[test]
    fn a_line_break_starts_no_row() {
        assert_eq!([one_line("a\nb"), indented("a\nb\n  c")], ["a b", "a\n  b\n  c"]);
    }

    proptest! {
        #[test]
        fn json_keeps_its_values_and_nothing_keeps_controls(text in r"[\x00-\xa0\u{202e}]{0,20}") {
            let json = escape_json(&serde_json::to_string(&text).unwrap());
            prop_assert!(!json.contains(is_control) && !filter(&text).contains(is_control));
            prop_assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
        }
    }
}
