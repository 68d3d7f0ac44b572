//! Deploys a Copilot workspace as Copilot does: a stack for the environment, then one for each service or job.
//!
//! A run can safely be interrupted after any request. The next run waits for the stacks that are in progress, and
//! deploys the remaining differences.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::cloudformation::v1::Stack;
use berth_proto::elb::v2::DescribeRulesRequest;
use berth_proto::jobs::v1 as jobs;
use serde_json::{Value, json};

use super::change::{Kind, Resource, Step};
use super::stack::{self, Data, DesiredStack, Stacks, Update, deployed_template, output, tag};
use super::{Apply, deployed};
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::image::{self, Architecture, Build, Dockerfile, Mode};

mod delete;
mod references;
mod template;
mod workspace;

use template::{
    ADDONS_STACK, APPLICATION_TAG, ENVIRONMENT_TAG, Job, PRIORITY_RANGE_SIZE, SERVICE_TAG, Scheme, Target,
    Workload,
};
use workspace::Manifests;
pub(super) use workspace::Workspace;

/// The name of the stack output that marks an environment as deployed from a manifest.
const FROM_MANIFEST: &str = "FromManifest";
/// The placeholder expression of a disabled schedule.
const UNUSED_EXPRESSION: &str = "rate(1 day)";
/// Source: EventBridge Scheduler API, `CreateSchedule.Name`.
const SCHEDULE_NAME_LENGTH: usize = 64;

type StacksByName = BTreeMap<String, Stack>;
/// The images to build, each with the index of its workload and the name of its container.
type Builds = Vec<(usize, String, Build)>;

/// One run that deploys a Copilot workspace to an environment.
struct Run<'a> {
    context: &'a Context,
    /// The API session, with the environment's cluster selected.
    session: Session,
    stacks: Stacks<'a>,
    existing: StacksByName,
    /// The data of the pruned workloads.
    pruned: Data,
}

pub(super) async fn run(options: &Apply, context: &Context, workspace: &Workspace) -> Result<Exit, Failure> {
    check_options(options, workspace)?;
    if options.delete {
        return Box::pin(delete::run(options, context, workspace)).await;
    }
    let mut loaded = workspace.load(options)?;
    let notes = loaded
        .workloads
        .iter()
        .flat_map(|one| one.notes.iter().map(move |note| format!("{}: {note}", one.name)));
    for note in loaded
        .environment
        .notes
        .iter()
        .map(|note| format!("{}: {note}", loaded.environment_name))
        .chain(notes)
    {
        context.output.note(&note);
    }
    if options.print_config {
        let mut all = json!({});
        for stack in desired_stacks(context, &loaded, &StacksByName::new())? {
            if let Some(addons) = stack.nested {
                all[format!("{}-{ADDONS_STACK}", stack.name)] = addons;
            }
            all[stack.name] = stack.template;
        }
        return super::print(context, &all);
    }
    for workload in &loaded.workloads {
        desired_stack(&loaded, workload).check_credentials(context)?;
    }
    let (session, builds) = (context.connect()?, builds(workspace, &loaded)?);
    let replaced = Box::pin(references::replace_foreign_certificates(&session, &mut loaded)).await;
    for note in
        Box::pin(references::replace_foreign_vpc(&session, &mut loaded)).await.into_iter().chain(replaced)
    {
        context.output.note(&note);
    }
    Box::pin(check(options, context, &session, &loaded)).await?;
    let mode = if options.dry_run { Mode::DryRun } else { Mode::Push };
    let mut steps = build(context, &session, (builds, &mut loaded), mode).await?;
    let stacks = Stacks::new(context, &session, options.wait.timeout);
    let existing = stacks.all_when_idle(|stack| !options.dry_run && is_own(&loaded, stack)).await?;
    let (shared, _) = environment(&loaded, &existing)?;
    let workloads: Vec<(&Workload, DesiredStack)> =
        loaded.workloads.iter().map(|one| (one, desired_stack(&loaded, one))).collect();
    let is_gone = |stack: &&Stack| {
        tag(stack, SERVICE_TAG).is_some_and(|name| workloads.iter().all(|(one, _)| one.name != name))
    };
    let gone: Vec<Stack> = existing
        .values()
        .filter(|stack| options.prune && is_own(&loaded, stack))
        .filter(is_gone)
        .cloned()
        .collect();
    let pruned = Data::of_deleted(&session, &gone).await?;
    let step = |kind, name: &str| Step { kind, resource: Resource::Stack, name: name.to_owned() };
    for stack in [&shared].into_iter().chain(workloads.iter().map(|(_, stack)| stack)) {
        steps.push(step(stack.compare(existing.get(&stack.name))?, &stack.name));
    }
    steps.extend(gone.iter().map(|stack| step(Kind::Removed, stack.stack_name())));
    super::show(context, &steps, &pruned.confirm(options.delete_data)?, &[])?;
    if !options.dry_run {
        let run = Run { context, session: session.in_cluster(&shared.name), stacks, existing, pruned };
        Box::pin(run.deploy(&shared, &workloads, &gone)).await?;
    }
    Ok(Exit::Success)
}

fn check_options(options: &Apply, workspace: &Workspace) -> Result<(), Failure> {
    options.check_for_stacks("a Copilot workspace")?;
    if (options.prune || options.delete) && !workspace.selects_all() {
        let flag = if options.prune { "--prune" } else { "--delete" };
        return Err(Failure::usage(format!("{flag} needs the whole workspace, not single manifests")));
    }
    Ok(())
}

/// Finds what would stop the deployment, before anything is built.
async fn check(
    options: &Apply,
    context: &Context,
    session: &Session,
    manifests: &Manifests,
) -> Result<(), Failure> {
    let existing = Stacks::new(context, session, options.wait.timeout).all().await?;
    let (desired, mut dropped) = (desired_stacks(context, manifests, &existing)?, Data::default());
    let notes = references::check(session, &desired, &existing).await?;
    for stack in &desired {
        let Some(known) = existing.get(&stack.name) else { continue };
        let id = known.stack_id();
        if stack.compare(Some(known))? == Kind::New {
            dropped.add(session, id, None).await?;
            continue;
        }
        let before = deployed_template(session, id).await?;
        let update = Update::new(id, (&before, &Value::Null), (&stack.template, &Value::Null))?;
        dropped.add(session, id, Some(&update)).await?;
        let is_addons =
            |one: &&Stack| one.parent_id == known.stack_id && one.stack_name().contains(ADDONS_STACK);
        if let Some((id, next)) =
            existing.values().find(is_addons).map(Stack::stack_id).zip(stack.nested.as_ref())
        {
            let [old, new] = [&before, &stack.template]
                .map(|parent| &parent["Resources"][ADDONS_STACK]["Properties"]["Parameters"]);
            let update = Update::new(id, (&deployed_template(session, id).await?, old), (next, new))?;
            dropped.add(session, id, Some(&update)).await?;
        }
    }
    dropped.check_buckets_are_empty()?;
    for note in [dropped.confirm(options.delete_data)?, notes].concat() {
        context.output.note(&note);
    }
    Ok(())
}

/// Returns the stacks of the environment and the workloads, and prints the notes on the environment's patches.
fn desired_stacks(
    context: &Context,
    manifests: &Manifests,
    existing: &StacksByName,
) -> Result<Vec<DesiredStack>, Failure> {
    let (shared, notes) = environment(manifests, existing)?;
    for note in notes {
        context.output.note(&format!("{}: {note}", manifests.environment_name));
    }
    Ok([shared]
        .into_iter()
        .chain(manifests.workloads.iter().map(|one| desired_stack(manifests, one)))
        .collect())
}

/// Nested stacks inherit the tags, but are managed through their parents.
fn is_own(manifests: &Manifests, stack: &Stack) -> bool {
    stack.parent_id.is_none() && tags(manifests).iter().all(|(key, value)| tag(stack, key) == Some(value))
}

fn tags(manifests: &Manifests) -> Vec<(&'static str, String)> {
    vec![
        (APPLICATION_TAG, manifests.application.clone()),
        (ENVIRONMENT_TAG, manifests.environment_name.clone()),
    ]
}

/// Returns the desired stack of the environment, and notes. Existing load balancers are retained, because workloads of other
/// workspaces may use them.
fn environment(
    manifests: &Manifests,
    stacks_by_name: &StacksByName,
) -> Result<(DesiredStack, Vec<String>), Failure> {
    let (variables, read) = (&BTreeMap::new(), &|_: &str| Ok(String::new()));
    let target = Target {
        application: &manifests.application,
        environment: &manifests.environment_name,
        variables,
        read,
    };
    let name = target.stack();
    let has = |key: &str| stacks_by_name.get(&name).is_some_and(|stack| output(stack, key).is_some());
    if has(FROM_MANIFEST) && !manifests.has_environment {
        let message = format!(
            "the environment {} was deployed from a manifest that this workspace lacks",
            manifests.environment_name
        );
        return Err(Failure::rejected(message).hint("copy it to copilot/environments"));
    }
    if let Some(service) = stacks_by_name.get(&name).and_then(|stack| tag(stack, SERVICE_TAG)) {
        return Err(Failure::rejected(format!(
            "the stack {name} belongs to the workload {service} of another environment"
        )));
    }
    let existing = Scheme::ALL.into_iter().filter(|side| has(&format!("{}LoadBalancerDNS", side.prefix())));
    let sides: BTreeSet<Scheme> =
        manifests.workloads.iter().filter_map(|one| one.scheme).chain(existing).collect();
    let mut template = manifests.environment.template(target, &sides);
    let notes = manifests.extensions.extend_environment(&mut template, target, &manifests.environment);
    let notes = notes.map_err(|error| Failure::usage(format!("copilot/environments: {error}")))?;
    if manifests.has_environment {
        template["Outputs"][FROM_MANIFEST] = json!({"Value": "true"});
    }
    let nested = link_addons(&name, &mut template, &manifests.extensions.addons.template);
    Ok((DesiredStack { nested, ..DesiredStack::new(name, template, tags(manifests), "") }, notes))
}

fn desired_stack(manifests: &Manifests, workload: &Workload) -> DesiredStack {
    let name = format!("{}-{}-{}", manifests.application, manifests.environment_name, workload.name);
    let tags = [tags(manifests), vec![(SERVICE_TAG, workload.name.clone())]].concat();
    let (mut template, beside) =
        (workload.template.clone(), format!("{:?} {:?}", workload.job, workload.priorities));
    let nested = link_addons(&name, &mut template, &workload.addons);
    DesiredStack { nested, ..DesiredStack::new(name, template, tags, &beside) }
}

/// Points the nested stack at the template of the addons, and returns that, if there is one.
fn link_addons(name: &str, template: &mut Value, addons: &Value) -> Option<Value> {
    let properties = template["Resources"].get_mut(ADDONS_STACK)?.get_mut("Properties")?.as_object_mut()?;
    properties.insert("TemplateURL".to_owned(), stack::nested_url(name, addons));
    Some(addons.clone())
}

fn image_name(application: &str, workload: &str, container: &str) -> String {
    let sidecar = if container == workload { String::new() } else { format!("-{container}") };
    format!("{application}-{workload}{sidecar}")
}

/// Returns the name of a job's schedule: that of its stack, shortened with a checksum if necessary.
fn schedule_name(stack: &Stack) -> String {
    match stack.stack_name() {
        name if name.len() <= SCHEDULE_NAME_LENGTH => name.to_owned(),
        name => format!("{name:.kept$}-{:.8}", super::checksum(name), kept = SCHEDULE_NAME_LENGTH - 9),
    }
}

/// Deletes the job's schedule, if the stack belongs to a Copilot job.
async fn delete_job(session: &Session, stack: &Stack) -> Result<(), Failure> {
    if output(stack, "SecurityGroups").is_some() {
        deployed::find(session, jobs::DeleteJobRequest { name: schedule_name(stack) }).await?;
    }
    Ok(())
}

fn builds(workspace: &Workspace, loaded: &Manifests) -> Result<Builds, Failure> {
    let mut all = Vec::new();
    for (index, workload) in loaded.workloads.iter().enumerate() {
        let platform =
            workload.architecture().and_then(|name| Architecture::parse(&name.to_ascii_lowercase()).ok());
        for one in &workload.builds {
            let build = Build {
                context: workspace.resolve(&one.context),
                dockerfile: Dockerfile::Path(workspace.resolve(&one.dockerfile)),
                architectures: platform.into_iter().collect(),
                flags: one.flags.clone(),
                variables: Vec::new(),
            };
            build.check().map_err(|problem| Failure::usage(format!("{}: {problem}", workload.name)))?;
            all.push((index, one.container.clone(), build));
        }
    }
    Ok(all)
}

/// Builds and pushes the images. Nothing is deployed unless every build succeeds.
async fn build(
    context: &Context,
    session: &Session,
    (builds, loaded): (Builds, &mut Manifests),
    mode: Mode,
) -> Result<Vec<Step>, Failure> {
    let mut steps = Vec::new();
    for (index, container, build) in builds {
        let name = image_name(&loaded.application, &loaded.workloads[index].name, &container);
        let built = Box::pin(image::build(context, session, &name, &build, mode)).await?;
        let architecture =
            built.architecture.map(|it| if it == Architecture::Arm64 { "ARM64" } else { "X86_64" });
        loaded.workloads[index].set_image(&container, &built.pushed.image_uri, architecture);
        let kind = if built.pushed.is_new { Kind::New } else { Kind::Unchanged };
        steps.push(Step { kind, resource: Resource::Image, name: built.pushed.repository_name });
    }
    Ok(steps)
}

// === impl Run ===

impl Run<'_> {
    /// Deploys the stacks. Workloads are deployed concurrently, and a failed workload does not block the others.
    async fn deploy(
        &self,
        shared: &DesiredStack,
        workloads: &[(&Workload, DesiredStack)],
        gone: &[Stack],
    ) -> Result<(), Failure> {
        for stack in gone {
            delete_job(&self.session, stack).await?;
        }
        self.stacks.delete_all(gone, &self.pruned).await?;
        let id = self.start(shared, BTreeMap::new()).await?;
        let environment = self.finish(shared, id).await?;
        let (mut taken, mut started) = (self.priorities(&environment).await?, Vec::new());
        for (workload, stack) in workloads {
            let parameters = self.parameters(workload, self.existing.get(&stack.name), &mut taken).await?;
            started.push((self.start(stack, parameters.clone()).await, workload, stack, parameters));
        }
        // A rejected stack gets another attempt at the end, because it may import an export of another workload.
        started.sort_by_key(|(id, ..)| id.is_err());
        let mut failures = Vec::new();
        for (id, workload, stack, parameters) in started {
            let id = if id.is_ok() { id } else { self.start(stack, parameters).await };
            let completed = async { self.complete(workload, &self.finish(stack, id?).await?).await };
            failures.extend(Box::pin(completed).await.err());
        }
        let last = failures.pop();
        for failure in &failures {
            self.context.output.failure(failure);
        }
        last.map_or(Ok(()), Err)?;
        self.context.output.note(&format!("`berth ps --cluster {}` lists the tasks.", shared.name));
        Ok(())
    }

    /// Starts creating or updating a stack. Returns its id, or `None` if it needs no change.
    async fn start(
        &self,
        stack: &DesiredStack,
        parameters: BTreeMap<String, String>,
    ) -> Result<Option<String>, Failure> {
        let known = self.existing.get(&stack.name);
        if stack.compare(known)? == Kind::Unchanged {
            return Ok(None);
        }
        self.stacks.start(stack, parameters, known).await.map(Some)
    }

    async fn finish(&self, stack: &DesiredStack, id: Option<String>) -> Result<Stack, Failure> {
        match id {
            Some(id) => self.stacks.finish(&id).await,
            None => Ok(self.existing.get(&stack.name).cloned().unwrap_or_default()),
        }
    }

    /// Returns the rule priorities that are in use on the environment's listeners.
    async fn priorities(&self, environment: &Stack) -> Result<BTreeSet<u32>, Failure> {
        let mut taken = BTreeSet::new();
        for listener in
            environment.outputs.iter().filter(|output| output.output_key().ends_with("ListenerArn"))
        {
            let request =
                DescribeRulesRequest { listener_arn: listener.output_value.clone(), ..Default::default() };
            let rules = self.session.client.call(request).await?.rules;
            taken.extend(rules.iter().filter_map(|rule| rule.priority().parse::<u32>().ok()));
        }
        Ok(taken)
    }

    /// Chooses a workload's stack parameters. A listener rule keeps its priority as long as the priority is in the
    /// range assigned to the rule. A service with auto scaling keeps its desired count.
    async fn parameters(
        &self,
        workload: &Workload,
        known: Option<&Stack>,
        taken: &mut BTreeSet<u32>,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let mut parameters = BTreeMap::new();
        let previous = known
            .filter(|known| !stack::was_never_created(known))
            .map_or(&[][..], |known| known.parameters.as_slice());
        for (name, first) in &workload.priorities {
            let mut band = *first..first + PRIORITY_RANGE_SIZE;
            let own = previous
                .iter()
                .find(|one| one.parameter_key() == name)
                .and_then(|one| one.parameter_value().parse().ok());
            let priority =
                own.filter(|own| band.contains(own)).or_else(|| band.find(|free| taken.insert(*free)));
            parameters.insert(name.clone(), priority.unwrap_or(*first).to_string());
        }
        if let Some((min, max)) = workload.range {
            let service = deployed::service(&self.session, &workload.name)
                .await?
                .filter(|service| service.status() == "ACTIVE");
            let count = service.map_or(min, |service| i64::from(service.desired_count()).clamp(min, max));
            parameters.insert("DesiredCount".to_owned(), count.to_string());
        }
        Ok(parameters)
    }

    /// Finishes a workload after its stack is deployed, with the steps that are not part of the stack.
    async fn complete(&self, workload: &Workload, stack: &Stack) -> Result<(), Failure> {
        for address in ["Url", "NetworkLoadBalancerDNS"].iter().filter_map(|key| output(stack, key)) {
            self.context.output.note(&format!("{} is published at {address}", workload.name));
        }
        match (&workload.job, self.existing.get(stack.stack_name())) {
            (Some(job), _) => self.put_job(job, stack).await,
            (None, Some(before)) => delete_job(&self.session, before).await,
            (None, None) => Ok(()),
        }
    }

    async fn put_job(&self, job: &Job, stack: &Stack) -> Result<(), Failure> {
        let task = jobs::TaskTarget {
            cluster: self.session.cluster.clone(),
            task_definition: output(stack, "TaskDefinition").unwrap_or_default().to_owned(),
            launch_type: "FARGATE".to_owned(),
            subnets: job.subnets.clone(),
            security_groups: output(stack, "SecurityGroups")
                .unwrap_or_default()
                .split(',')
                .map(str::to_owned)
                .collect(),
            ..Default::default()
        };
        let request = jobs::PutJobRequest {
            name: schedule_name(stack),
            expression: job.expression.as_deref().unwrap_or(UNUSED_EXPRESSION).to_owned(),
            description: "Copilot job".to_owned(),
            task: Some(task),
            policy: Some(jobs::RunPolicy {
                timeout_seconds: job.timeout_s,
                reruns: job.retries,
                ..Default::default()
            }),
            is_disabled: job.expression.is_none(),
            replace: true,
            ..Default::default()
        };
        let put = self.session.client.call(request).await;
        put.map(drop).map_err(|failure| Failure {
            message: format!("{}: {}", stack.stack_name(), failure.message),
            ..failure
        })
    }
}
