//! The `exec` driver: `PROGRAM VERB < request.json > reply.json`.

mod reply;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::backend::{Backend, Context};
use crate::contract::{Create, Description, Error, Machine, State, feature};
use crate::{bootstrap, child, limits};

pub use reply::fuzz;
use reply::{Console, Deleted, Page, Reply};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Settings {
    pub(crate) program: PathBuf,
    /// Arguments passed to the driver executable before the verb.
    #[serde(default)]
    pub(crate) arguments: Vec<String>,
    #[serde(default)]
    pub(crate) environment: BTreeMap<String, String>,
}

pub(crate) struct Exec {
    settings: Settings,
    context: Context,
}

/// Runs another program of the operator as a driver is run: with a timeout, and with its standard error in a failure.
pub async fn run(program: &Path, arguments: &[&str], timeout: Duration) -> Result<(), Error> {
    child::run_checked(command(program).args(arguments), &[], timeout).await.map(drop)
}

/// Removes the controller's `BERTH_*` variables: they include secrets, and would configure any `berth` command that the
/// program runs.
pub(crate) fn command(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"BERTH_")) {
        command.env_remove(name);
    }
    command
}

// === impl Exec ===

impl Exec {
    pub(crate) fn new(mut settings: Settings, context: &Context) -> Self {
        // As in a shell, only a name without a slash is searched in PATH.
        if settings.program.components().count() > 1 {
            settings.program = context.path(&settings.program);
        }
        Self { settings, context: context.clone() }
    }

    async fn call<T: DeserializeOwned>(&self, verb: &str, request: Value) -> Result<T, Error> {
        let Settings { program, arguments, environment } = &self.settings;
        let mut command = command(program);
        command.args(arguments).arg(verb).current_dir(&self.context.base);
        command.env("BERTH_DRIVER", &self.context.name).envs(environment);
        // No timeout here, because `Driver` applies the timeout for each verb.
        let output = child::run(&mut command, format!("{request}\n").as_bytes(), Duration::MAX).await?;
        match reply::parse(&output.stdout, output.is_truncated) {
            Reply::Error(error) => Err(error),
            _ if !output.status.success() => Err(output.failure(verb)),
            Reply::Success(value) => Ok(value),
            Reply::Invalid(problem) => {
                Err(Error::unknown(format!("the reply to {verb} is invalid: {problem}")))
            }
            Reply::Missing => {
                let stderr = child::detail(&output.stderr);
                Err(Error::unknown(format!("{verb} printed no JSON object on a single line{stderr}")))
            }
        }
    }
}

#[async_trait]
impl Backend for Exec {
    async fn describe(&self) -> Result<Description, Error> {
        self.call("describe", json!({})).await
    }

    async fn create(&self, request: &Create) -> Result<Machine, Error> {
        let mut fields = json!(request);
        let options = bootstrap::Options::default();
        fields["userData"] = STANDARD.encode(bootstrap::cloud_init(request, &options)).into();
        fields["joinScript"] = bootstrap::script(request, &options).into();
        fields["joinArguments"] = request.join_arguments().into();
        self.call("create", fields).await
    }

    async fn list(&self, cluster: &str) -> Result<Vec<Machine>, Error> {
        let (mut machines, mut seen) = (Vec::new(), BTreeSet::new());
        let mut request = json!({ "cluster": cluster });
        while seen.len() < limits::PAGES && machines.len() <= limits::MACHINES {
            let page: Page = self.call("list", request.clone()).await?;
            machines.extend(page.machines);
            let Some(next) = page.next_token.filter(|next| !next.is_empty()) else { return Ok(machines) };
            if next.len() > limits::PAGE_TOKEN_BYTES || !seen.insert(next.clone()) {
                return Err(Error::unknown("list returned a nextToken twice, or one that is too long"));
            }
            request["nextToken"] = next.into();
        }
        let (pages, machines) = (limits::PAGES, limits::MACHINES);
        Err(Error::unknown(format!("list returned more than {pages} pages or {machines} machines")))
    }

    async fn get(&self, id: &str) -> Result<Machine, Error> {
        self.call("get", json!({ "id": id })).await
    }

    async fn delete(&self, id: Option<&str>, token: &str) -> Result<State, Error> {
        self.call("delete", json!({ "id": id, "token": token })).await.map(|Deleted { state }| state)
    }

    async fn console(&self, id: Option<&str>, token: &str) -> Result<String, Error> {
        if !self.describe().await?.has(feature::CONSOLE) {
            return Ok(String::new());
        }
        self.call("console", json!({ "id": id, "token": token })).await.map(|Console { text }| text)
    }
}

#[cfg(test)]
mod tests;
