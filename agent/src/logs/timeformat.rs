//! Converts the strftime format in `awslogs-datetime-format` to a regular expression that matches lines with such a
//! timestamp.

const DAYS: &str = "(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)";
const FULL_DAYS: &str = "(?:Monday|Tuesday|Wednesday|Thursday|Friday|Saturday|Sunday)";
const MONTHS: &str = "(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)";
const FULL_MONTHS: &str =
    "(?:January|February|March|April|May|June|July|August|September|October|November|December)";

/// Returns the regular expression for a format. As in Docker, directives are replaced with patterns and the rest is
/// treated as a regular expression. Brackets around a timestamp are escaped, because as a character class they would
/// match nearly every line. If the result is not a valid expression, all text other than directives is matched
/// literally.
pub(super) fn pattern(format: &str) -> String {
    let expression = translate(format, |rest, char| {
        let is_around_a_time = match char {
            '[' => rest.split(']').next().is_some_and(|inside| inside.contains('%')),
            ']' => true,
            _ => false,
        };
        if is_around_a_time { regex::escape(char.encode_utf8(&mut [0; 4])) } else { char.to_string() }
    });
    if regex::Regex::new(&expression).is_ok() {
        return expression;
    }
    translate(format, |_, char| regex::escape(char.encode_utf8(&mut [0; 4])))
}

/// Replaces strftime directives with patterns and preserves backslash escapes. `other` translates every other
/// character, and also receives the text that follows it.
fn translate(format: &str, other: impl Fn(&str, char) -> String) -> String {
    let mut pattern = String::new();
    let mut chars = format.chars();
    while let Some(char) = chars.next() {
        match (char, if matches!(char, '%' | '\\') { chars.next() } else { None }) {
            ('%', Some(directive)) => match directive_pattern(directive) {
                Some(part) => pattern.push_str(part),
                None => pattern.push_str(&regex::escape(&format!("%{directive}"))),
            },
            ('\\', Some(escaped)) => pattern.extend(['\\', escaped]),
            (char, _) => pattern.push_str(&other(chars.as_str(), char)),
        }
    }
    pattern
}

/// Returns the pattern for a strftime directive. Source: Docker's awslogs driver, which supports exactly these
/// directives.
const fn directive_pattern(directive: char) -> Option<&'static str> {
    Some(match directive {
        'a' => DAYS,
        'A' => FULL_DAYS,
        'w' => "[0-6]",
        'd' => "(?:0[1-9]|[12][0-9]|3[01])",
        'b' => MONTHS,
        'B' => FULL_MONTHS,
        'm' => "(?:0[1-9]|1[0-2])",
        'Y' => r"\d{4}",
        'y' => r"\d{2}",
        'H' => "(?:[01][0-9]|2[0-3])",
        'I' => "(?:0[0-9]|1[0-2])",
        'p' => "[AP]M",
        'M' | 'S' => "[0-5][0-9]",
        'f' => r"\d{6}",
        'z' => r"[+-]\d{4}",
        'Z' => "[A-Z]{1,4}T",
        'j' => r"[0-3]\d{2}",
        'L' => r"\.\d{3}",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_format_matches_only_its_own_timestamps() {
        let rows = [
            ("%Y-%m-%d %H:%M:%S", "2026-11-21 20:15:59 ERROR", true),
            ("%Y-%m-%d %H:%M:%S", "  at main.rs:7", false),
            ("%Y-%m-%d %H:%M:%S", "2026-13-21 20:15:59", false),
            ("[%b %d, %Y %H:%M:%S]", "[Nov 21, 2026 20:15:59] up", true),
            ("%d/%B/%y %I:%M %p", "05/March/26 09:30 PM", true),
            ("100%%", "100%%", true),
            (r"\[%Y-%m-%d %H:%M:%S\]", "[2026-11-21 20:15:59] up", true),
            (r"\[%Y-%m-%d %H:%M:%S\]", "2026-11-21 20:15:59 up", false),
            (r"^(INFO|WARN) %H:%M", "WARN 20:15", true),
            ("^%H:%M", "at 20:15", false),
            ("(%H:%M", "(20:15 up", true),
        ];
        for (format, line, expected) in rows {
            let regex = regex::Regex::new(&pattern(format)).expect(format);
            assert_eq!(regex.is_match(line), expected, "{format} in {line}");
        }
    }
}
