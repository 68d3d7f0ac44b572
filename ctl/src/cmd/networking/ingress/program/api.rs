//! Calls a provider's JSON API with a bearer token.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use berth_driver::ingress::Request;
use berth_process::backoff::Backoff;
use berth_process::entropy::Entropy;
use berth_process::net::WebConnector;
use reqwest::{Method, StatusCode};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{items, option};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// After this, the program reports what it was waiting for, before the leader kills it without a cause.
const PATIENCE: Duration = Duration::from_secs(45);
/// Hetzner allows one request a second on average, which is the lowest limit of the providers.
const PAUSE: Duration = Duration::from_secs(1);
const ATTEMPTS: usize = 4;
const PAGES: usize = 100;
const RESPONSE_BYTES: usize = 16 << 20;

pub(super) struct Api<'a> {
    client: reqwest::Client,
    url: &'a str,
    token: &'a str,
    deadline: Instant,
}

/// A response with an error status.
#[derive(Debug, thiserror::Error)]
#[error("{status}: {message}")]
pub(super) struct Refusal {
    pub(super) status: StatusCode,
    message: String,
    retry_after: Duration,
}

impl<'a> Api<'a> {
    pub(super) fn new(request: &'a Request, default_url: &'a str) -> Result<Self> {
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(WebConnector::new(None)?.tls_config())
            .user_agent(concat!("berth/", env!("CARGO_PKG_VERSION")))
            .redirect(reqwest::redirect::Policy::none())
            .timeout(REQUEST_TIMEOUT);
        let url = option(request, "api-url").unwrap_or(default_url).trim_end_matches('/');
        Ok(Self { client: client.build()?, url, token: &request.token, deadline: Instant::now() + PATIENCE })
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value> {
        self.call(Method::GET, path, &Value::Null).await
    }

    /// Sends a request, and repeats it while the provider is busy. Other failures are left to the next run, which first
    /// reads what has happened.
    pub(super) async fn call(&self, method: Method, path: &str, body: &Value) -> Result<Value> {
        let mut backoff = Backoff::new(PAUSE, PAUSE * 4, Entropy::system());
        let mut result = self.send(&method, path, body).await;
        for _ in 1..ATTEMPTS {
            let refusal = result.as_ref().err().and_then(|error| error.downcast_ref::<Refusal>());
            let busy = refusal.filter(|it| [409, 423, 429, 503].contains(&it.status.as_u16()));
            let delay = busy.map(|it| it.retry_after.max(PAUSE + backoff.next_delay()));
            let Some(delay) = delay.filter(|delay| *delay < self.deadline - Instant::now()) else { break };
            sleep(delay).await;
            result = self.send(&method, path, body).await;
        }
        result.with_context(|| format!("{method} {path}"))
    }

    /// Returns the items under `key` of all pages. `next` points to a value that is null on the last page.
    pub(super) async fn list(&self, path: &str, key: &str, next: &str) -> Result<Vec<Value>> {
        let mut all = Vec::new();
        for page in 1..=PAGES {
            let response = self.get(&format!("{path}&page={page}")).await?;
            all.extend_from_slice(items(&response[key]));
            if response.pointer(next).is_none_or(Value::is_null) {
                return Ok(all);
            }
        }
        bail!("{path} has more than {PAGES} pages")
    }

    /// Polls an action while its status is `running`, and fails unless that ends as `succeeded`.
    pub(super) async fn await_action(
        &self,
        path: &str,
        mut response: Value,
        [running, succeeded]: [&str; 2],
    ) -> Result<()> {
        while response["action"]["status"] == running {
            self.pause("the assignment has not finished").await?;
            response =
                self.get(&format!("{path}/{}", response["action"]["id"].as_u64().unwrap_or(0))).await?;
        }
        let action = &response["action"];
        ensure!(
            action["status"] == succeeded,
            "the assignment ended as {}: {}",
            action["status"],
            message(action)
        );
        Ok(())
    }

    pub(super) async fn pause(&self, cause: &str) -> Result<()> {
        ensure!(Instant::now() < self.deadline, "{cause} after {PATIENCE:?}");
        sleep(PAUSE).await;
        Ok(())
    }

    async fn send(&self, method: &Method, path: &str, body: &Value) -> Result<Value> {
        let mut request =
            self.client.request(method.clone(), format!("{}{path}", self.url)).bearer_auth(self.token);
        if !body.is_null() {
            request = request.header("content-type", "application/json").body(body.to_string());
        }
        let (mut response, mut bytes) = (request.send().await?, Vec::new());
        while let Some(chunk) = response.chunk().await? {
            bytes.extend_from_slice(&chunk);
            ensure!(bytes.len() <= RESPONSE_BYTES, "the response is too large");
        }
        let (status, body) = (response.status(), serde_json::from_slice(&bytes));
        if status.is_success() {
            return body.context("the response is not JSON");
        }
        let seconds = response.headers().get("retry-after").and_then(|it| it.to_str().ok()?.parse().ok());
        let retry_after = Duration::from_secs(seconds.unwrap_or(0));
        Err(Refusal { status, message: message(&body.unwrap_or_default()), retry_after }.into())
    }
}

/// Returns the text of an error from Hetzner, DigitalOcean or Cloudflare.
pub(super) fn message(body: &Value) -> String {
    let text =
        ["/error/message", "/message", "/errors/0/message"].iter().find_map(|at| body.pointer(at)?.as_str());
    format!("{:.300}", text.unwrap_or("no reason was given"))
}
