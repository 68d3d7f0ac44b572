//! Wildcard patterns, as in AWS filters and policies: `*` matches any text, and `?` matches any one character.

/// What a `?` in a pattern matches.
#[derive(Clone, Copy, PartialEq, Eq)]
enum QuestionMark {
    AnyCharacter,
    Itself,
}

/// Returns whether `text` matches `pattern`. The work is bounded by [`cost`].
pub fn matches_wildcard(text: &str, pattern: &str) -> bool {
    matches(text, pattern.split('*'), QuestionMark::AnyCharacter)
}

/// Returns whether `text` matches a pattern whose only wildcard is `*`, given as the literal `parts` between its
/// asterisks. Takes linear time and does not allocate.
pub fn matches_parts<'a>(text: &str, parts: impl DoubleEndedIterator<Item = &'a str>) -> bool {
    matches(text, parts, QuestionMark::Itself)
}

/// Returns an upper bound on the steps that [`matches_wildcard`] takes with this pattern: a fixed number per call, and a number
/// per byte of text.
pub fn cost(pattern: &str) -> (usize, usize) {
    let searched = pattern.split_once('*').and_then(|(_, rest)| rest.rsplit_once('*'));
    let parts = searched.into_iter().flat_map(|(middle, _)| middle.split('*'));
    (pattern.len(), parts.filter(|part| part.contains('?')).map(str::len).max().unwrap_or(1))
}

fn matches<'a>(text: &str, mut parts: impl DoubleEndedIterator<Item = &'a str>, mark: QuestionMark) -> bool {
    let Some(rest) = parts.next().and_then(|first| strip_prefix(text, first, mark)) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    let Some(between) = strip_suffix(rest, last, mark) else { return false };
    // The leftmost match of each part leaves the most text for the later parts, so no backtracking is needed.
    parts.try_fold(between, |rest, part| after(rest, part, mark)).is_some()
}

fn is_literal(part: &str, mark: QuestionMark) -> bool {
    mark == QuestionMark::Itself || !part.contains('?')
}

fn strip_prefix<'a>(text: &'a str, part: &str, mark: QuestionMark) -> Option<&'a str> {
    if is_literal(part, mark) {
        return text.strip_prefix(part);
    }
    strip(text.chars(), part.chars()).map(|rest| rest.as_str())
}

fn strip_suffix<'a>(text: &'a str, part: &str, mark: QuestionMark) -> Option<&'a str> {
    if is_literal(part, mark) {
        return text.strip_suffix(part);
    }
    let mut rest = text.chars();
    let is_match = strip(rest.by_ref().rev(), part.chars().rev()).is_some();
    is_match.then_some(rest.as_str())
}

/// Strips a prefix that matches `part` from `text`. Returns `None` if the text does not start with a match.
fn strip<T: Iterator<Item = char>>(mut text: T, mut part: impl Iterator<Item = char>) -> Option<T> {
    part.all(|expected| text.next().is_some_and(|found| expected == '?' || expected == found)).then_some(text)
}

/// Returns the text after the first match of `part`, a piece of a pattern without `*`.
fn after<'a>(text: &'a str, part: &str, mark: QuestionMark) -> Option<&'a str> {
    if is_literal(part, mark) {
        return text.split_once(part).map(|(_, rest)| rest);
    }
    text.char_indices().find_map(|(at, _)| strip(text[at..].chars(), part.chars())).map(|rest| rest.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn by_definition(text: &[char], pattern: &[char]) -> bool {
        match pattern {
            [] => text.is_empty(),
            ['*', rest @ ..] => (0..=text.len()).any(|at| by_definition(&text[at..], rest)),
            [one, rest @ ..] => {
                text.first().is_some_and(|first| *one == '?' || one == first)
                    && by_definition(&text[1..], rest)
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn matching_agrees_with_a_naive_implementation(text in "[aé*]{0,6}", pattern in "[aé*?]{0,6}") {
            let chars = |text: &str| text.chars().collect::<Vec<_>>();
            proptest::prop_assert_eq!(matches_wildcard(&text, &pattern), by_definition(&chars(&text), &chars(&pattern)));
        }
    }

    #[test]
    fn literal_parts_have_no_wildcards() {
        let rows: [(&str, &[&str], bool); 7] = [
            ("a?c", &["a?c"], true),
            ("abc", &["a?c"], false),
            ("abc", &["", "?", ""], false),
            ("abc", &["", "?"], false),
            ("a*-b", &["a*", "b"], true),
            ("ax-b", &["a*", "b"], false),
            ("a", &["a", "a"], false),
        ];
        for (text, parts, expected) in rows {
            assert_eq!(matches_parts(text, parts.iter().copied()), expected, "{text} {parts:?}");
        }
    }

    #[test]
    fn wildcards_match_any_text_and_any_character() {
        let rows = [
            ("us-east-1a", "us-east-1a", true),
            ("us-east-1a", "us-*a", true),
            ("us-east-1a", "*east*", true),
            ("us-east-1a", "us-east-1?", true),
            ("us-east-1a", "us-east-1", false),
            ("us-east-1a", "us-east-1a?", false),
            ("aab", "*ab", true),
            ("é", "?", true),
            ("", "*", true),
            ("", "", true),
            ("a", "", false),
        ];
        for (text, pattern, expected) in rows {
            assert_eq!(matches_wildcard(text, pattern), expected, "{text} {pattern}");
        }
    }
}
