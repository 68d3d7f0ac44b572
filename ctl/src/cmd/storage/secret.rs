//! `berth secret`: manages Secrets Manager secrets, which have versions and a recovery window after deletion.

use berth_proto::secretsmanager::v1::{
    CreateSecretRequest, DeleteSecretRequest, GetSecretValueRequest, ListSecretsRequest, ListSecretsResponse,
    PutSecretValueRequest, RestoreSecretRequest,
};
use clap::{Args, Subcommand};

use crate::api;
use crate::cmd::deployment::config::redeploy::{Changed, Redeploy};
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::input::value_of;
use crate::view;

/// Manage secrets
#[derive(Debug, Subcommand)]
pub(crate) enum Secret {
    /// Create a secret
    #[command(after_help = "\
Use the printed ARN as `valueFrom` in a container's `secrets`. ARN:KEY:: selects one field of a JSON value.
A secret with username and password fields can be used as `repositoryCredentials`.

Examples:
  berth secret create db '{\"username\":\"app\",\"password\":\"s3cret\"}'
  berth secret create tls-key --file key.pem --description 'of the front'")]
    Create(Create),
    /// Store a new value; the previous one gets the stage AWSPREVIOUS
    #[command(visible_alias = "set")]
    Put {
        /// Name or ARN
        name: String,
        #[command(flatten)]
        value: Value,
        #[command(flatten)]
        redeploy: Redeploy,
    },
    /// Print the value of a secret
    Get {
        /// Name or ARN
        name: String,
        /// Version stage to read
        #[arg(long, value_name = "STAGE")]
        stage: Option<String>,
    },
    /// List secrets, without their values
    #[command(visible_alias = "ls")]
    List {
        /// Include secrets scheduled for deletion
        #[arg(long)]
        all: bool,
    },
    /// Schedule a secret for deletion
    #[command(visible_alias = "rm")]
    Delete {
        /// Name or ARN
        name: String,
        /// Recovery window in days
        #[arg(long, value_name = "DAYS", conflicts_with = "force")]
        recovery_days: Option<i64>,
        /// Delete immediately, without a recovery window
        #[arg(long)]
        force: bool,
    },
    /// Undo the deletion of a secret
    Restore {
        /// Name or ARN
        name: String,
    },
}

/// Create a secret
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Secret name
    name: String,
    #[command(flatten)]
    value: Value,
    /// Description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
}

/// The value of a secret, given as an argument or read from a file.
#[derive(Debug, Args)]
pub(crate) struct Value {
    /// The value
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    value: Option<String>,
    /// Read the value from a file; `-` is standard input
    #[arg(short, long, value_name = "PATH")]
    file: Option<String>,
}

// === impl Secret ===

impl Secret {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let client = context.connect()?.client;
        match self {
            Self::Create(create) => {
                let made = client.call(create.request()?).await?;
                let arn = made.arn().to_owned();
                context.output.result(&made, || vec![arn.clone()], || arn.clone())?;
            }
            Self::Put { name, value, redeploy } => {
                let request = PutSecretValueRequest {
                    secret_id: Some(name),
                    secret_string: Some(value.read()?),
                    ..PutSecretValueRequest::default()
                };
                let put = client.call(request).await?;
                let said = format!("{} is now at version {}.", put.name(), put.version_id());
                context.output.result(&put, || vec![put.version_id().to_owned()], || said.clone())?;
                let changed = Changed::Secret { name: put.name(), arn: put.arn(), version: put.version_id() };
                Box::pin(redeploy.run(context, changed)).await?;
            }
            Self::Get { name, stage } => {
                let request =
                    GetSecretValueRequest { secret_id: Some(name), version_id: None, version_stage: stage };
                let found = client.call(request).await?;
                let value = found.secret_string.clone().or_else(|| found.secret_binary.clone());
                let value = value.unwrap_or_default();
                context.output.verbatim().result(&found, || vec![value.clone()], || value.clone())?;
            }
            Self::List { all } => list(context, all).await?,
            Self::Delete { name, recovery_days, force } => {
                let request = DeleteSecretRequest {
                    secret_id: Some(name.clone()),
                    recovery_window_in_days: recovery_days,
                    force_delete_without_recovery: force.then_some(true),
                };
                client.call(request).await?;
                let end = if force {
                    "."
                } else {
                    "; `berth secret restore` undoes this during the recovery window."
                };
                context.output.note(&format!("Deleted secret {name}{end}"));
            }
            Self::Restore { name } => {
                client.call(RestoreSecretRequest { secret_id: Some(name.clone()) }).await?;
                context.output.note(&format!("Restored secret {name}."));
            }
        }
        Ok(Exit::Success)
    }
}

async fn list(context: &Context, all: bool) -> Result<(), Failure> {
    let client = context.connect()?.client;
    let request = ListSecretsRequest { include_planned_deletion: Some(all), ..ListSecretsRequest::default() };
    let response =
        ListSecretsResponse { secret_list: api::list_all(&client, request).await?, next_token: None };
    context.output.result(
        &response,
        || response.secret_list.iter().map(|found| found.name().to_owned()).collect(),
        || {
            let table = view::secret::secrets(&response.secret_list, context.now_unix_ms());
            context.output.table(&table, "No secrets found.")
        },
    )
}

// === impl Create ===

impl Create {
    fn request(self) -> Result<CreateSecretRequest, Failure> {
        Ok(CreateSecretRequest {
            name: Some(self.name),
            secret_string: Some(self.value.read()?),
            description: self.description,
            ..CreateSecretRequest::default()
        })
    }
}

// === impl Value ===

impl Value {
    fn read(self) -> Result<String, Failure> {
        value_of(self.value, self.file.as_deref())
    }
}
