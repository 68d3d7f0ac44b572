//! Shows what a deployment changes: its resources, how they differ from what runs, and the order of its steps.
//!
//! Scripts read standard output, so it has one line, or one element of a JSON array, for each resource and nothing else.

use std::collections::BTreeMap;

use berth_client::deploy::{Kind, Preview, Step};
use berth_proto::admin::v1::{DeployProjectResponse, ReleaseStep};
use serde_json::{Value, json};

use crate::context::Context;
use crate::failure::Failure;
use crate::names::short_digest;
use crate::output::TextStyle;
use crate::terminal::one_line;

/// Is part of the host name of the cluster's registry, to which built images are pushed.
const OWN_REGISTRY: &str = ".dkr.ecr.";

/// How much of a release people are shown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    Differences,
    /// Also the steps, in their order.
    Steps,
}

/// Shows changes that are not made by a release.
pub(super) fn show(
    context: &Context,
    steps: &[Step],
    notes: &[String],
    unsent: &[String],
) -> Result<(), Failure> {
    let documents: Vec<Value> = steps.iter().map(Step::document).collect();
    show_resources(context, steps, &documents)?;
    show_notes(context, Preview { steps, notes, unsent });
    Ok(())
}

pub(super) fn show_release(
    context: &Context,
    preview: Preview<'_>,
    response: &DeployProjectResponse,
    detail: Detail,
) -> Result<(), Failure> {
    show_resources(context, preview.steps, &documents(preview.steps, response))?;
    if context.output.is_human_readable() {
        let mut lines = section("Differences", &difference_lines(&response.differences));
        if detail == Detail::Steps {
            lines.extend(section("Plan", &step_lines(&response.plan)));
        }
        for line in &lines {
            context.output.note(line);
        }
    }
    show_notes(context, preview);
    Ok(())
}

/// Returns indented lines below an empty line and a title, or nothing if there are none.
pub(super) fn section(title: &str, lines: &[String]) -> Vec<String> {
    if lines.is_empty() {
        return Vec::new();
    }
    let mut section = vec![String::new(), title.to_owned()];
    section.extend(lines.iter().map(|line| format!("  {}", one_line(line))));
    section
}

pub(super) fn difference_lines(differences: &[String]) -> Vec<String> {
    differences.iter().map(|line| with_short_digests(line)).collect()
}

pub(super) fn step_lines(plan: &[ReleaseStep]) -> Vec<String> {
    let width = plan.len().to_string().len();
    let mut lines = Vec::new();
    for (index, step) in plan.iter().enumerate() {
        let phase = step.phase.to_lowercase();
        lines.push(format!("{:>width$}. {phase:<7}  {}", index + 1, with_short_digests(&step.description)));
    }
    lines
}

/// Shortens the digests in a line. A built image also loses its name, which is long and the same for every build.
pub(super) fn with_short_digests(line: &str) -> String {
    let mut words = Vec::new();
    for word in line.split(' ') {
        let Some((name, rest)) = word.split_once("sha256:") else {
            words.push(word.to_owned());
            continue;
        };
        let end = rest.find(|letter: char| !letter.is_ascii_hexdigit()).unwrap_or(rest.len());
        let (digest, punctuation) = rest.split_at(end);
        let name = if name.contains(OWN_REGISTRY) { "" } else { name };
        words.push(format!("{name}{}{punctuation}", short_digest(digest)));
    }
    words.join(" ")
}

// === impl Detail ===

impl Detail {
    pub(super) fn of(is_dry_run: bool) -> Self {
        if is_dry_run { Self::Steps } else { Self::Differences }
    }
}

fn show_resources(context: &Context, steps: &[Step], documents: &[Value]) -> Result<(), Failure> {
    let line = |step: &Step| {
        let (sign, ink) = match step.kind {
            Kind::New => ("+", TextStyle::Green),
            Kind::Changed => ("~", TextStyle::Bold),
            Kind::Removed => ("-", TextStyle::Red),
            Kind::Unchanged => ("=", TextStyle::Dim),
        };
        context.output.styled(ink, &format!("{sign} {}", one_line(&step.text()))) + "\n"
    };
    let changed = steps.iter().filter(|step| step.kind != Kind::Unchanged);
    context.output.document(
        &documents,
        || changed.map(|step| step.name.clone()).collect(),
        || steps.iter().map(line).collect(),
    )
}

fn show_notes(context: &Context, preview: Preview<'_>) {
    for note in preview.notes.iter().chain(preview.unsent) {
        context.output.note(note);
    }
    if preview.steps.iter().all(|step| step.kind == Kind::Unchanged) && preview.unsent.is_empty() {
        context.output.note("No changes.");
    }
}

/// Gives each resource its own `differences` and steps of the `plan`. The last one also gets those that name no resource.
fn documents(steps: &[Step], response: &DeployProjectResponse) -> Vec<Value> {
    let Some(last) = steps.len().checked_sub(1) else { return Vec::new() };
    // A service comes after the task definition of the same name, and so replaces it here.
    let positions: BTreeMap<&str, usize> =
        steps.iter().enumerate().map(|(position, step)| (step.name.as_str(), position)).collect();
    let mut differences = vec![Vec::new(); steps.len()];
    for line in &response.differences {
        // A line begins with `SERVICE:`, or with the kind and the name of another resource.
        let named = line.split([' ', ':']).take(2).find_map(|word| positions.get(word));
        differences[named.copied().unwrap_or(last)].push(Value::from(line.as_str()));
    }
    let mut plans = vec![Vec::new(); steps.len()];
    for (index, step) in response.plan.iter().enumerate() {
        plans[positions.get(step.name.as_str()).copied().unwrap_or(last)].push(json!({
            "number": index + 1,
            "phase": step.phase,
            "action": step.action,
            "name": step.name,
            "description": step.description,
        }));
    }
    let mut documents = Vec::new();
    for ((step, differences), plan) in steps.iter().zip(differences).zip(plans) {
        let mut document = step.document();
        document["differences"] = Value::Array(differences);
        document["plan"] = Value::Array(plan);
        documents.push(document);
    }
    documents
}

#[cfg(test)]
mod tests {
    use berth_client::deploy::Resource;

    use super::*;

    fn deploy_web() -> ReleaseStep {
        ReleaseStep {
            phase: "SWITCH".to_owned(),
            action: "DEPLOY".to_owned(),
            name: "web".to_owned(),
            description: "deploy web".to_owned(),
        }
    }

    #[test]
    fn only_a_built_image_loses_its_name() {
        let digest = format!("sha256:{}", "0123456789abcdef".repeat(4));
        let line = format!("image 1.dkr.ecr.local.test/shop/web@{digest} -> nginx:1@{digest}, was {digest}");
        assert_eq!(with_short_digests(&line), "image 0123456789ab -> nginx:1@0123456789ab, was 0123456789ab");
    }

    #[test]
    fn a_step_cannot_forge_another_line() {
        let forged = ReleaseStep { description: "a\n2. b\u{1b}".to_owned(), ..deploy_web() };
        let lines = section("Plan", &step_lines(&[deploy_web(), forged]));
        assert_eq!(lines, ["", "Plan", "  1. switch   deploy web", "  2. switch   a 2. b\u{fffd}"]);
    }

    #[test]
    fn json_keeps_one_element_for_each_resource() {
        let changed = |resource, name: &str| Step { kind: Kind::Changed, resource, name: name.to_owned() };
        let steps = [
            changed(Resource::Secret, "key"),
            changed(Resource::Definition, "web"),
            changed(Resource::Service, "web"),
        ];
        let response = DeployProjectResponse {
            differences: ["web: variable A added", "secret key changed", "other"].map(str::to_owned).into(),
            plan: vec![deploy_web()],
            ..Default::default()
        };
        let step = json!({"number": 1, "phase": "SWITCH", "action": "DEPLOY", "name": "web", "description": "deploy web"});
        let expected = json!([
            {"kind": "secret", "name": "key", "change": "update", "differences": ["secret key changed"], "plan": []},
            {"kind": "task definition", "name": "web", "change": "update", "differences": [], "plan": []},
            {"kind": "service", "name": "web", "change": "update", "differences": ["web: variable A added", "other"], "plan": [step]},
        ]);
        assert_eq!(Value::Array(documents(&steps, &response)), expected);
    }
}
