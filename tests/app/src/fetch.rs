//! An HTTP client with which the test application calls other servers, such as its task endpoint.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

/// The base URL that AWS clients use for a relative container credentials URI.
const DEFAULT_BASE_URL: &str = "http://169.254.170.2";
const TIMEOUT: Duration = Duration::from_secs(10);

/// Serves `/ask?at=VARIABLE&path=…&method=…&body=…`: sends a request to the URL in that environment variable, and
/// returns the raw response. `body` must come last, because it may contain any character.
pub(crate) fn fetch(query: &str) -> io::Result<String> {
    let (query, body) = query.split_once("&body=").unwrap_or((query, ""));
    let parameters: BTreeMap<&str, &str> = query.split('&').filter_map(|pair| pair.split_once('=')).collect();
    let parameter = |name: &str| parameters.get(name).copied().unwrap_or_default();
    let variable = std::env::var(parameter("at")).map_err(io::Error::other)?;
    let base = if variable.starts_with('/') { format!("{DEFAULT_BASE_URL}{variable}") } else { variable };
    let url =
        base.strip_prefix("http://").ok_or_else(|| io::Error::other(format!("{base} is no address")))?;
    let (authority, path) = url.split_once('/').unwrap_or((url, ""));
    let address = if authority.contains(':') { authority.to_owned() } else { format!("{authority}:80") };
    let method = if parameter("method").is_empty() { "GET" } else { parameter("method") };
    let head = format!("{method} /{path}{} HTTP/1.1\r\nhost: {authority}\r\n", parameter("path"));
    let mut connection = TcpStream::connect(address)?;
    connection.set_read_timeout(Some(TIMEOUT))?;
    let length = body.len();
    let request = format!("{head}content-length: {length}\r\nconnection: close\r\n\r\n{body}");
    connection.write_all(request.as_bytes())?;
    let mut response = String::new();
    connection.read_to_string(&mut response)?;
    Ok(response)
}
