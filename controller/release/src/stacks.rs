//! The releases of Copilot workspaces: a stack for the environment, then one for each service or job.

use std::collections::BTreeMap;

use berth_client::stack::copilot::identity;
use berth_client::{Failure, Session};
use berth_proto::admin::v1::{ProjectStack, ProjectStacks, ReleaseOptions};
use serde_json::Value;

use crate::differences::compare;
use crate::plan::Plan;
use crate::step::{Phase, Step};

mod comparison;
mod execute;
mod schedule;
mod update;

pub(crate) use execute::run;

pub(crate) fn names(part: &ProjectStacks) -> Vec<String> {
    part.shared.iter().chain(&part.workloads).map(|stack| name(part, stack)).collect()
}

pub(crate) async fn plan(
    session: &Session,
    part: &ProjectStacks,
    options: &ReleaseOptions,
) -> Result<Plan, Failure> {
    let changes = comparison::read(session, part, options).await?.changes;
    Ok(Plan { changes, steps: vec![(Phase::Switch, Step::DeployStacks)] })
}

pub(crate) fn for_rollback(part: ProjectStacks) -> ProjectStacks {
    ProjectStacks { delete_data: false, ..part }
}

/// Adds the workloads of the `earlier` release whose stacks this one leaves `untouched`.
pub(crate) fn carry_over(own: &mut ProjectStacks, earlier: &ProjectStacks, untouched: &[String]) {
    own.workloads
        .extend(earlier.workloads.iter().filter(|it| untouched.contains(&name(earlier, it))).cloned());
    own.workloads.sort_by(|left, right| left.workload.cmp(&right.workload));
}

pub(crate) fn differences(before: Option<&ProjectStacks>, after: &ProjectStacks) -> Vec<String> {
    let by_name = |part: &ProjectStacks| {
        BTreeMap::from_iter(
            part.shared.iter().chain(&part.workloads).map(|it| (name(part, it), settings(it))),
        )
    };
    let (mut before, mut lines) = (before.map(by_name).unwrap_or_default(), Vec::new());
    for (name, new) in by_name(after) {
        let changes =
            before.remove(&name).map_or_else(|| vec!["added".to_owned()], |old| compare(&old, &new));
        lines.extend(changes.iter().map(|change| format!("{name}: {change}")));
    }
    lines.extend(before.keys().map(|name| format!("{name}: removed")));
    lines
}

fn name(part: &ProjectStacks, stack: &ProjectStack) -> String {
    identity(&part.application, &part.environment, &stack.workload).0
}

fn settings(stack: &ProjectStack) -> BTreeMap<String, String> {
    let mut settings = BTreeMap::from([("schedule".to_owned(), format!("{:?}", stack.job))]);
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let items = |value: &Value| value.as_array().cloned().unwrap_or_default();
    for (noun, template) in [("resource", &stack.template), ("addon", &stack.addons)] {
        let template: Value = serde_json::from_str(template).unwrap_or_default();
        for (id, resource) in template["Resources"].as_object().into_iter().flatten() {
            settings.insert(format!("{noun} {id}"), resource.to_string());
            for container in items(&resource["Properties"]["ContainerDefinitions"]) {
                let name = text(&container["Name"]);
                settings.insert(format!("image of {name}"), text(&container["Image"]));
                for variable in [items(&container["Environment"]), items(&container["Secrets"])].concat() {
                    settings
                        .insert(format!("variable {} of {name}", text(&variable["Name"])), text(&variable));
                }
            }
        }
    }
    settings
}
