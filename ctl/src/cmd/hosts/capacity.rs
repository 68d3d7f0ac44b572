//! `berth capacity`: groups of machines that grow and shrink with their tasks.
//!
//! A group is changed with the AWS operations, one at a time. Every command can be repeated after an interruption.

use std::time::Duration;

use berth_proto::capacity::v1 as pb;
use clap::Subcommand;
use tokio::time::Instant;

use crate::context::{Context, Session};
use crate::details::render_all;
use crate::failure::{Exit, Failure};
use crate::json;
use crate::progress::Progress;
use crate::view::capacity as view;

mod create;
mod delete;
mod provider;
mod refresh;
mod settings;
mod template;
mod update;

/// The polling interval while waiting for a group. Machines take seconds to minutes to change, and each request
/// computes a plan.
const POLL: Duration = Duration::from_millis(500);

/// Manage groups of machines that grow and shrink with their tasks
#[derive(Debug, Subcommand)]
#[command(after_help = "\
A group starts a machine when a task fits nowhere, and removes machines that are idle. See docs/operate/capacity.md.

Examples:
  berth capacity create workers --max 4
  berth capacity describe workers
  berth capacity update workers --min 1 --max 10")]
pub(crate) enum Capacity {
    /// Create a group with its launch template and capacity provider
    Create(create::Create),
    /// List groups
    #[command(visible_alias = "ls")]
    List {
        /// List the groups of all clusters
        #[arg(short = 'A', long)]
        all_clusters: bool,
    },
    /// Show a group's machines, and why it is not larger or smaller
    #[command(visible_alias = "get")]
    Describe {
        /// Group name
        name: String,
    },
    /// Show a group's launches and terminations, newest first
    Activities {
        /// Group name
        name: String,
    },
    /// Change a group's sizes and settings
    Update(update::Update),
    /// Replace a group's machines, a few at a time
    Refresh(refresh::Refresh),
    /// Delete a group with its machines, capacity provider and launch template
    #[command(visible_alias = "rm")]
    Delete(delete::Delete),
    /// List machine drivers with their shapes and images
    Drivers,
}

// === impl Capacity ===

impl Capacity {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let (session, output, now) = (&context.connect()?, &context.output, context.now_unix_ms());
        match self {
            Self::Create(create) => Box::pin(create.run(context, session)).await?,
            Self::Update(update) => Box::pin(update.run(context, session)).await?,
            Self::Refresh(refresh) => refresh.run(context, session).await?,
            Self::Delete(delete) => Box::pin(delete.run(context, session)).await?,
            Self::List { all_clusters } => {
                let cluster = if all_clusters { String::new() } else { session.cluster.clone() };
                let response = session.client.call(pb::ListCapacityGroupsRequest { cluster }).await?;
                let names = || response.groups.iter().map(|group| group.name.clone()).collect();
                let empty = "No groups found. Create one with `berth capacity create NAME --max N`.";
                output
                    .result(&response, names, || output.table(&view::table(&response.groups, now), empty))?;
            }
            Self::Describe { name } => {
                let (group, response) = existing(session, &name).await?;
                let details = view::details(&group, &response, now);
                output.result(&response, || vec![name], || details.render(output.render_options()))?;
            }
            Self::Activities { name } => {
                let (_, response) = existing(session, &name).await?;
                let document = serde_json::json!({ "activities": json::to_value(&response)["activities"] });
                let ids = || response.activities.iter().map(|activity| activity.id.clone()).collect();
                let table = view::activities(&response.activities, now);
                output.document(&document, ids, || output.table(&table, "The group has no activities."))?;
            }
            Self::Drivers => {
                let response = session.client.call(pb::DescribeMachineDriversRequest {}).await?;
                if response.drivers.is_empty() {
                    output.note(settings::NO_DRIVER);
                }
                let names = || response.drivers.iter().map(|driver| driver.name.clone()).collect();
                let details: Vec<_> =
                    response.drivers.iter().map(|driver| view::driver(driver, now)).collect();
                output.result(&response, names, || render_all(&details, output.render_options()))?;
            }
        }
        Ok(Exit::Success)
    }
}

/// Describes a capacity group. The response has no `group` if no group has this name.
async fn describe(session: &Session, name: &str) -> Result<pb::DescribeCapacityGroupResponse, Failure> {
    session.client.call(pb::DescribeCapacityGroupRequest { name: name.to_owned() }).await
}

async fn existing(
    session: &Session,
    name: &str,
) -> Result<(pb::Group, pb::DescribeCapacityGroupResponse), Failure> {
    let response = describe(session, name).await?;
    Ok((response.group.clone().ok_or_else(|| not_found(name))?, response))
}

fn not_found(name: &str) -> Failure {
    Failure::rejected(format!("group {name} does not exist"))
        .hint("`berth capacity list --all-clusters` shows the groups")
}

/// Prints a capacity group after it was changed.
async fn show(context: &Context, session: &Session, name: &str) -> Result<(), Failure> {
    let (group, response) = existing(session, name).await?;
    let table = view::table(&[group], context.now_unix_ms());
    context.output.result(&response, || vec![name.to_owned()], || context.output.table(&table, ""))
}

/// Polls a group and shows its progress, until `outcome` returns a final message or an error.
async fn wait(
    context: &Context,
    session: &Session,
    name: &str,
    timeout: Duration,
    outcome: impl Fn(&pb::DescribeCapacityGroupResponse) -> Result<Option<String>, Failure>,
) -> Result<(), Failure> {
    let (session, deadline) = (session.for_waits(), Instant::now() + timeout);
    let mut progress = Progress::start(&context.output, &format!("waiting for {name}"));
    loop {
        let response = describe(&session, name).await?;
        if let Some(line) = outcome(&response)? {
            progress.done(&line);
            return Ok(());
        }
        let line = view::progress(response.group.as_ref().ok_or_else(|| not_found(name))?);
        progress.update(&line);
        if Instant::now() >= deadline {
            return Err(Failure::timed_out(format!("still in progress after {timeout:?}: {line}"))
                .hint(format!("it continues; see `berth capacity describe {name}`")));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Waits until a group has its desired capacity, and no machine is starting or being removed.
async fn until_stable(
    context: &Context,
    session: &Session,
    name: &str,
    timeout: Duration,
) -> Result<(), Failure> {
    let is_stable = |group: &&pb::Group| {
        group.in_service_count == group.desired_capacity && group.starting_count + group.removing_count == 0
    };
    wait(context, session, name, timeout, |now| Ok(now.group.as_ref().filter(is_stable).map(view::progress)))
        .await
}
