//! Configuration of the log collector: its URL and the headers for every request.

use std::fmt;
use std::str::FromStr;

use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize, Serializer};
use tonic::metadata::{AsciiMetadataKey, AsciiMetadataValue, MetadataMap};
use tonic::transport::Uri;

/// The endpoint and request headers of a log collector.
#[derive(Clone, Debug)]
pub struct Target {
    pub url: Url,
    /// Headers that are sent with every request.
    pub headers: MetadataMap,
}

/// A collector's URL: `http://HOST[:PORT]` or `https://HOST[:PORT]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Url(pub(super) Uri);

/// Request headers as `NAME=VALUE,...` with percent-encoded values, as in `OTEL_EXPORTER_OTLP_HEADERS`. They can
/// contain API keys, so they are never printed.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Headers(String);

// === impl Url ===

impl FromStr for Url {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let url = text.parse::<Uri>().ok().filter(|url| {
            let is_host =
                url.authority().is_some_and(|host| !host.host().is_empty() && !host.as_str().contains('@'));
            is_host && matches!(url.scheme_str(), Some("http" | "https")) && url.path() == "/"
        });
        url.map(Self).ok_or_else(|| "expected http://HOST:PORT or https://HOST:PORT".to_owned())
    }
}

impl TryFrom<String> for Url {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Url> for String {
    fn from(url: Url) -> Self {
        url.0.to_string()
    }
}

// === impl Headers ===

impl Headers {
    /// Reads the headers from an environment variable.
    #[must_use]
    pub fn from_env(variable: &str) -> Option<Self> {
        std::env::var(variable).ok().map(Self)
    }

    /// Parses the headers into gRPC metadata. An error gives the number of the invalid header, but never its content.
    pub fn metadata(&self) -> Result<MetadataMap, String> {
        let mut metadata = MetadataMap::new();
        let headers = self.0.split(',').filter(|header| !header.trim().is_empty());
        for (number, header) in (1..).zip(headers) {
            let wrong = || format!("header {number} is not NAME=VALUE");
            let (name, value) = header.split_once('=').ok_or_else(wrong)?;
            let name = AsciiMetadataKey::from_bytes(name.trim().as_bytes()).map_err(|_| wrong())?;
            let value: Vec<u8> = percent_decode_str(value.trim()).collect();
            let mut value = AsciiMetadataValue::try_from(value).map_err(|_| wrong())?;
            value.set_sensitive(true);
            metadata.insert(name, value);
        }
        Ok(metadata)
    }
}

impl fmt::Debug for Headers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Headers")
    }
}

impl Serialize for Headers {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(if self.0.is_empty() { "" } else { "(secret)" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_collector_url_has_only_scheme_host_and_port() {
        for url in ["http://127.0.0.1:4317", "https://otlp.example.com", "https://[fd00::7]:4317/"] {
            assert!(url.parse::<Url>().is_ok(), "{url}");
        }
        for url in
            ["collector:4317", "ftp://collector", "http://", "https://a:b@collector", "http://c:1/v1/logs"]
        {
            assert!(url.parse::<Url>().is_err(), "{url}");
        }
    }

    #[test]
    fn headers_are_parsed_as_in_other_otlp_exporters() {
        let headers = Headers("Authorization=Basic%20dTpw==, x-scope-orgid = 7,".to_owned());
        let metadata = headers.metadata().expect("the headers are well-formed");
        let value = |name: &str| metadata.get(name).and_then(|value| value.to_str().ok());
        assert_eq!((value("authorization"), value("x-scope-orgid")), (Some("Basic dTpw=="), Some("7")));
        let wrong = Headers("a=b,hunter2".to_owned()).metadata().expect_err("the second header has no name");
        assert_eq!(wrong, "header 2 is not NAME=VALUE");
    }

    #[test]
    fn header_values_are_never_printed() {
        let headers = Headers("api-key=hunter2".to_owned());
        let metadata = headers.metadata().expect("the header is well-formed");
        let shown = format!(
            "{headers:?} {metadata:?} {}",
            serde_json::to_string(&headers).expect("headers serialise to JSON")
        );
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}
