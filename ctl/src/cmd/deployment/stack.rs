//! `berth stack`: CloudFormation stacks and their events.

use std::time::Duration;

use berth_proto::admin::v1::{AccessModeChange, DescribeAccessModeRequest, UpdateAccessModeRequest};
use berth_proto::cloudformation::v1 as pb;
use clap::Subcommand;

use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::json;
use crate::view::stack as view;

/// How often `--follow` polls for stack events.
const POLL: Duration = Duration::from_millis(500);

/// Inspect CloudFormation stacks
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Stacks are deployed with CDK, the AWS CLI or the console. See docs/aws/stacks.md.

Examples:
  berth stack list
  berth stack describe shop
  berth stack events shop --follow")]
pub(crate) enum Stack {
    /// List stacks and their statuses
    #[command(visible_alias = "ls")]
    List,
    /// Show a stack with its parameters, outputs and resources
    #[command(visible_alias = "get")]
    Describe {
        /// The stack's name or ARN
        name: String,
    },
    /// Show the events of a stack's last operation, oldest first
    Events {
        /// The stack's name or ARN
        name: String,
        /// Also those of earlier operations
        #[arg(long)]
        all: bool,
        /// Keep printing events until the operation ends, and fail if it does
        #[arg(short, long)]
        follow: bool,
    },
    /// Show or set what happens to KMS keys, encryption and bucket versioning, which Berth does not provide
    Hardening {
        /// With ignore, the whole installation stores them without effect, also from Terraform
        #[arg(value_parser = ["ignore", "reject"])]
        setting: Option<String>,
    },
}

async fn hardening(context: &Context, session: &Session, setting: Option<&str>) -> Result<(), Failure> {
    if let Some(setting) = setting {
        let change = if setting == "ignore" {
            AccessModeChange::IgnoreHardening
        } else {
            AccessModeChange::RejectHardening
        };
        session.client.call(UpdateAccessModeRequest { change: change.into(), roles: Vec::new() }).await?;
    }
    let is_ignored = session.client.call(DescribeAccessModeRequest {}).await?.ignores_hardening;
    let (setting, result) =
        if is_ignored { ("ignore", "stored without effect") } else { ("reject", "rejected") };
    let text = || format!("KMS keys, encryption with them and bucket versioning are {result}.\n");
    context.output.document(&serde_json::json!({"hardening": setting}), || vec![setting.to_owned()], text)
}

// === impl Stack ===

impl Stack {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let (session, output) = (&context.connect()?, &context.output);
        match self {
            Self::Hardening { setting } => hardening(context, session, setting.as_deref()).await?,
            Self::List => {
                let found = stacks(session, None).await?;
                let names = || found.stacks.iter().map(|stack| stack.stack_name().to_owned()).collect();
                let table = view::table(&found.stacks, context.now_unix_ms());
                output.result(&found, names, || output.table(&table, "No stacks found."))?;
            }
            Self::Describe { name } => {
                let found = stacks(session, Some(name)).await?;
                let stack = found.stacks.first().cloned().unwrap_or_default();
                let request = pb::DescribeStackResourcesRequest {
                    stack_name: stack.stack_id.clone(),
                    ..Default::default()
                };
                let resources = session.client.call(request).await?;
                let listed: Vec<_> = resources.stack_resources.iter().map(json::render).collect();
                let document = serde_json::json!({"stack": json::render(&stack), "resources": listed});
                let details = view::details(&stack, &resources.stack_resources);
                output.document(
                    &document,
                    || vec![stack.stack_name().to_owned()],
                    || details.render(output.render_options()),
                )?;
            }
            Self::Events { name, all, follow } => return events(context, session, name, (all, follow)).await,
        }
        Ok(Exit::Success)
    }
}

async fn stacks(
    session: &Session,
    stack_name: Option<String>,
) -> Result<pb::DescribeStacksResponse, Failure> {
    let mut all = pb::DescribeStacksResponse::default();
    loop {
        let page = session
            .client
            .call(pb::DescribeStacksRequest { stack_name: stack_name.clone(), next_token: all.next_token })
            .await?;
        all.stacks.extend(page.stacks);
        all.next_token = page.next_token;
        if all.next_token.is_none() {
            return Ok(all);
        }
    }
}

/// Reads stack events from the newest backwards, and stops before the first event for which `is_old` holds. Returns the
/// events oldest first. The second argument of `is_old` is the newest event.
async fn newest(
    session: &Session,
    id: Option<&String>,
    is_old: impl Fn(&pb::StackEvent, &pb::StackEvent) -> bool,
) -> Result<Vec<pb::StackEvent>, Failure> {
    let (mut events, mut next_token) = (Vec::new(), None);
    loop {
        let page = session
            .client
            .call(pb::DescribeStackEventsRequest { stack_name: id.cloned(), next_token })
            .await?;
        events.extend(page.stack_events);
        let end = events.iter().position(|event| is_old(event, &events[0]));
        next_token = page.next_token;
        if end.is_some() || next_token.is_none() {
            return Ok(events.into_iter().take(end.unwrap_or(usize::MAX)).rev().collect());
        }
    }
}

async fn events(
    context: &Context,
    session: &Session,
    name: String,
    (all, follow): (bool, bool),
) -> Result<Exit, Failure> {
    let (mut reference, mut last) = (Some(name), None);
    loop {
        // Read the stack's status before its events, so that all events that led to that status are printed. Later
        // polls use the stack's ARN, which also finds a deleted stack.
        let stack = stacks(session, reference).await?.stacks.pop().unwrap_or_default();
        let is_old = |event: &pb::StackEvent, first: &pb::StackEvent| match &last {
            Some(id) => event.event_id() == id,
            None => !all && event.operation_id != first.operation_id,
        };
        for event in newest(session, stack.stack_id.as_ref(), is_old).await? {
            context.output.record(&event, || view::event(&event))?;
            last = Some(event.event_id().to_owned());
        }
        let status = stack.stack_status();
        if !follow || !status.ends_with("_IN_PROGRESS") || status == "REVIEW_IN_PROGRESS" {
            return Ok(if follow && view::has_failed(status) { Exit::WaitFailed } else { Exit::Success });
        }
        reference = stack.stack_id;
        tokio::time::sleep(POLL).await;
    }
}
