//! Wildcard patterns, as in AWS filters and policies: `*` matches any text, and `?` matches any one character.

/// Returns whether `text` matches `pattern`. The work is bounded by [`cost`].
pub fn is_like(text: &str, pattern: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else {
        return strip(text.chars(), pattern.chars()).is_some_and(|rest| rest.as_str().is_empty());
    };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let Some(mut between) = strip(text.chars(), first.chars()) else { return false };
    if strip(between.by_ref().rev(), last.chars().rev()).is_none() {
        return false;
    }
    // The leftmost match of each part leaves the most text for the later parts, so no backtracking is needed.
    middle.split('*').try_fold(between.as_str(), after).is_some()
}

/// Returns an upper bound on the steps that [`is_like`] takes with this pattern: a fixed number per call, and a number
/// per byte of text.
pub fn cost(pattern: &str) -> (usize, usize) {
    let searched = pattern.split_once('*').and_then(|(_, rest)| rest.rsplit_once('*'));
    let parts = searched.into_iter().flat_map(|(middle, _)| middle.split('*'));
    (pattern.len(), parts.filter(|part| part.contains('?')).map(str::len).max().unwrap_or(1))
}

/// Strips a prefix that matches `part` from `text`. Returns `None` if the text does not start with a match.
fn strip<T: Iterator<Item = char>>(mut text: T, mut part: impl Iterator<Item = char>) -> Option<T> {
    part.all(|expected| text.next().is_some_and(|found| expected == '?' || expected == found)).then_some(text)
}

/// Returns the text after the first match of `part`, a piece of a pattern without `*`.
fn after<'a>(text: &'a str, part: &str) -> Option<&'a str> {
    if !part.contains('?') {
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
            proptest::prop_assert_eq!(is_like(&text, &pattern), by_definition(&chars(&text), &chars(&pattern)));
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
            assert_eq!(is_like(text, pattern), expected, "{text} {pattern}");
        }
    }
}
