//! `berth rule`: shows EventBridge rules and the results of their deliveries.

use berth_proto::events::v1 as pb;
use clap::Subcommand;

use crate::api;
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::view::rule as view;

/// Show event rules and their deliveries
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Rules are created with Terraform, the CDK or `aws events`.

Examples:
  berth rule list
  berth rule describe failed-jobs")]
pub(crate) enum Rule {
    /// List rules, with their delivery counts
    #[command(visible_alias = "ls")]
    List {
        /// Event bus
        #[arg(long, default_value = "default", value_name = "NAME")]
        bus: String,
    },
    /// Show each target of a rule, with its last error
    Describe {
        /// Rule name
        name: String,
        /// Event bus
        #[arg(long, default_value = "default", value_name = "NAME")]
        bus: String,
    },
}

// === impl Rule ===

impl Rule {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let (session, output) = (context.connect()?, &context.output);
        match self {
            Self::List { bus } => {
                let request = pb::ListRulesRequest { event_bus_name: Some(bus), ..Default::default() };
                let response = pb::ListRulesResponse {
                    rules: api::list_all(&session.client, request).await?,
                    next_token: None,
                };
                let names = || response.rules.iter().map(|rule| rule.name().to_owned()).collect();
                output.result(&response, names, || {
                    output.table(&view::table(&response.rules), "The bus has no rules.")
                })?;
            }
            Self::Describe { name, bus } => {
                let request = pb::ListTargetsByRuleRequest {
                    rule: Some(name),
                    event_bus_name: Some(bus),
                    ..Default::default()
                };
                let response = session.client.call(request).await?;
                let ids = || response.targets.iter().map(|target| target.id().to_owned()).collect();
                output
                    .result(&response, ids, || view::targets(&response.targets, output.render_options()))?;
            }
        }
        Ok(Exit::Success)
    }
}
