//! Checks HTTP and HTTPS URLs, and splits them without normalising them, because the user's text is stored and shown.

use url::Url;

/// The parts of a valid URL, exactly as they were written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parts<'a> {
    /// `http` or `https`.
    pub scheme: &'a str,
    /// The user, password, host and port. Empty if more than two slashes follow the scheme.
    pub authority: &'a str,
    /// The path, query and fragment.
    pub rest: &'a str,
}

/// Returns whether `text` is meant as a URL, and not as an ARN or a name. It need not be valid.
pub fn has_scheme(text: &str) -> bool {
    text.starts_with("http://") || text.starts_with("https://")
}

/// Splits an HTTP or HTTPS URL. Returns `None` for one that the controllers' HTTP client could not parse.
pub fn parse(text: &str) -> Option<Parts<'_>> {
    let (scheme, rest) = text.split_once("://").filter(|_| has_scheme(text) && Url::parse(text).is_ok())?;
    let (authority, rest) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    Some(Parts { scheme, authority, rest })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_not_normalised() {
        let rows = [
            ("https://Example.com:443", ("https", "Example.com:443", "")),
            ("http://a:p@ss@my_host/*/../b?c#d", ("http", "a:p@ss@my_host", "/*/../b?c#d")),
            ("http://[fd00::1]:80?a", ("http", "[fd00::1]:80", "?a")),
        ];
        for (text, (scheme, authority, rest)) in rows {
            assert_eq!(parse(text), Some(Parts { scheme, authority, rest }));
        }
    }

    #[test]
    fn other_schemes_and_invalid_hosts_are_rejected() {
        for text in
            ["", "a", "ftp://a", "HTTP://a", "http:a", "http://", "http://a:65536", "http://[a", "http://a b"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
