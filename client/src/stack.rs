//! Creates, updates and deletes stacks, and waits for them. The controllers do so for a release, and the CLI for
//! `berth apply --delete` and imported folders.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::cloudformation::v1 as pb;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::context::{Context, Session};
use crate::deploy::change::Kind;
use crate::deploy::deployed::is_unavailable;
use crate::deploy::manifest::checksum;
use crate::failure::Failure;
use crate::report::Activity;
use crate::wait::POLL;

pub mod copilot;
mod data;
mod upload;

pub use data::{Data, Outcome, deployed_template};
pub use upload::nested_url;

const CAPABILITIES: [&str; 3] = ["CAPABILITY_IAM", "CAPABILITY_NAMED_IAM", "CAPABILITY_AUTO_EXPAND"];
/// The name of the stack output that holds a checksum of the deployed template. A rollback restores it with the rest of
/// the template.
const CHECKSUM: &str = "Checksum";

/// The desired state of a CloudFormation stack.
pub struct DesiredStack {
    pub name: String,
    pub template: Value,
    /// The template of its nested stack, which it names by [`nested_url`].
    pub nested: Option<Value>,
    pub tags: Vec<(&'static str, String)>,
}

/// A client for stack operations, all of which share one deadline.
pub struct Stacks<'a> {
    context: &'a Context,
    session: Session,
    deadline: Instant,
}

/// Returns the stacks of the region by name, or only those of the project that the session is limited to.
pub async fn all(session: &Session) -> Result<BTreeMap<String, pb::Stack>, Failure> {
    let (mut all, mut request) = (BTreeMap::new(), pb::DescribeStacksRequest::default());
    loop {
        let page = session.client.call(request.clone()).await?;
        all.extend(page.stacks.into_iter().map(|stack| (stack.stack_name().to_owned(), stack)));
        request.next_token = page.next_token.filter(|token| !token.is_empty());
        if request.next_token.is_none() {
            return Ok(all);
        }
    }
}

pub fn output<'a>(stack: &'a pb::Stack, key: &str) -> Option<&'a str> {
    stack.outputs.iter().find(|output| output.output_key() == key).map(pb::Output::output_value)
}

pub fn tag<'a>(stack: &'a pb::Stack, key: &str) -> Option<&'a str> {
    stack.tags.iter().find(|tag| tag.key() == key).map(pb::Tag::value)
}

/// Returns whether the stack's creation failed, so that it must be deleted before another attempt.
pub fn was_never_created(stack: &pb::Stack) -> bool {
    matches!(
        stack.stack_status(),
        "ROLLBACK_COMPLETE" | "ROLLBACK_FAILED" | "CREATE_FAILED" | "DELETE_FAILED"
    )
}

pub fn is_busy(stack: &pb::Stack) -> bool {
    stack.stack_status().ends_with("_IN_PROGRESS") && stack.stack_status() != "REVIEW_IN_PROGRESS"
}

// === impl DesiredStack ===

impl DesiredStack {
    /// Fails if a template contains the caller's credentials. The client does not check those that are uploaded to S3.
    pub fn check_credentials(&self, context: &Context) -> Result<(), Failure> {
        let credentials = context.credentials();
        self.nested
            .iter()
            .chain([&self.template])
            .try_for_each(|it| credentials.check_document(&self.name, it))
    }

    /// Creates the desired stack, with a checksum output. `beside` describes settings that are deployed outside the
    /// template. It is included in the checksum, so that changing those settings counts as a change.
    pub fn new(name: String, mut template: Value, tags: Vec<(&'static str, String)>, beside: &str) -> Self {
        template["Outputs"][CHECKSUM] = json!({"Value": checksum(&format!("{template}{beside}"))});
        Self { name, template, nested: None, tags }
    }

    /// Returns the change that the existing stack `known` needs. Returns an error if its tags show that it belongs to
    /// another owner.
    pub fn compare(&self, known: Option<&pb::Stack>) -> Result<Kind, Failure> {
        let Some(known) = known else { return Ok(Kind::New) };
        if self.tags.iter().any(|(key, value)| tag(known, key) != Some(value)) {
            let message =
                format!("the stack {} already exists and does not belong to this workspace", self.name);
            return Err(Failure::rejected(message).hint("choose another application name with --name"));
        }
        Ok(match output(known, CHECKSUM) {
            _ if was_never_created(known) => Kind::New,
            Some(deployed) if self.template["Outputs"][CHECKSUM]["Value"] == deployed => Kind::Unchanged,
            _ => Kind::Changed,
        })
    }

    /// Like [`Self::compare`], but also notices a template that was edited by hand, which keeps its checksum.
    pub async fn compare_deployed(
        &self,
        session: &Session,
        known: Option<&pb::Stack>,
    ) -> Result<Kind, Failure> {
        let kind = self.compare(known)?;
        let Some(known) = known.filter(|_| kind == Kind::Unchanged) else { return Ok(kind) };
        match deployed_template(session, known.stack_id()).await {
            // A caller who may not read the template could not deploy a change either.
            Err(failure) if is_unavailable(&failure) => Ok(kind),
            template => Ok(if template? == self.template { kind } else { Kind::Changed }),
        }
    }
}

// === impl Stacks ===

impl<'a> Stacks<'a> {
    pub fn new(context: &'a Context, session: &Session, timeout: Duration) -> Self {
        Self { context, session: session.for_waits(), deadline: Instant::now() + timeout }
    }

    pub async fn all(&self) -> Result<BTreeMap<String, pb::Stack>, Failure> {
        all(&self.session).await
    }

    /// Starts creating or updating a stack, and returns its id.
    pub async fn start(
        &self,
        desired_stack: &DesiredStack,
        parameters: BTreeMap<String, String>,
        known: Option<&pb::Stack>,
    ) -> Result<String, Failure> {
        let parameter = |(key, value)| pb::Parameter {
            parameter_key: Some(key),
            parameter_value: Some(value),
            ..Default::default()
        };
        let tag = |(key, value): &(&str, String)| pb::Tag {
            key: Some((*key).to_owned()),
            value: Some(value.clone()),
        };
        let mut request = pb::CreateStackRequest {
            stack_name: Some(desired_stack.name.clone()),
            template_body: Some(desired_stack.template.to_string()),
            parameters: parameters.into_iter().map(parameter).collect(),
            capabilities: CAPABILITIES.map(str::to_owned).into(),
            tags: desired_stack.tags.iter().map(tag).collect(),
            client_request_token: (!self.session.client.is_embedded())
                .then(|| format!("apply-{}", crate::client::client_token())),
            ..Default::default()
        };
        if let Some(failed) = known.filter(|known| was_never_created(known)) {
            self.start_deletion(failed).await?;
            self.finish_deletion(failed).await?;
        }
        if let Some(nested) = &desired_stack.nested {
            upload::put(&self.session, &desired_stack.name, nested).await?;
        }
        if request.template_body.take_if(|body| body.len() > berth_stack::limits::BODY_BYTES).is_some() {
            request.template_url =
                Some(upload::put(&self.session, &desired_stack.name, &desired_stack.template).await?);
        }
        let id = if known.is_some_and(|known| !was_never_created(known)) {
            let pb::CreateStackRequest {
                stack_name,
                template_body,
                template_url,
                parameters,
                capabilities,
                client_request_token,
                ..
            } = request;
            let request = pb::UpdateStackRequest {
                stack_name,
                template_body,
                template_url,
                parameters,
                capabilities,
                client_request_token,
                ..Default::default()
            };
            self.session.client.call(request).await.map(|response| response.stack_id)
        } else {
            self.session.client.call(request).await.map(|response| response.stack_id)
        };
        let id = id.map_err(|failure| Failure {
            message: format!("{}: {}", desired_stack.name, failure.message),
            ..failure
        })?;
        Ok(id.unwrap_or_default())
    }

    /// Waits for a stack's creation or update to succeed.
    pub async fn finish(&self, id: &str) -> Result<pb::Stack, Failure> {
        let stack = self.wait_until_idle(id).await?;
        self.ensure_status(stack, &["CREATE_COMPLETE", "UPDATE_COMPLETE"]).await
    }

    /// Deletes stacks side by side. Those that fail are tried again while others succeed, because one may import
    /// another's export, and at least once, because tasks may write to a bucket until they stop.
    pub async fn delete_all(&self, stacks: &[pb::Stack], data: &Data) -> Result<(), Failure> {
        let (mut remaining, mut is_retry) = (Vec::from_iter(stacks), false);
        while !remaining.is_empty() {
            data.empty_buckets(&self.session).await?;
            let (count, mut started, mut last) = (remaining.len(), Vec::new(), Ok(()));
            for stack in std::mem::take(&mut remaining) {
                started.push((stack, self.start_deletion(stack).await));
            }
            for (stack, start) in started {
                let result = if start.is_ok() { self.finish_deletion(stack).await } else { start };
                if result.is_err() {
                    remaining.push(stack);
                    last = result;
                }
            }
            if is_retry && remaining.len() == count {
                return last;
            }
            is_retry = true;
        }
        Ok(())
    }

    async fn start_deletion(&self, stack: &pb::Stack) -> Result<(), Failure> {
        let request = pb::DeleteStackRequest { stack_name: stack.stack_id.clone(), ..Default::default() };
        self.session.client.call(request).await.map(drop)
    }

    async fn finish_deletion(&self, stack: &pb::Stack) -> Result<(), Failure> {
        self.ensure_status(self.wait_until_idle(stack.stack_id()).await?, &["DELETE_COMPLETE"]).await?;
        // A caller whose stacks have no templates in S3 needs no access to it.
        let _ = upload::remove(&self.session, stack.stack_name()).await;
        Ok(())
    }

    /// Like [`Self::all`], after the operations of the selected stacks have ended.
    pub async fn all_when_idle(
        &self,
        select: impl Fn(&pb::Stack) -> bool,
    ) -> Result<BTreeMap<String, pb::Stack>, Failure> {
        for busy in self.all().await?.values().filter(|stack| select(stack) && is_busy(stack)) {
            self.wait_until_idle(busy.stack_id()).await?;
        }
        self.all().await
    }

    /// Waits until the stack has no operation in progress.
    pub async fn wait_until_idle(&self, id: &str) -> Result<pb::Stack, Failure> {
        let mut progress = None;
        loop {
            let request = pb::DescribeStacksRequest { stack_name: Some(id.to_owned()), next_token: None };
            let stack = self.session.client.call(request).await?.stacks.pop().unwrap_or_default();
            let state = format!("{} is {}", stack.stack_name(), stack.stack_status());
            let shown = progress.take().unwrap_or_else(|| Activity::start(&self.context.reporter, &state));
            if !is_busy(&stack) {
                shown.done(&state);
                return Ok(stack);
            }
            if Instant::now() >= self.deadline {
                let hint = format!("it continues; see `berth stack events {}`", stack.stack_name());
                return Err(Failure::timed_out(format!("timed out: {state}")).hint(hint));
            }
            shown.update(&state);
            progress = Some(shown);
            tokio::time::sleep(POLL).await;
        }
    }

    /// Checks that the stack has one of `statuses`. Otherwise, the error names the first resource that failed in the
    /// latest operation.
    async fn ensure_status(&self, stack: pb::Stack, statuses: &[&str]) -> Result<pb::Stack, Failure> {
        if statuses.contains(&stack.stack_status()) {
            return Ok(stack);
        }
        let request = pb::DescribeStackEventsRequest { stack_name: stack.stack_id.clone(), next_token: None };
        let (name, events) = (stack.stack_name(), self.session.client.call(request).await?.stack_events);
        let is_start = |event: &&pb::StackEvent| {
            let starts = ["CREATE_IN_PROGRESS", "UPDATE_IN_PROGRESS", "DELETE_IN_PROGRESS"];
            event.physical_resource_id == stack.stack_id && starts.contains(&event.resource_status())
        };
        let failed = events
            .iter()
            .take_while(|event| !is_start(event))
            .filter(|event| event.resource_status().ends_with("_FAILED"));
        let reason = failed.last().map_or_else(
            || stack.stack_status_reason().to_owned(),
            |event| format!("{}: {}", event.logical_resource_id(), event.resource_status_reason()),
        );
        Err(Failure::wait_failed(format!("{name} is {}: {reason}", stack.stack_status()))
            .hint(format!("see `berth stack events {name}`")))
    }
}
