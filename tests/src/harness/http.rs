//! A minimal HTTP client that sends one request per connection, with a deadline.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::wait::try_until;

const DEADLINE: Duration = Duration::from_secs(2);
/// The timeout for slow requests, to servers that are starting or that make a further request before they respond.
const LONG_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends a GET request and returns the response body.
///
/// # Errors
/// If there is no response within two seconds, or its status is not 200.
pub async fn get(address: SocketAddr, path: &str) -> Result<String> {
    get_within(DEADLINE, address, path).await
}

/// Like [`get`], but retries for up to ten seconds. Use it for servers that have just started, are under load, or are
/// reached indirectly.
///
/// # Errors
/// If there is no response with status 200 in that time.
pub async fn get_with_retries(address: SocketAddr, path: &str) -> Result<String> {
    try_until(LONG_TIMEOUT, async || get_within(LONG_TIMEOUT, address, path).await).await
}

/// Makes the test application in a container call the URL in its environment variable `variable`, with `path` appended.
/// Returns the status and body that the application received.
///
/// The request is a PUT with the body `put` if that is given, and otherwise a GET. It uses the application's `/ask`
/// endpoint.
pub async fn request_from_container(
    container: SocketAddr,
    variable: &str,
    path: &str,
    put: Option<&str>,
) -> Result<(u16, String)> {
    // Wait for the application first, because a task is RUNNING before its application listens.
    get_with_retries(container, "/").await?;
    let method = if put.is_some() { "PUT" } else { "GET" };
    let query = format!("/ask?at={variable}&path={path}&method={method}&body={}", put.unwrap_or_default());
    let response = get_within(LONG_TIMEOUT, container, &query).await?;
    let (head, body) = response.split_once("\r\n\r\n").context("an answer with a head")?;
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    Ok((status.context("an answer with a status")?, body.to_owned()))
}

async fn get_within(deadline: Duration, address: SocketAddr, path: &str) -> Result<String> {
    request(deadline, address, "GET", path).await
}

/// Sends a request without a body, and returns the response body.
///
/// # Errors
/// If there is no response by the deadline, or its status is not 200.
pub async fn request(deadline: Duration, address: SocketAddr, method: &str, path: &str) -> Result<String> {
    let response = timeout(deadline, exchange(address, method, path))
        .await
        .with_context(|| format!("{method} {path} of {address}"))??;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with("HTTP/1.1 200") => Ok(body.to_owned()),
        _ => bail!("{method} {path} of {address}: {}", response.lines().next().unwrap_or("no answer")),
    }
}

async fn exchange(address: SocketAddr, method: &str, path: &str) -> Result<String> {
    let mut connection =
        TcpStream::connect(address).await.with_context(|| format!("connect to {address}"))?;
    let request = format!("{method} {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    connection.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    connection.read_to_string(&mut response).await?;
    Ok(response)
}
