//! Deploys the folder that `berth import` writes: its secrets and log groups, and then a stack for each template.
//!
//! A parameter gets the output of the same name of an earlier stack. Unlike an export, such an output can change while
//! it is in use, so a later import of the same cluster can be applied over this one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use berth_client::stack::{Data, DesiredStack, Stacks, tag};
use berth_proto::cloudformation::v1::{Parameter, Stack};
use berth_stack::template::{Template, parse_document};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Apply;
use super::change::{Kind, Resource, Step};
use super::compose::load::entries;
use super::manifest::plain_name;
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::{api, input};

mod prerequisites;

pub(in crate::cmd) const INDEX_FILE: &str = "berth-import.json";
pub(in crate::cmd) const VALUES_FILE: &str = "secret-values.json";
/// The parameter that gets the name of the cluster.
pub(in crate::cmd) const CLUSTER: &str = "Cluster";
const NAME_TAG: &str = "berth-import";
const CLUSTER_TAG: &str = "berth-import-cluster";

/// The content of [`INDEX_FILE`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(in crate::cmd) struct Index {
    pub(in crate::cmd) name: String,
    /// The files of the templates, in the order of deployment.
    pub(in crate::cmd) stacks: Vec<String>,
    /// The retention of each log group in days.
    pub(in crate::cmd) log_groups: BTreeMap<String, Option<i32>>,
    pub(in crate::cmd) secrets: BTreeSet<String>,
    pub(in crate::cmd) parameters: BTreeSet<String>,
}

/// The content of [`VALUES_FILE`].
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(in crate::cmd) struct SecretValues {
    pub(in crate::cmd) secrets: BTreeMap<String, String>,
    pub(in crate::cmd) parameters: BTreeMap<String, String>,
}

type Parameters = BTreeMap<String, String>;

struct Run<'a> {
    context: &'a Context,
    stacks: Stacks<'a>,
    tags: Vec<(&'static str, String)>,
    /// The templates, each with the name of its stack.
    templates: Vec<(String, Value)>,
    existing: BTreeMap<String, Stack>,
    cluster: String,
}

/// Returns the folder, if `-f` names it or its index.
pub(super) fn find(files: &[String]) -> Option<PathBuf> {
    let [path] = files else { return None };
    let path = Path::new(path);
    let dir = if path.ends_with(INDEX_FILE) { path.parent()? } else { path };
    dir.join(INDEX_FILE).is_file().then(|| dir.to_owned())
}

pub(super) async fn run(options: &Apply, context: &Context, dir: &Path) -> Result<Exit, Failure> {
    options.check_for_stacks("an imported cluster")?;
    let index: Index = read(&dir.join(INDEX_FILE))?;
    let name = options.name.as_ref().unwrap_or(&index.name).to_ascii_lowercase();
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || letter == '-';
    if !name.starts_with(char::is_alphabetic) || !name.chars().all(is_plain) {
        return Err(Failure::usage(format!(
            "the name {name:?} must start with a letter, and have only a-z, digits and hyphens"
        )));
    }
    let templates = if options.delete { Vec::new() } else { templates(dir, &index, &name)? };
    if options.print_config {
        return super::print(context, &Value::from_iter(templates));
    }
    let session = context.connect()?;
    let cluster = crate::names::short(&session.cluster).to_owned();
    let tags = vec![(NAME_TAG, name), (CLUSTER_TAG, cluster.clone())];
    let is_own = |stack: &Stack| {
        stack.parent_id.is_none() && tags.iter().all(|(key, value)| tag(stack, key) == Some(value))
    };
    let stacks = Stacks::new(context, &session, options.wait.timeout);
    let existing = stacks.all_when_idle(|stack| !options.dry_run && !options.delete && is_own(stack)).await?;
    let is_gone =
        |stack: &&Stack| is_own(stack) && templates.iter().all(|(name, _)| name != stack.stack_name());
    let gone: Vec<_> =
        existing.values().filter(|_| options.prune || options.delete).filter(is_gone).cloned().collect();
    if gone.is_empty() {
        existing
            .values()
            .filter(is_gone)
            .try_for_each(|stack| check_unlisted(stack, &templates, &existing))?;
    }
    let data = Data::of_deleted(&session, &gone).await?;
    let mut needed = prerequisites::Plan::default();
    if !options.delete {
        check_cluster(&session).await?;
        needed = prerequisites::plan(&session, index, dir).await?;
    }
    let run = Run { context, stacks, tags, templates, existing, cluster };
    let mut steps = [needed.steps.clone(), run.plan(&session).await?].concat();
    steps.extend(gone.iter().map(|stack| step(Kind::Removed, stack.stack_name())));
    super::show(context, &steps, &[needed.notes.clone(), data.confirm(options.delete_data)?].concat(), &[])?;
    if options.dry_run {
        return Ok(Exit::Success);
    }
    needed.create(&session).await?;
    // Services have no output but the checksum. They go first, and what they share once nothing uses it.
    let (mut shared, services): (Vec<_>, Vec<_>) =
        gone.into_iter().partition(|stack| stack.outputs.len() > 1);
    run.stacks.delete_all(&services, &data).await?;
    Box::pin(run.deploy(&session)).await?;
    shared.sort_by_key(|stack| std::cmp::Reverse(stack.parameters.len()));
    for stack in shared.chunks(1) {
        run.stacks.delete_all(stack, &data).await?;
    }
    Ok(Exit::Success)
}

// === impl Run ===

impl Run<'_> {
    async fn plan(&self, session: &Session) -> Result<Vec<Step>, Failure> {
        let (mut outputs, mut steps) = (Parameters::new(), Vec::new());
        for (name, template) in &self.templates {
            let known = self.existing.get(name);
            let (stack, _) = self.desired(name, template, &outputs);
            stack.check_credentials(self.context)?;
            steps.push(step(stack.compare_deployed(session, known).await?, name));
            outputs.extend(known.into_iter().flat_map(outputs_of));
        }
        Ok(steps)
    }

    /// Stacks without outputs are deployed side by side, because services may need each other to become healthy.
    async fn deploy(&self, session: &Session) -> Result<(), Failure> {
        let (mut outputs, mut started, mut failures) = (Parameters::new(), Vec::new(), Vec::new());
        for (name, template) in &self.templates {
            let ((stack, parameters), known) =
                (self.desired(name, template, &outputs), self.existing.get(name));
            if stack.compare_deployed(session, known).await? == Kind::Unchanged {
                outputs.extend(known.into_iter().flat_map(outputs_of));
                continue;
            }
            match self.stacks.start(&stack, parameters, known).await {
                id if template["Outputs"].is_object() => {
                    outputs.extend(outputs_of(&self.stacks.finish(&id?).await?))
                }
                Ok(id) => started.push(id),
                Err(failure) => failures.push(failure),
            }
        }
        for id in started {
            failures.extend(self.stacks.finish(&id).await.err());
        }
        for (_, address) in outputs.iter().filter(|(key, _)| key.ends_with("DNSName")) {
            self.context.output.note(&format!("A load balancer is published at {address}"));
        }
        let last = failures.pop();
        for failure in &failures {
            self.context.output.failure(failure);
        }
        last.map_or(Ok(()), Err)
    }

    fn desired(&self, name: &str, template: &Value, outputs: &Parameters) -> (DesiredStack, Parameters) {
        let value = |key: &String| if key == CLUSTER { Some(&self.cluster) } else { outputs.get(key) };
        let parameters: Parameters = entries(&template["Parameters"])
            .filter_map(|(key, _)| Some((key.clone(), value(key)?.clone())))
            .collect();
        let beside = Value::from_iter(parameters.clone()).to_string();
        (DesiredStack::new(name.to_owned(), template.clone(), self.tags.clone(), &beside), parameters)
    }
}

fn templates(dir: &Path, index: &Index, prefix: &str) -> Result<Vec<(String, Value)>, Failure> {
    let (mut all, mut outputs) = (Vec::<(String, Value)>::new(), BTreeSet::from([CLUSTER.to_owned()]));
    for file in &index.stacks {
        let (path, invalid) =
            (dir.join(file), |problem: String| Failure::usage(format!("{file}: {problem}")));
        let text = input::read_text(&path.to_string_lossy())?;
        let parameters = Template::parse(&text).map_err(invalid)?.parameters;
        if let Some((name, _)) =
            parameters.iter().find(|(name, it)| it.default.is_none() && !outputs.contains(*name))
        {
            return Err(invalid(format!("no earlier template has an output for the parameter {name}")));
        }
        let name =
            format!("{prefix}-{}", plain_name(&path.file_stem().unwrap_or_default().to_string_lossy()));
        if all.iter().any(|(other, _)| *other == name) {
            return Err(invalid(format!("another file also becomes the stack {name}")));
        }
        let template = parse_document(&text).map_err(invalid)?;
        outputs.extend(entries(&template["Outputs"]).map(|(key, _)| key.clone()));
        all.push((name, template));
    }
    Ok(all)
}

/// Fails if the templates would delete something that `stack`, which stays although it has no template, still uses.
fn check_unlisted(
    stack: &Stack,
    templates: &[(String, Value)],
    existing: &BTreeMap<String, Stack>,
) -> Result<(), Failure> {
    for (name, template) in templates {
        let outputs = existing.get(name).map(outputs_of).unwrap_or_default();
        let is_dropped = |key: &&str| outputs.contains_key(*key) && template["Outputs"][*key].is_null();
        if let Some(key) = stack.parameters.iter().map(Parameter::parameter_key).find(is_dropped) {
            return Err(Failure::rejected(format!("{name} would lose {key}, which the stack {} uses", stack.stack_name()))
                .hint("import that service too, delete it with `--prune`, or deploy this folder under another `--name`"));
        }
    }
    Ok(())
}

async fn check_cluster(session: &Session) -> Result<(), Failure> {
    let found = api::clusters(&session.client, std::slice::from_ref(&session.cluster)).await?;
    if found.clusters.iter().any(|cluster| cluster.status() == "ACTIVE") {
        return Ok(());
    }
    Err(Failure::rejected(format!("there is no cluster {}", session.cluster))
        .hint("create it with `berth cluster create`"))
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<T, Failure> {
    serde_json::from_str(&input::read_text(&path.to_string_lossy())?).map_err(|error| {
        // The parser's message may quote a value.
        let problem = if path.ends_with(VALUES_FILE) {
            format!("line {} is invalid", error.line())
        } else {
            error.to_string()
        };
        Failure::usage(format!("{}: {problem}", path.display()))
    })
}

fn outputs_of(stack: &Stack) -> Parameters {
    stack
        .outputs
        .iter()
        .map(|output| (output.output_key().to_owned(), output.output_value().to_owned()))
        .collect()
}

fn step(kind: Kind, name: &str) -> Step {
    Step { kind, resource: Resource::Stack, name: name.to_owned() }
}
