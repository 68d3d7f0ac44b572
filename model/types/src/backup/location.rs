//! The URL of a backup store.

use url::{Position, Url};

const URL_BYTES: usize = 1_024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    Folder(String),
    /// `endpoint` is `None` for Amazon S3.
    Bucket {
        endpoint: Option<String>,
        bucket: String,
        prefix: String,
    },
}

// === impl Location ===

impl Location {
    /// The error does not quote the text, which may contain a secret by mistake.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        const EXPECTED: &str = "The store must be s3://BUCKET/PREFIX, https://HOST/BUCKET/PREFIX or the absolute path of a folder.";
        if text.len() > URL_BYTES || text.contains(char::is_control) {
            return Err(EXPECTED);
        }
        let path = text.strip_prefix("file://").unwrap_or(text);
        if path.starts_with('/') {
            return Ok(Self::Folder(path.to_owned()));
        }
        let url = Url::parse(text).map_err(|_| EXPECTED)?;
        if !url.username().is_empty()
            || url.password().is_some()
            || url.query().or_else(|| url.fragment()).is_some()
        {
            return Err("The store's URL cannot contain credentials, a query or a fragment.");
        }
        let path = url.path().trim_matches('/');
        let (endpoint, (bucket, prefix)) = match url.scheme() {
            "s3" if url.port().is_none() => (None, (url.host_str().unwrap_or_default(), path)),
            "http" | "https" => {
                (Some(url[..Position::BeforePath].to_owned()), path.split_once('/').unwrap_or((path, "")))
            }
            _ => return Err(EXPECTED),
        };
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
        if bucket.is_empty() || !bucket.bytes().chain(prefix.bytes()).all(is_plain) {
            return Err(
                "The store's URL needs a bucket. It and the prefix can have letters, digits, '-', '_' and '.'.",
            );
        }
        Ok(Self::Bucket { endpoint, bucket: bucket.to_owned(), prefix: prefix.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn both_forms_of_a_bucket_are_read(bucket in "[a-z]{3,9}", prefix in "([a-z]{1,4}(/[a-z]{1,4})?)?", any: String) {
            let at = |endpoint| Ok(Location::Bucket { endpoint, bucket: bucket.clone(), prefix: prefix.clone() });
            prop_assert_eq!(Location::parse(&format!("s3://{bucket}/{prefix}")), at(None));
            prop_assert_eq!(Location::parse(&format!("http://store:9/{bucket}/{prefix}/")), at(Some("http://store:9".into())));
            for bad in [format!("https://key:secret@store/{bucket}{any}"), format!("./{any}"), "https://store".into()] {
                prop_assert!(Location::parse(&bad).is_err());
            }
        }
    }
}
