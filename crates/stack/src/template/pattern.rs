//! Respells the Java syntax of an `AllowedPattern` for the regex library, which then parses it.
//!
//! In Java, `\w`, `\d`, `\s` and the POSIX classes are ASCII, a hyphen that cannot form a range is literal, and any
//! punctuation may be escaped.

const POSIX: &str = "Alnum Alpha ASCII Blank Cntrl Digit Graph Lower Print Punct Space Upper XDigit";

/// The previous item in a character class.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Previous {
    Opening,
    /// A character that can start a range.
    Character,
    /// The hyphen of a range.
    Hyphen,
    Other,
}

/// Translates a pattern. If it will only be matched against ASCII, its Unicode classes are cut down to that, because they
/// compile to a thousand times the size.
pub(super) fn translate(pattern: &str, is_ascii: bool) -> String {
    let (mut rest, mut result) = (pattern, String::new());
    let (mut depth, mut previous) = (0_usize, Previous::Other);
    while let Some(char) = next(&mut rest) {
        let character = if previous == Previous::Hyphen { Previous::Other } else { Previous::Character };
        let (text, item) = match char {
            '\\' => {
                let text = escape(&mut rest, is_ascii);
                let item = if text.starts_with('[') { Previous::Other } else { character };
                (text, item)
            }
            '[' => {
                depth += 1;
                (if skip(&mut rest, "^") { "[^" } else { "[" }.to_owned(), Previous::Opening)
            }
            '(' if depth == 0 && skip(&mut rest, "?>") => ("(?:".to_owned(), Previous::Other),
            _ if depth == 0 => (char.to_string(), Previous::Other),
            ']' if previous != Previous::Opening => {
                depth -= 1;
                (char.to_string(), Previous::Other)
            }
            '&' if skip(&mut rest, "&") => ("&&".to_owned(), Previous::Other),
            '-' if previous == Previous::Character && !rest.starts_with(['[', ']']) => {
                (char.to_string(), Previous::Hyphen)
            }
            _ => (literal(char.into()), character),
        };
        result.push_str(&text);
        previous = item;
    }
    result
}

/// Translates what follows a backslash.
fn escape(rest: &mut &str, is_ascii: bool) -> String {
    let Some(char) = next(rest) else { return r"\".to_owned() };
    let class = |members: &str| format!("[{}{members}]", if char.is_ascii_uppercase() { "^" } else { "" });
    match char {
        'd' | 'D' => class("0-9"),
        'w' | 'W' => class("[:word:]"),
        's' | 'S' => class("[:space:]"),
        'h' | 'H' => class("[:blank:]"),
        'v' | 'V' => class(r"\n-\r"),
        'p' | 'P' => {
            let name =
                if skip(rest, "{") { until(rest, "}").to_owned() } else { String::from_iter(next(rest)) };
            if POSIX.split(' ').any(|known| known == name) {
                return class(&format!("[:{}:]", name.to_lowercase()));
            }
            format!(r"[\{char}{{{name}}}{}]", if is_ascii { "&&[:ascii:]" } else { "" })
        }
        'Q' => until(rest, r"\E").chars().map(|char| literal(char.into())).collect(),
        'x' if skip(rest, "{") => format!(r"\x{{{}}}", until(rest, "}")),
        'x' | 'u' => {
            code_point(rest, if char == 'x' { 2 } else { 4 }).map_or_else(|| format!(r"\{char}"), literal)
        }
        'e' => literal(0x1b),
        'R' => r"(?:\r\n|[\n-\r])".to_owned(),
        'Z' => r"\z".to_owned(),
        // The library recognises only numbered backreferences as such.
        'k' => r"\1".to_owned(),
        _ if char.is_ascii_alphanumeric() => format!(r"\{char}"),
        _ => literal(char.into()),
    }
}

/// Reads hexadecimal digits, and the second half of a surrogate pair.
fn code_point(rest: &mut &str, digits: usize) -> Option<u32> {
    let read = |rest: &mut &str| {
        let code = u32::from_str_radix(rest.get(..digits)?, 16).ok()?;
        *rest = &rest[digits..];
        Some(code)
    };
    Some(match read(rest)? {
        high @ 0xd800..0xdc00 if skip(rest, r"\u") => {
            0x1_0000 + ((high & 0x3ff) << 10) + (read(rest)? & 0x3ff)
        }
        code => code,
    })
}

fn literal(code: u32) -> String {
    format!(r"\x{{{code:x}}}")
}

fn next(rest: &mut &str) -> Option<char> {
    let char = rest.chars().next()?;
    *rest = &rest[char.len_utf8()..];
    Some(char)
}

fn skip(rest: &mut &str, prefix: &str) -> bool {
    let Some(after) = rest.strip_prefix(prefix) else { return false };
    *rest = after;
    true
}

fn until<'a>(rest: &mut &'a str, end: &str) -> &'a str {
    let (before, after) = rest.split_once(end).unwrap_or((*rest, ""));
    *rest = after;
    before
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use crate::template::Parameter;

    fn check(pattern: &str, value: &str) -> Result<(), String> {
        Parameter::parse(&json!({"Type": "String", "AllowedPattern": pattern}))?
            .check(value, &mut Default::default())
    }

    #[test]
    fn patterns_mean_what_they_do_in_java() {
        for (pattern, good, bad) in [
            (r"[\w-]{1,64}", "a-b", "é"),
            (r"[a-z\d]{1,255}", "a1", "٣"),
            (r"[\w-.]+", "a-.", "a b"),
            (r"[a-z0-9-_~~]+", "a-_~", "A"),
            (r"[+--]+", "+,-", "a"),
            (r"[^]\s]+", "é", "]"),
            (r"[a-z&&[^b]]", "a", "b"),
            (r"\<\p{Alnum}+\>\Q.*\E", "<a1>.*", "<a1>aa"),
            (r"[\p{L}\p{N}_]{1,256}", "a1", "a!"),
            (r"\pL+", "é", "é1"),
            (r"[\x20-\x7E\uD800\uDC00-\uDBFF\uDFFF]*", "a😀", "\t"),
        ] {
            assert_eq!(check(pattern, good), Ok(()), "{pattern}");
            assert!(check(pattern, bad).is_err_and(|it| it.starts_with("must match")), "{pattern}");
        }
        assert_eq!(check("[a-", "a"), Ok(()));
        assert_eq!((check("(?!-).*", "a"), check(r"(a)\1", "aa")), (Ok(()), Ok(())));
    }

    proptest! {
        #[test]
        fn no_pattern_panics_and_quoted_text_matches_itself(text in r"[\\\[\]^&(){}pQuxwD80é-]{0,16}") {
            let _ = check(&text, "é");
            prop_assert_eq!(check(&format!(r"\Q{text}\E"), &text), Ok(()));
        }
    }
}
