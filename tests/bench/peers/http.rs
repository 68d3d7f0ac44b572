//! A client for the JSON APIs of Nomad and Docker. Their CLIs would add the start of a process to every measurement.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use reqwest::{Client, ClientBuilder, Method};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The Nomad or Docker API endpoint of one host.
pub(super) struct Endpoint {
    client: Client,
    base: String,
}

// === impl Endpoint ===

impl Endpoint {
    pub(super) fn tcp(address: &str) -> Result<Self> {
        Ok(Self { client: builder().build()?, base: format!("http://{address}") })
    }

    pub(super) fn unix(socket: &Path) -> Result<Self> {
        Ok(Self { client: builder().unix_socket(socket).build()?, base: "http://localhost".to_owned() })
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value> {
        self.send(Method::GET, path, String::new()).await
    }

    pub(super) async fn post(&self, path: &str, body: &Value) -> Result<Value> {
        self.send(Method::POST, path, body.to_string()).await
    }

    pub(super) async fn delete(&self, path: &str) -> Result<()> {
        self.send(Method::DELETE, path, String::new()).await.map(drop)
    }

    /// Sends a request and parses the JSON response. An empty response becomes `null`.
    async fn send(&self, method: Method, path: &str, body: String) -> Result<Value> {
        let what = format!("{method} {path}");
        let request = self.client.request(method, format!("{}{path}", self.base));
        let request = request.header("content-type", "application/json").body(body);
        let response = request.send().await.with_context(|| what.clone())?;
        let status = response.status();
        let text = response.text().await.with_context(|| what.clone())?;
        ensure!(status.is_success(), "{what}: {status}: {}", text.trim());
        if text.trim().is_empty() { Ok(Value::Null) } else { serde_json::from_str(&text).context(what) }
    }
}

/// Iterates over the elements of a JSON array.
pub(super) fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn builder() -> ClientBuilder {
    let _ = berth_process::crypto::provider().install_default();
    Client::builder().no_proxy().tls_certs_only([]).timeout(TIMEOUT)
}
