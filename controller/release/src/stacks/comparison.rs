//! Compares a workspace's stacks with the deployed ones, and rejects a change that would delete data unasked.

use std::collections::{BTreeMap, BTreeSet};

use berth_client::deploy::deployed::limited_to;
use berth_client::deploy::{Kind, Resource};
use berth_client::names::short;
use berth_client::stack::copilot::identity;
use berth_client::stack::{self, Data, DesiredStack, Outcome, deployed_template, tag};
use berth_client::{Failure, Session};
use berth_proto::admin::v1::{ProjectStack, ProjectStacks, ReleaseOptions};
use berth_proto::cloudformation::v1::Stack;
use berth_proto::convention::{ADDONS_STACK, APPLICATION_TAG, ENVIRONMENT_TAG, SERVICE_TAG};
use serde_json::Value;

use super::schedule;
use super::update::Update;
use crate::compare::Changes;

pub(super) struct Comparison {
    pub(super) changes: Changes,
    /// The stack of the environment, and then those of the workloads, in their order.
    pub(super) desired: Vec<DesiredStack>,
    pub(super) existing: BTreeMap<String, Stack>,
    /// The stacks to prune, and their data.
    pub(super) gone: Vec<Stack>,
    pub(super) pruned: Data,
}

pub(super) async fn read(
    session: &Session,
    part: &ProjectStacks,
    options: &ReleaseOptions,
) -> Result<Comparison, Failure> {
    let desired = parse(part, short(&session.cluster))?;
    let existing = stack::all(&limited_to(session, &[&desired[0].name])).await?;
    let mut drifted = BTreeSet::new();
    for stack in &desired {
        let known = existing.get(&stack.name);
        if stack.compare(known).is_ok_and(|kind| kind == Kind::Unchanged)
            && Box::pin(stack.compare_deployed(session, known)).await? == Kind::Changed
        {
            drifted.insert(stack.name.clone());
        }
    }
    for (workload, stack) in part.workloads.iter().zip(&desired[1..]) {
        if let Some(known) = existing.get(&stack.name)
            && !schedule::matches(session, workload.job.as_ref(), known).await
        {
            drifted.insert(stack.name.clone());
        }
    }
    let mut changes = compare(part, &desired, &existing, &drifted, options.prune)?;
    let is_gone = |it: &&Stack| changes.kind(Resource::Stack, it.stack_name()) == Some(Kind::Removed);
    let (gone, mut dropped) = (Vec::from_iter(existing.values().filter(is_gone).cloned()), Data::default());
    for stack in desired.iter().filter(|it| changes.changes(Resource::Stack, &it.name)) {
        add_dropped(session, stack, &existing, &mut dropped).await?;
    }
    dropped.check_buckets_are_empty()?;
    changes.notes.extend(dropped.confirm(part.delete_data)?);
    let pruned = Data::of_deleted(session, &gone).await?;
    changes.notes.extend(pruned.confirm(part.delete_data)?);
    Ok(Comparison { changes, desired, existing, gone, pruned })
}

/// Nested stacks inherit the tags, but are managed through their parents.
pub(super) fn is_own(part: &ProjectStacks, stack: &Stack) -> bool {
    stack.parent_id.is_none()
        && tag(stack, APPLICATION_TAG) == Some(&part.application)
        && tag(stack, ENVIRONMENT_TAG) == Some(&part.environment)
}

fn parse(part: &ProjectStacks, cluster: &str) -> Result<Vec<DesiredStack>, Failure> {
    let one = |stack: &ProjectStack| {
        let (name, tags) = identity(&part.application, &part.environment, &stack.workload);
        let json = |text: &str| {
            serde_json::from_str::<Value>(text)
                .map_err(|error| Failure::usage(format!("a template of {name} is not JSON: {error}")))
        };
        let nested = (!stack.addons.is_empty()).then(|| json(&stack.addons)).transpose()?;
        Ok(DesiredStack { template: json(&stack.template)?, nested, name, tags })
    };
    let desired = part.shared.iter().chain(&part.workloads).map(one).collect::<Result<Vec<_>, Failure>>()?;
    if part.shared.as_ref().is_none_or(|it| !it.workload.is_empty()) || desired[0].name != cluster {
        return Err(Failure::usage(
            "stacks need the stack of their environment, and the cluster APPLICATION-ENVIRONMENT",
        ));
    }
    if BTreeSet::from_iter(desired.iter().map(|it| &it.name)).len() < desired.len() {
        return Err(Failure::usage("each workload needs a name of its own"));
    }
    Ok(desired)
}

/// Plans the changes of the stacks. `drifted` has those whose template or schedule differs, whatever their checksum.
fn compare(
    part: &ProjectStacks,
    desired: &[DesiredStack],
    existing: &BTreeMap<String, Stack>,
    drifted: &BTreeSet<String>,
    prune: bool,
) -> Result<Changes, Failure> {
    let (mut changes, shared) = (Changes::default(), &desired[0].name);
    if let Some(service) = existing.get(shared).and_then(|stack| tag(stack, SERVICE_TAG)) {
        return Err(Failure::rejected(format!(
            "the stack {shared} belongs to the workload {service} of another environment"
        )));
    }
    for stack in desired {
        let (name, known) = (&stack.name, existing.get(&stack.name));
        let kind = match stack.compare(known)? {
            // A stack that is being updated still has the checksum of its earlier template.
            Kind::Unchanged if known.is_some_and(stack::is_busy) || drifted.contains(name) => Kind::Changed,
            Kind::Changed if name == shared && known.is_some_and(|it| loses_load_balancer(it, stack)) => {
                changes.notes.push(format!("The stack {name} stays as it is, because it has gained a load balancer that workloads may use."));
                Kind::Unchanged
            }
            kind => kind,
        };
        changes.add(kind, Resource::Stack, name);
    }
    for (name, known) in existing {
        if !is_own(part, known)
            || tag(known, SERVICE_TAG).is_none()
            || desired.iter().any(|it| it.name == *name)
        {
            continue;
        }
        if prune {
            changes.add(Kind::Removed, Resource::Stack, name);
        } else {
            changes.untouched.push(name.clone());
        }
    }
    Ok(changes)
}

/// Returns whether `wanted` lacks a load balancer that the stack has. The CLI keeps those that it finds, so this
/// happens only to a template that is older than the load balancer.
fn loses_load_balancer(known: &Stack, wanted: &DesiredStack) -> bool {
    known.outputs.iter().any(|it| {
        it.output_key().ends_with("LoadBalancerDNS") && wanted.template["Outputs"][it.output_key()].is_null()
    })
}

/// Adds the data that the deployment of a stack and of its addons would delete.
async fn add_dropped(
    session: &Session,
    stack: &DesiredStack,
    existing: &BTreeMap<String, Stack>,
    dropped: &mut Data,
) -> Result<(), Failure> {
    let Some(known) = existing.get(&stack.name) else { return Ok(()) };
    let id = known.stack_id();
    if stack::was_never_created(known) {
        return dropped.add(session, id, &|_| Outcome::Removed).await;
    }
    let before = deployed_template(session, id).await?;
    let update = Update::new(id, (&before, &Value::Null), (&stack.template, &Value::Null))?;
    dropped.add(session, id, &|resource| update.outcome(resource)).await?;
    let is_addons = |one: &&Stack| one.parent_id == known.stack_id && one.stack_name().contains(ADDONS_STACK);
    let Some((addons, next)) = existing.values().find(is_addons).zip(stack.nested.as_ref()) else {
        return Ok(());
    };
    let [old, new] = [&before, &stack.template]
        .map(|parent| &parent["Resources"][ADDONS_STACK]["Properties"]["Parameters"]);
    let id = addons.stack_id();
    let update = Update::new(id, (&deployed_template(session, id).await?, old), (next, new))?;
    dropped.add(session, id, &|resource| update.outcome(resource)).await
}
