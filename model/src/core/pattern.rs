//! Patterns in which `*` stands for any text and `?` for any character, as AWS has them in filters and policies.

/// Whether a text is as a pattern says.
pub fn is_like(text: &str, pattern: &str) -> bool {
    let (text, pattern): (Vec<char>, Vec<char>) = (text.chars().collect(), pattern.chars().collect());
    let (mut at, mut of) = (0, 0);
    // Where to go on when what follows the last `*` does not fit: behind it, one further in the text.
    let mut again = None;
    while at < text.len() {
        match pattern.get(of) {
            Some('*') => {
                again = Some((at, of + 1));
                of += 1;
            }
            Some(expected) if *expected == '?' || *expected == text[at] => {
                at += 1;
                of += 1;
            }
            _ => {
                let Some((from, behind)) = again else { return false };
                again = Some((from + 1, behind));
                (at, of) = (from + 1, behind);
            }
        }
    }
    pattern[of..].iter().all(|left| *left == '*')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_has_signs_for_any_text_and_any_character() {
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
