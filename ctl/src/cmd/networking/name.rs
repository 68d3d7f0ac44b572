//! `berth name`: lists and resolves service discovery names.

use berth_proto::admin::v1::{DescribeNamesRequest, DescribeNamesResponse};
use clap::Subcommand;

use crate::context::Context;
use crate::details::render_all;
use crate::failure::{Exit, Failure};
use crate::view;

/// Inspect service discovery names
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Names come from Service Connect and AWS Cloud Map. See docs/network/service-discovery.md.

Examples:
  berth name list
  berth name resolve api.prod")]
pub(crate) enum Name {
    /// List the DNS names available to tasks
    #[command(visible_alias = "ls")]
    List,
    /// Resolve a DNS name as a task would
    #[command(visible_alias = "describe", alias = "get")]
    Resolve {
        /// The names
        #[arg(required = true)]
        names: Vec<String>,
    },
}

// === impl Name ===

impl Name {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let client = context.connect()?.client;
        match self {
            Self::List => {
                let found = client.call(DescribeNamesRequest::default()).await?;
                let table = view::name::table(&found.names);
                let empty = "No service discovery names found.";
                context.output.result(&found, || names(&found), || context.output.table(&table, empty))?;
            }
            Self::Resolve { names: wanted } => {
                let request = DescribeNamesRequest { names: wanted, ..DescribeNamesRequest::default() };
                let found = client.call(request).await?;
                context.output.result(
                    &found,
                    || names(&found),
                    || {
                        let all: Vec<_> = found.names.iter().map(view::name::details).collect();
                        render_all(&all, context.output.render_options())
                    },
                )?;
            }
        }
        Ok(Exit::Success)
    }
}

fn names(found: &DescribeNamesResponse) -> Vec<String> {
    found.names.iter().filter_map(|name| Some(name.name.as_ref()?.name.clone())).collect()
}
