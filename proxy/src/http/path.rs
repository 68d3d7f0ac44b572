//! Normalises request paths for rule matching: as in RFC 3986, section 6.2.2, and in the looser ways that common
//! servers use.

use std::borrow::Cow;

use percent_encoding::percent_decode;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NormalizedPath {
    pub(crate) path: Vec<u8>,
    pub(crate) had_dot_segments: bool,
}

/// Returns whether no form of normalisation would change the path. This is true for most requests.
pub(crate) fn is_plain(path: &[u8]) -> bool {
    let is_special = |pair: &[u8]| matches!(pair, [_, b'%' | b';' | b'\\'] | [b'/', b'/' | b'.']);
    !path.starts_with(b"/") || !path.windows(2).any(is_special)
}

/// Decodes unreserved characters and removes dot segments.
pub(crate) fn normalize(path: &[u8]) -> NormalizedPath {
    remove_dot_segments(&decode_unreserved(path))
}

/// Returns the path as servers that go beyond the RFC interpret it. nginx decodes everything and merges slashes,
/// servlet containers also drop `;parameters`, and IIS and WHATWG parsers treat a backslash as a slash.
pub(crate) fn lenient_forms(path: &[u8]) -> [NormalizedPath; 3] {
    let decode = |path: &[u8]| percent_decode(path).collect::<Vec<u8>>();
    let segments = path.split(|byte| *byte == b'/');
    let bare: Vec<&[u8]> =
        segments.filter_map(|segment| segment.split(|byte| *byte == b';').next()).collect();
    let slashes = percent_decode(path).map(|byte| if byte == b'\\' { b'/' } else { byte }).collect();
    [decode(path), decode(&bare.join(&b'/')), slashes].map(|mut path| {
        path.dedup_by(|one, other| *one == b'/' && *other == b'/');
        remove_dot_segments(&path)
    })
}

/// Decodes the percent-escapes of unreserved characters. A stray `%` is escaped, so that decoding cannot form a new
/// escape.
pub(crate) fn decode_unreserved(text: &[u8]) -> Cow<'_, [u8]> {
    if !text.contains(&b'%') {
        return Cow::Borrowed(text);
    }
    let mut parts = text.split(|byte| *byte == b'%');
    let mut decoded = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        let digit = |at: usize| char::from(*part.get(at)?).to_digit(16);
        match digit(0).zip(digit(1)).and_then(|(high, low)| u8::try_from(high * 16 + low).ok()) {
            Some(byte) if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) => {
                decoded.extend([byte].iter().chain(&part[2..]));
            }
            Some(_) => decoded.extend(b"%".iter().chain(part)),
            None => decoded.extend(b"%25".iter().chain(part)),
        }
    }
    Cow::Owned(decoded)
}

fn remove_dot_segments(path: &[u8]) -> NormalizedPath {
    let (mut segments, mut had_dot_segments) = (vec![&b""[..]], false);
    let mut rest = path.split(|byte| *byte == b'/').skip(1).peekable();
    while let Some(segment) = rest.next() {
        if segment != b"." && segment != b".." {
            segments.push(segment);
            continue;
        }
        had_dot_segments = true;
        if segment == b".." && segments.len() > 1 {
            segments.pop();
        }
        if rest.peek().is_none() {
            segments.push(b"");
        }
    }
    NormalizedPath { path: segments.join(&b'/'), had_dot_segments }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_paths_normalise_to_the_same_form() {
        let rows = [
            ("/", "/"),
            ("/a/b/c/./../../g", "/a/g"),
            ("/../../a", "/a"),
            ("/a/..", "/"),
            ("/a/.", "/a/"),
            ("/a/%2e%2E/%62", "/b"),
            ("/a//b%2Fc%20/.../.d", "/a//b%2Fc%20/.../.d"),
            ("/%%32e%", "/%252e%25"),
        ];
        for (given, expected) in rows {
            assert_eq!(normalize(given.as_bytes()).path, expected.as_bytes(), "{given}");
        }
    }
}
