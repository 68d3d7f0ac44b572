//! `berth task-definition`: manages task definitions.

use berth_proto::AwsName as _;
use berth_proto::ecs::v1::{
    DeleteTaskDefinitionsRequest, DeregisterTaskDefinitionRequest, DescribeTaskDefinitionRequest,
    DescribeTaskDefinitionResponse, ListTaskDefinitionFamiliesRequest, ListTaskDefinitionFamiliesResponse,
    ListTaskDefinitionsRequest, ListTaskDefinitionsResponse, TaskDefinition as Definition,
    TaskDefinitionFamilyStatus, TaskDefinitionField, TaskDefinitionStatus,
};
use clap::{Args, Subcommand};

use crate::api;
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::json::HasDescriptor;
use crate::names::{short, without_kind};
use crate::view::task_definition as view;

mod register;

pub(crate) use register::Register;

/// Manage task definitions
#[derive(Debug, Subcommand)]
pub(crate) enum TaskDefinition {
    /// Register a revision from a file
    #[command(visible_alias = "create")]
    Register(Register),
    /// Show task definition details
    #[command(visible_alias = "get")]
    Describe {
        /// family (its newest active revision), family:revision, or ARN
        name: String,
    },
    /// List revisions
    #[command(visible_alias = "ls")]
    List(List),
    /// List families
    Families(Families),
    /// Deregister revisions; running tasks are not affected
    Deregister {
        /// family:revision or ARN
        #[arg(required = true)]
        names: Vec<String>,
    },
    /// Delete revisions that are deregistered
    #[command(visible_alias = "rm")]
    Delete(Delete),
}

/// List task definition revisions
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Filter by family
    family: Option<String>,
    /// Filter by status: active, inactive or delete_in_progress
    #[arg(long, value_parser = status, default_value = "active")]
    status: TaskDefinitionStatus,
}

/// List task definition families
#[derive(Debug, Args)]
pub(crate) struct Families {
    /// Filter by name prefix
    prefix: Option<String>,
    /// Only those with a revision of this status: active, inactive or all
    #[arg(long, value_parser = family_status, default_value = "active")]
    status: TaskDefinitionFamilyStatus,
}

/// Delete revisions that are deregistered
#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// family:revision or ARN
    #[arg(required = true)]
    names: Vec<String>,
    /// Deregister them first
    #[arg(long)]
    force: bool,
}

fn status(text: &str) -> Result<TaskDefinitionStatus, String> {
    TaskDefinitionStatus::from_aws_name(&text.to_uppercase())
        .ok_or_else(|| format!("`{text}` is not active, inactive or delete_in_progress"))
}

fn family_status(text: &str) -> Result<TaskDefinitionFamilyStatus, String> {
    TaskDefinitionFamilyStatus::from_aws_name(&text.to_uppercase())
        .ok_or_else(|| format!("`{text}` is not active, inactive or all"))
}

// === impl TaskDefinition ===

impl TaskDefinition {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        match self {
            Self::Register(register) => register.run(context).await?,
            Self::Describe { name } => describe(context, &name).await?,
            Self::List(list) => list.run(context).await?,
            Self::Families(families) => families.run(context).await?,
            Self::Deregister { names } => deregister(context, &names).await?,
            Self::Delete(delete) => delete.run(context).await?,
        }
        Ok(Exit::Success)
    }
}

/// Strips the `task-definition/` or `td/` prefix from a name.
fn strip_kind_prefix(name: &str) -> String {
    without_kind(name, &["task-definition", "td"]).to_owned()
}

/// Describes one task definition, with its tags.
pub(crate) async fn fetch(session: &Session, name: &str) -> Result<DescribeTaskDefinitionResponse, Failure> {
    let include = vec![TaskDefinitionField::Tags.into()];
    session
        .client
        .call(DescribeTaskDefinitionRequest { task_definition: Some(strip_kind_prefix(name)), include })
        .await
}

async fn describe(context: &Context, name: &str) -> Result<(), Failure> {
    let response = fetch(&context.connect()?, name).await?;
    let definition = response.task_definition.clone().unwrap_or_default();
    context.output.result(
        &response,
        || vec![view::name(&definition)],
        || view::details(&definition, &response.tags).render(context.output.render_options()),
    )
}

async fn deregister(context: &Context, names: &[String]) -> Result<(), Failure> {
    let session = context.connect()?;
    for name in names {
        let request = DeregisterTaskDefinitionRequest { task_definition: Some(strip_kind_prefix(name)) };
        let response = session.client.call(request).await?;
        show(context, &response, response.task_definition.as_slice())?;
    }
    Ok(())
}

/// Shows the definitions of a response as a table.
fn show(context: &Context, response: &impl HasDescriptor, definitions: &[Definition]) -> Result<(), Failure> {
    context.output.result(
        response,
        || definitions.iter().map(view::name).collect(),
        || context.output.table(&view::table(definitions), ""),
    )
}

// === impl List ===

impl List {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let request = ListTaskDefinitionsRequest {
            family_prefix: self.family,
            status: Some(self.status.into()),
            max_results: Some(100),
            ..ListTaskDefinitionsRequest::default()
        };
        let arns = api::list_all(&context.connect()?.client, request).await?;
        let table = view::arns(&arns);
        let response = ListTaskDefinitionsResponse { task_definition_arns: arns, next_token: None };
        context.output.result(
            &response,
            || response.task_definition_arns.iter().map(|arn| short(arn).to_owned()).collect(),
            || {
                context.output.table(
                    &table,
                    "No task definitions found. Register one with `berth task-definition register -f FILE`.",
                )
            },
        )
    }
}

// === impl Families ===

impl Families {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let request = ListTaskDefinitionFamiliesRequest {
            family_prefix: self.prefix,
            status: Some(self.status.into()),
            max_results: Some(100),
            ..ListTaskDefinitionFamiliesRequest::default()
        };
        let families = api::list_all(&context.connect()?.client, request).await?;
        let response = ListTaskDefinitionFamiliesResponse { families, next_token: None };
        context.output.result(
            &response,
            || response.families.clone(),
            || {
                let mut table = crate::table::Table::new(&[("FAMILY", crate::table::Visibility::Always)]);
                for family in &response.families {
                    table.row([family.as_str().into()]);
                }
                context.output.table(
                    &table,
                    "No families found. Register one with `berth task-definition register -f FILE`.",
                )
            },
        )
    }
}

// === impl Delete ===

/// The maximum number of revisions in one `DeleteTaskDefinitions` call.
const DELETE_BATCH_SIZE: usize = 10;

impl Delete {
    async fn run(self, context: &Context) -> Result<(), Failure> {
        let session = context.connect()?;
        let names: Vec<String> = self.names.iter().map(|name| strip_kind_prefix(name)).collect();
        if self.force {
            for name in &names {
                let request = DeregisterTaskDefinitionRequest { task_definition: Some(name.clone()) };
                session.client.call(request).await?;
            }
        }
        for names in names.chunks(DELETE_BATCH_SIZE) {
            let request = DeleteTaskDefinitionsRequest { task_definitions: names.to_vec() };
            let response = session.client.call(request).await?;
            show(context, &response, &response.task_definitions)?;
            api::ensure_all_found(
                &response.failures,
                "task definition",
                "only deregistered revisions can be deleted; `--force` deregisters them first",
            )?;
        }
        Ok(())
    }
}
