//! Deploys a Copilot workspace as Copilot does: a stack for the environment, then one for each service or job.
//!
//! A run can safely be interrupted after any request. The next run waits for the stacks that are in progress, and
//! deploys the remaining differences.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::cloudformation::v1::Stack;
use berth_proto::elb::v2::DescribeRulesRequest;
use berth_proto::jobs::v1 as jobs;
use serde_json::Value;

use super::change::{Kind, Resource, Step};
use super::{Apply, deployed};
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::image::{self, Architecture, Build, Dockerfile, Mode};

mod stack;
mod template;
mod workspace;

use stack::{DesiredStack, Stacks, output, tag};
use template::{
    APPLICATION_TAG, ENVIRONMENT_TAG, Job, PRIORITY_RANGE_SIZE, SERVICE_TAG, Scheme, Target, Workload,
};
use workspace::Manifests;
pub(super) use workspace::Workspace;

/// The name of the stack output that marks an environment as deployed from a manifest.
const FROM_MANIFEST: &str = "FromManifest";
/// The placeholder expression of a disabled schedule.
const UNUSED_EXPRESSION: &str = "rate(1 day)";

type StacksByName = BTreeMap<String, Stack>;

/// One run that deploys a Copilot workspace to an environment.
struct Run<'a> {
    context: &'a Context,
    /// The API session, with the environment's cluster selected.
    session: Session,
    stacks: Stacks<'a>,
    existing: StacksByName,
}

pub(super) async fn run(options: &Apply, context: &Context, workspace: &Workspace) -> Result<Exit, Failure> {
    check_options(options, workspace)?;
    let mut loaded = workspace.load(options.name.as_deref(), options.env.as_deref())?;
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
        let all = [environment(&loaded, &StacksByName::new())?]
            .into_iter()
            .chain(loaded.workloads.iter().map(|one| desired_stack(&loaded, one)));
        return super::print(context, &all.map(|stack| (stack.name, stack.template)).collect::<Value>());
    }
    let session = context.connect()?;
    let mode = if options.dry_run { Mode::DryRun } else { Mode::Push };
    let mut steps = build(context, &session, (workspace, &mut loaded), mode).await?;
    let stacks = Stacks::new(context, &session, options.wait.timeout);
    let is_own = |stack: &&Stack| tags(&loaded).iter().all(|(key, value)| tag(stack, key) == Some(value));
    let mut existing = stacks.all().await?;
    if !options.dry_run && existing.values().filter(is_own).any(stack::is_busy) {
        for busy in existing.values().filter(is_own).filter(|stack| stack::is_busy(stack)) {
            stacks.wait_until_idle(busy.stack_id()).await?;
        }
        existing = stacks.all().await?;
    }
    let shared = environment(&loaded, &existing)?;
    let workloads: Vec<(&Workload, DesiredStack)> =
        loaded.workloads.iter().map(|one| (one, desired_stack(&loaded, one))).collect();
    let is_gone = |stack: &&Stack| {
        tag(stack, SERVICE_TAG).is_some_and(|name| workloads.iter().all(|(one, _)| one.name != name))
    };
    let gone: Vec<Stack> =
        existing.values().filter(is_own).filter(is_gone).filter(|_| options.prune).cloned().collect();
    let step = |kind, name: &str| Step { kind, resource: Resource::Stack, name: name.to_owned() };
    for stack in [&shared].into_iter().chain(workloads.iter().map(|(_, stack)| stack)) {
        steps.push(step(stack.compare(existing.get(&stack.name))?, &stack.name));
    }
    steps.extend(gone.iter().map(|stack| step(Kind::Removed, stack.stack_name())));
    super::show(context, &steps, &[])?;
    if !options.dry_run {
        let run = Run { context, session: session.in_cluster(&shared.name), stacks, existing };
        Box::pin(run.deploy(&shared, &workloads, &gone)).await?;
    }
    Ok(Exit::Success)
}

fn check_options(options: &Apply, workspace: &Workspace) -> Result<(), Failure> {
    let given = [
        (!options.compose_profile.is_empty(), "--compose-profile"),
        (!options.env_file.is_empty(), "--env-file"),
        (!options.capacity_provider.is_empty(), "--capacity-provider"),
        (options.no_build, "--no-build"),
    ];
    if let Some((_, flag)) = given.iter().find(|(is_given, _)| *is_given) {
        return Err(Failure::usage(format!("{flag} is not supported for a Copilot workspace")));
    }
    if options.prune && !workspace.selects_all() {
        return Err(Failure::usage("--prune needs the whole workspace, not single manifests"));
    }
    Ok(())
}

fn tags(manifests: &Manifests) -> Vec<(&'static str, String)> {
    vec![
        (APPLICATION_TAG, manifests.application.clone()),
        (ENVIRONMENT_TAG, manifests.environment_name.clone()),
    ]
}

/// Returns the desired stack of the environment. Existing load balancers are retained, because workloads of other
/// workspaces may use them.
fn environment(manifests: &Manifests, stacks_by_name: &StacksByName) -> Result<DesiredStack, Failure> {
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
    if manifests.has_environment {
        template["Outputs"][FROM_MANIFEST]["Value"] = "true".into();
    }
    Ok(DesiredStack::new(name, template, tags(manifests), ""))
}

fn desired_stack(manifests: &Manifests, workload: &Workload) -> DesiredStack {
    let name = format!("{}-{}-{}", manifests.application, manifests.environment_name, workload.name);
    let tags = [tags(manifests), vec![(SERVICE_TAG, workload.name.clone())]].concat();
    DesiredStack::new(
        name,
        workload.template.clone(),
        tags,
        &format!("{:?} {:?}", workload.job, workload.priorities),
    )
}

/// Builds and pushes the images. Nothing is deployed unless every build succeeds.
async fn build(
    context: &Context,
    session: &Session,
    (workspace, loaded): (&Workspace, &mut Manifests),
    mode: Mode,
) -> Result<Vec<Step>, Failure> {
    let mut all = Vec::new();
    for (index, workload) in loaded.workloads.iter().enumerate() {
        let platform =
            workload.architecture().and_then(|name| Architecture::parse(&name.to_ascii_lowercase()).ok());
        for one in &workload.builds {
            let build = Build {
                context: workspace.root().join(&one.context),
                dockerfile: Dockerfile::Path(workspace.root().join(&one.dockerfile)),
                architectures: platform.into_iter().collect(),
                flags: one.flags.clone(),
                variables: Vec::new(),
            };
            build.check().map_err(|problem| Failure::usage(format!("{}: {problem}", workload.name)))?;
            let sidecar =
                if one.container == workload.name { String::new() } else { format!("-{}", one.container) };
            all.push((
                index,
                one.container.clone(),
                format!("{}-{}{sidecar}", loaded.application, workload.name),
                build,
            ));
        }
    }
    let mut steps = Vec::new();
    for (index, container, name, build) in all {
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
            self.delete_job(stack).await?;
            self.stacks.delete(stack).await?;
        }
        let id = self.start(shared, BTreeMap::new()).await?;
        let environment = self.finish(shared, id).await?;
        let (mut taken, mut started) = (self.priorities(&environment).await?, Vec::new());
        for (workload, stack) in workloads {
            let parameters = self.parameters(workload, self.existing.get(&stack.name), &mut taken).await?;
            started.push(self.start(stack, parameters).await);
        }
        let mut failures = Vec::new();
        for ((workload, stack), id) in workloads.iter().zip(started) {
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
            (None, Some(before)) => self.delete_job(before).await,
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
            name: stack.stack_name().to_owned(),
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

    /// Deletes the job's schedule, if the stack belongs to a Copilot job.
    async fn delete_job(&self, stack: &Stack) -> Result<(), Failure> {
        if output(stack, "SecurityGroups").is_some() {
            deployed::find(&self.session, jobs::DeleteJobRequest { name: stack.stack_name().to_owned() })
                .await?;
        }
        Ok(())
    }
}
