//! Parses the paths and the byte ranges of the OCI Distribution API.
//!
//! A repository name can contain words such as `blobs`, so a path is read from its end.

use std::ops::Range;

use berth_types::core::digest::Digest;
use berth_types::ecr::name;
use percent_encoding::percent_decode_str;

use super::failure::{Code, Failure};

/// An endpoint of the registry, with the name of the repository in its path.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Route<'a> {
    Base,
    Catalog,
    Tags(&'a str),
    /// A repository and a manifest reference. The reference is not validated here, because the error for an invalid one
    /// depends on the HTTP method.
    Manifest(&'a str, String),
    Referrers(&'a str, Digest),
    Blob(&'a str, Digest),
    Uploads(&'a str),
    Upload(&'a str, &'a str),
}

/// Parses a digest from a path or a query string.
pub(super) fn digest(text: &str) -> Result<Digest, Failure> {
    name::digest(text).map_err(|error| Failure::new(Code::DigestInvalid, error.message))
}

/// Returns the byte range that a `Range` header selects from a blob, which is empty if it cannot be satisfied. Returns
/// `None` for several ranges or another unit: HTTP allows such a header to be ignored.
pub(super) fn range(header: &str, size: u64) -> Option<Range<u64>> {
    let (first, last) = header.strip_prefix("bytes=")?.trim().split_once('-')?;
    Some(match (first, last) {
        ("", suffix) => size.saturating_sub(suffix.parse().ok()?)..size,
        (first, "") => first.parse().ok()?..size,
        (first, last) => first.parse().ok()?..last.parse::<u64>().ok()?.saturating_add(1).min(size),
    })
}

/// Parses the byte range of an upload chunk from its `Content-Range` header: `FIRST-LAST`, or the standard HTTP form.
pub(super) fn chunk(header: &str) -> Option<Range<u64>> {
    let (first, last) = header.trim_start_matches("bytes ").split('/').next()?.split_once('-')?;
    let range = first.parse().ok()?..last.parse::<u64>().ok()?.checked_add(1)?;
    (range.start <= range.end).then_some(range)
}

/// Fuzz target: parses `text` as a path, a range and an authentication challenge, and asserts that any result is safe
/// to use.
#[cfg(any(test, fuzzing))]
pub fn fuzz(text: &str) {
    if let Ok(Route::Tags(name) | Route::Manifest(name, _) | Route::Blob(name, _) | Route::Upload(name, _)) =
        Route::parse(text)
    {
        assert!(name.split('/').all(|part| part.starts_with(char::is_alphanumeric)), "{text:?}");
    }
    assert!(range(text, 100).is_none_or(|range| range.end <= 100), "{text:?}");
    assert!(chunk(text).is_none_or(|range| range.start <= range.end), "{text:?}");
    let realm = crate::services::aws::ecr::upstream::challenge_parameter(text, "realm");
    assert!(realm.is_none_or(|realm| !realm.contains('"')), "{text:?}");
}

// === impl Route ===

impl<'a> Route<'a> {
    pub(super) fn parse(path: &'a str) -> Result<Self, Failure> {
        let unknown = || Failure::new(Code::NoSuchEndpoint, "The registry has no such endpoint.");
        let checked = |name| match name::check_repository(name) {
            Ok(()) => Ok(name),
            Err(error) => Err(Failure::new(Code::NameInvalid, error.message)),
        };
        let path = match path.strip_prefix("/v2").ok_or_else(unknown)? {
            "" | "/" => return Ok(Self::Base),
            "/_catalog" => return Ok(Self::Catalog),
            path => path.strip_prefix('/').ok_or_else(unknown)?,
        };
        let (rest, last) = path.rsplit_once('/').ok_or_else(unknown)?;
        let (name, kind) = rest.rsplit_once('/').ok_or_else(unknown)?;
        let decoded = percent_decode_str(last).decode_utf8_lossy();
        Ok(match (kind, last) {
            ("tags", "list") => Self::Tags(checked(name)?),
            ("manifests", _) => Self::Manifest(checked(name)?, decoded.into_owned()),
            ("referrers", _) => Self::Referrers(checked(name)?, digest(&decoded)?),
            ("blobs", "uploads") => Self::Uploads(checked(name)?),
            ("blobs", _) => Self::Blob(checked(name)?, digest(&decoded)?),
            ("uploads", _) => {
                let name = checked(name.strip_suffix("/blobs").ok_or_else(unknown)?)?;
                if last.is_empty() { Self::Uploads(name) } else { Self::Upload(name, last) }
            }
            _ => return Err(unknown()),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_repository_may_be_named_like_an_endpoint() {
        let parse = |path| Route::parse(path).map_err(|failure| failure.code);
        assert_eq!(parse("/v2/blobs/uploads/blobs/uploads/"), Ok(Route::Uploads("blobs/uploads")));
        assert_eq!(parse("/v2/tags/list/tags/list"), Ok(Route::Tags("tags/list")));
        assert_eq!(
            parse("/v2/a/manifests/manifests/v%31"),
            Ok(Route::Manifest("a/manifests", "v1".to_owned()))
        );
        assert_eq!(parse("/v2/../etc/tags/list"), Err(Code::NameInvalid));
        assert_eq!(parse("/v2/web/blobs/sha256:0"), Err(Code::DigestInvalid));
        assert_eq!(parse("/v2/web"), Err(Code::NoSuchEndpoint));
    }

    #[test]
    fn ranges_are_read_as_http_defines_them() {
        for (header, expected) in
            [("2-4", 2..5), ("2-", 2..10), ("-3", 7..10), ("-30", 0..10), ("8-99", 8..10)]
        {
            assert_eq!(range(&format!("bytes={header}"), 10), Some(expected), "{header}");
        }
        assert!(
            ["bytes=10-", "bytes=5-2", "bytes=-0"].iter().all(|header| range(header, 10).unwrap().is_empty())
        );
        assert_eq!(range("bytes=0-1,4-5", 10), None);
        assert_eq!([chunk("0-9"), chunk("bytes 0-9/20"), chunk("9-0")], [Some(0..10), Some(0..10), None]);
    }

    proptest! {
        #[test]
        fn any_text_is_rejected_or_parsed_safely(
            text in r#"(/v2|bytes=)?(/|-|"|=|\.\.|%2e|ab|realm|tags|list|blobs|uploads|manifests|0|18446744073709551615){0,9}"#,
        ) {
            fuzz(&text);
        }
    }
}
