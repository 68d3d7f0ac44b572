//! Runs the user's `aws` command, so that its profiles, logins, retries and paging apply.
//!
//! A request is one JSON argument, so no name can become an option. Requests hold no secrets, and responses come by pipe.

use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::Value;
use tokio::process::Command;

use crate::failure::{Failure, OrUsage as _};

/// How many commands run at once. More would be throttled by AWS.
const CONCURRENCY: usize = 4;
/// The time for one command, with all its pages and retries.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The options of the AWS CLI.
#[derive(Debug, Args)]
pub(super) struct Aws {
    /// The profile of the AWS CLI [default: as for `aws`]
    #[arg(long, value_name = "NAME")]
    aws_profile: Option<String>,
    /// The region to read [default: as for `aws`]
    #[arg(long, value_name = "REGION")]
    aws_region: Option<String>,
    /// The endpoint of all AWS services, such as that of another Berth [default: as for `aws`]
    #[arg(long, value_name = "URL")]
    endpoint_url: Option<String>,
}

// === impl Aws ===

impl Aws {
    /// Runs an operation such as `ecs list-services`. The result is null if the resource does not exist.
    pub(super) async fn read(&self, operation: &'static str, request: Value) -> Result<Value, Failure> {
        let mut command = Command::new("aws");
        command.args(operation.split(' ')).args(["--output=json", "--cli-input-json", &request.to_string()]);
        for (flag, value) in [
            ("profile", &self.aws_profile),
            ("region", &self.aws_region),
            ("endpoint-url", &self.endpoint_url),
        ] {
            command.args(value.iter().map(|value| format!("--{flag}={value}")));
        }
        command
            .env("AWS_PAGER", "")
            .env("AWS_CLI_AUTO_PROMPT", "off")
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let output = match tokio::time::timeout(TIMEOUT, command.output()).await {
            Err(_) => {
                return Err(Failure::timed_out(format!(
                    "`aws {operation}` did not finish within {TIMEOUT:?}"
                )));
            }
            Ok(Err(error)) if error.kind() == std::io::ErrorKind::NotFound => {
                return Err(Failure::usage("this needs the AWS CLI, but there is no `aws` command in PATH"));
            }
            Ok(output) => output.or_usage(|| format!("running `aws {operation}`"))?,
        };
        let error = String::from_utf8_lossy(&output.stderr);
        match output.status.success() {
            true if output.stdout.trim_ascii().is_empty() => Ok(Value::Null),
            true => serde_json::from_slice(&output.stdout)
                .or_usage(|| format!("reading the output of `aws {operation}`")),
            false
                if ["NotFound)", "NotFoundException)", "(NoSuchEntity)"]
                    .iter()
                    .any(|code| error.contains(code)) =>
            {
                Ok(Value::Null)
            }
            false => Err(Failure::rejected(format!("`aws {operation}` failed: {}", error.trim()))),
        }
    }

    /// Runs an operation for each request, and returns the results in order.
    pub(super) async fn each(
        &self,
        operation: &'static str,
        requests: impl IntoIterator<Item = Value>,
    ) -> Result<Vec<Value>, Failure> {
        futures::stream::iter(requests)
            .map(|request| self.read(operation, request))
            .buffered(CONCURRENCY)
            .try_collect()
            .await
    }

    /// Like [`Self::each`], and joins the lists in the results' `member`.
    pub(super) async fn list(
        &self,
        operation: &'static str,
        requests: impl IntoIterator<Item = Value>,
        member: &str,
    ) -> Result<Vec<Value>, Failure> {
        Ok(self
            .each(operation, requests)
            .await?
            .iter()
            .flat_map(|one| super::items(&one[member]))
            .cloned()
            .collect())
    }
}
