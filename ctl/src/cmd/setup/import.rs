//! `berth import`: reads a running ECS cluster, and writes CloudFormation templates that `berth apply` deploys.
//!
//! Each module reads one kind of resource that the services need, and adds it to the draft. What is read and not carried
//! over must get a note. Nothing is written until everything has been read.

use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use crate::cmd::deployment::apply::imported::SecretValues;
use crate::cmd::deployment::apply::{items, plain_name, text};
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::terminal;

mod aws;
mod balancer;
mod definition;
mod discovery;
mod draft;
mod files;
mod network;
mod properties;
mod role;
mod scaling;
mod secret;
mod service;
mod volume;

use aws::Aws;
use draft::Draft;

/// What could affect the services, but cannot be found from them.
const NOT_READ: &str = "not read: schedules, EventBridge rules, managed daemons, DNS records, WAF, network ACLs, \
    alarms that neither scale nor roll back, and tags other than those of services and task definitions";

/// Read a running ECS cluster into files for `berth apply`
#[derive(Debug, Args)]
#[command(after_help = "\
Runs your `aws` command, with read-only calls. It needs no Berth cluster. See docs/aws/import.md.

Examples:
  berth import shop --aws-profile production
  berth import shop --service web --to web --secret-values
  berth apply -f shop/")]
pub(crate) struct Import {
    /// The name or ARN of the ECS cluster to read
    #[arg(value_name = "CLUSTER")]
    source: String,
    /// The folder to write [default: the name of the cluster]
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Read only this service; repeat it for more
    #[arg(long, value_name = "NAME")]
    service: Vec<String>,
    /// Also copy the values of the tasks' secrets and parameters, into a private file
    #[arg(long)]
    secret_values: bool,
    /// Keep the task counts of services with volumes, which otherwise get none because their data is not copied
    #[arg(long)]
    keep_counts: bool,
    /// Write into a folder that is not empty, and replace the files of an earlier import
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    aws: Aws,
}

// === impl Import ===

impl Import {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let dir = self.to.clone().unwrap_or_else(|| plain_name(crate::names::short(&self.source)).into());
        files::check(&dir, self.force)?;
        let (draft, values) = Box::pin(self.read(context)).await?;
        let report: String = draft
            .notes
            .iter()
            .map(|(subject, note)| terminal::one_line(&format!("{subject}: {note}")) + "\n")
            .collect();
        let notes = Vec::from_iter(
            draft.notes.iter().map(|(subject, note)| json!({"resource": subject, "note": note})),
        );
        let written = files::write(&dir, draft, &report, self.secret_values.then_some(values), self.force)?;
        let document = json!({"files": written, "notImported": notes});
        context.output.document(
            &document,
            || written.clone(),
            || format!("Not carried over, or changed:\n{report}"),
        )?;
        context.output.note(&format!(
            "Wrote {} files. `berth apply -f {}` deploys them.",
            written.len(),
            dir.display()
        ));
        Ok(Exit::Success)
    }

    async fn read(&self, context: &Context) -> Result<(Draft, SecretValues), Failure> {
        let aws = &self.aws;
        let request = json!({"clusters": [self.source], "include": ["CONFIGURATIONS", "SETTINGS"]});
        let found = aws.read("ecs describe-clusters", request).await?;
        let cluster = items(&found["clusters"]).find(|one| one["status"] != "INACTIVE").ok_or_else(|| {
            Failure::rejected(format!("there is no ECS cluster {}", self.source))
                .hint("check --aws-profile and --aws-region")
        })?;
        context.output.note(&format!("Reading the services of {}.", text(&cluster["clusterArn"])));
        let mut draft = Draft::new(text(&cluster["clusterArn"]));
        draft.note("cluster", NOT_READ);
        service::read(aws, &mut draft, cluster, &self.service).await?;
        context.output.note("Reading secrets, roles and log groups.");
        let values = secret::read(aws, &mut draft, self.secret_values).await?;
        role::read(aws, &mut draft).await?;
        definition::read_log_groups(aws, &mut draft).await?;
        context.output.note("Reading load balancers, discovery, scaling and the network.");
        balancer::read(aws, &mut draft).await?;
        discovery::read(aws, &mut draft).await?;
        scaling::read(aws, &mut draft).await?;
        network::read(aws, &mut draft).await?;
        if !self.keep_counts {
            volume::hold_back(&mut draft);
        }
        Ok((draft, values))
    }
}
