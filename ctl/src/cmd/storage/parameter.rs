//! `berth parameter`: manages SSM parameters, which task definitions can refer to.

use berth_proto::ssm::v1::{
    DeleteParameterRequest, DescribeParametersRequest, DescribeParametersResponse, GetParameterRequest,
    ParameterStringFilter, PutParameterRequest,
};
use clap::{Args, Subcommand, ValueEnum};

use crate::api;
use crate::cmd::deployment::config::redeploy::{Changed, Redeploy};
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::input::value_of;
use crate::view;

/// Manage SSM parameters
#[derive(Debug, Subcommand)]
pub(crate) enum Parameter {
    /// Create or update a parameter; earlier values remain in its history
    #[command(
        visible_alias = "set",
        after_help = "\
Use the name as `valueFrom` in a container's `secrets`. The `environmentFiles` entry arn:aws:s3:::BUCKET/KEY
reads the parameter /s3/BUCKET/KEY if there is no such object.

Examples:
  berth parameter put /prod/db/url postgres://db/app
  berth parameter put /s3/config/app.env --file app.env --type String
  pass db | berth parameter put /prod/db/password --file -"
    )]
    Put(Put),
    /// Print the value of a parameter
    #[command(
        after_help = "Examples:\n  berth parameter get /prod/db/url\n  berth parameter get /prod/db/url:2"
    )]
    Get {
        /// Parameter name, or NAME:VERSION for an earlier value
        name: String,
    },
    /// List parameters, without their values
    #[command(visible_alias = "ls")]
    List {
        /// Only those below this path
        path: Option<String>,
    },
    /// Delete a parameter and its history
    #[command(visible_alias = "rm")]
    Delete {
        /// Parameter name
        name: String,
    },
}

/// Set a parameter
#[derive(Debug, Args)]
pub(crate) struct Put {
    /// Parameter name, such as token or /prod/db/url
    name: String,
    /// The value
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    value: Option<String>,
    /// Read the value from a file; `-` is standard input
    #[arg(short, long, value_name = "PATH")]
    file: Option<String>,
    /// Parameter type; a SecureString is decrypted only on request
    #[arg(long = "type", value_enum, default_value = "SecureString", value_name = "TYPE")]
    kind: Kind,
    /// Description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    redeploy: Redeploy,
}

/// The type of an SSM parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    #[value(name = "String")]
    String,
    #[value(name = "StringList")]
    StringList,
    #[value(name = "SecureString")]
    SecureString,
}

// === impl Parameter ===

impl Parameter {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let client = context.connect()?.client;
        match self {
            Self::Put(put) => {
                let request = put.request()?;
                let name = request.name().to_owned();
                let made = client.call(request).await?;
                let said = format!("{name} is now at version {}.", made.version());
                context.output.result(&made, || vec![name.clone()], || said.clone())?;
                Box::pin(put.redeploy.run(context, Changed::Parameter(&name))).await?;
            }
            Self::Get { name } => {
                let request = GetParameterRequest { name: Some(name.clone()), with_decryption: Some(true) };
                let found = client.call(request).await?;
                let value =
                    found.parameter.as_ref().map(|found| found.value().to_owned()).unwrap_or_default();
                context.output.verbatim().result(&found, || vec![value.clone()], || value.clone())?;
            }
            Self::List { path } => {
                let parameters = api::list_all(&client, listing(path)).await?;
                let response = DescribeParametersResponse { parameters, next_token: None };
                context.output.result(
                    &response,
                    || response.parameters.iter().map(|found| found.name().to_owned()).collect(),
                    || {
                        let table = view::secret::parameters(&response.parameters, context.now_unix_ms());
                        context.output.table(&table, "No parameters found.")
                    },
                )?;
            }
            Self::Delete { name } => {
                client.call(DeleteParameterRequest { name: Some(name.clone()) }).await?;
                context.output.note(&format!("Deleted parameter {name}."));
            }
        }
        Ok(Exit::Success)
    }
}

// === impl Put ===

impl Put {
    fn request(&self) -> Result<PutParameterRequest, Failure> {
        let value = value_of(self.value.clone(), self.file.as_deref())?;
        let kind = match self.kind {
            Kind::String => "String",
            Kind::StringList => "StringList",
            Kind::SecureString => "SecureString",
        };
        Ok(PutParameterRequest {
            name: Some(self.name.clone()),
            value: Some(value),
            r#type: Some(kind.to_owned()),
            description: self.description.clone(),
            overwrite: Some(true),
            // A file can exceed the size limit of AWS's default tier, so let the server choose the tier.
            tier: Some("Intelligent-Tiering".to_owned()),
            ..PutParameterRequest::default()
        })
    }
}

fn listing(path: Option<String>) -> DescribeParametersRequest {
    let filter = path.map(|path| ParameterStringFilter {
        key: Some("Path".to_owned()),
        option: Some("Recursive".to_owned()),
        values: vec![path],
    });
    let parameter_filters = filter.into_iter().collect();
    DescribeParametersRequest { parameter_filters, ..DescribeParametersRequest::default() }
}
