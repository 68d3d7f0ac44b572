//! Converts a Copilot workspace as Copilot does, to a stack for the environment and one for each service or job. It builds
//! the images, and submits the stacks as one release.

use std::collections::{BTreeMap, BTreeSet};

use berth_client::deploy::submit::{self, Until};
use berth_client::stack::copilot::identity;
use berth_client::stack::{self, DesiredStack, Stacks, output};
use berth_proto::admin::v1 as pb;
use berth_proto::cloudformation::v1::Stack;
use serde_json::{Value, json};

use super::Apply;
use super::change::{Kind, Resource, Step};
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::image::{self, Architecture, Build, Dockerfile, Mode};

mod delete;
mod references;
mod template;
mod workspace;

use template::{ADDONS_STACK, PRIORITY_RANGE_SIZE, Scheme, Target, Workload};
use workspace::Manifests;
pub(super) use workspace::Workspace;

/// The name of the stack output that marks an environment as deployed from a manifest.
const FROM_MANIFEST: &str = "FromManifest";

type StacksByName = BTreeMap<String, Stack>;
/// The images to build, each with the index of its workload and the name of its container.
type Builds = Vec<(usize, String, Build)>;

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
    Box::pin(deploy(options, context, &session, workspace, (builds, &mut loaded))).await?;
    Ok(Exit::Success)
}

async fn deploy(
    options: &Apply,
    context: &Context,
    session: &Session,
    workspace: &Workspace,
    (builds, loaded): (Builds, &mut Manifests),
) -> Result<(), Failure> {
    let (environment, _) = identity(&loaded.application, &loaded.environment_name, "");
    let (own, timeout) = (super::deployed::limited_to(session, &[&environment]), options.wait.timeout);
    let stacks = Stacks::new(context, &own, timeout);
    let mut existing = stacks.all().await?;
    let desired = desired_stacks(context, loaded, &existing)?;
    desired[0].check_credentials(context)?;
    for note in references::check(session, &desired, &existing).await? {
        context.output.note(&note);
    }
    let release_options = pb::ReleaseOptions {
        prune: options.prune,
        ..submit::options(Some(workspace.root()), timeout, false)
    };
    let request = |loaded: &Manifests, existing: &StacksByName, plan_only| {
        content(loaded, existing, options.delete_data).map(|stacks| pb::DeployProjectRequest {
            cluster: desired[0].name.clone(),
            project: format!("copilot/{}", loaded.application),
            content: Some(pb::ProjectContent { stacks: Some(stacks), ..Default::default() }),
            options: Some(release_options.clone()),
            plan_only,
            ..Default::default()
        })
    };
    let mut steps = Vec::new();
    if !builds.is_empty() {
        // This finds what would stop the deployment, before anything is built.
        submit::send(session, request(loaded, &existing, true)?).await?;
        let mode = if options.dry_run { Mode::DryRun } else { Mode::Push };
        steps = build(context, session, (builds, loaded), mode).await?;
        existing = stacks.all().await?;
    }
    let response = submit::send(session, request(loaded, &existing, options.dry_run)?).await?;
    steps.extend(submit::steps(&response));
    let preview = super::Preview { steps: &steps, notes: &response.notes, unsent: &[] };
    super::show_release(context, preview, &response, super::Detail::of(options.dry_run))?;
    let Some(release) = response.release else { return Ok(()) };
    let release = submit::follow(context, session, release, Until::Stable, timeout).await?;
    let deployed = stacks.all().await?;
    for (workload, stack) in loaded.workloads.iter().zip(&desired[1..]) {
        for address in
            ["Url", "NetworkLoadBalancerDNS"].iter().filter_map(|key| output(deployed.get(&stack.name)?, key))
        {
            context.output.note(&format!("{} is published at {address}", workload.name));
        }
    }
    context.output.note(&format!("`berth ps --cluster {}` lists the tasks.", release.cluster));
    Ok(())
}

fn check_options(options: &Apply, workspace: &Workspace) -> Result<(), Failure> {
    options.check_for_stacks("a Copilot workspace")?;
    if (options.prune || options.delete) && !workspace.selects_all() {
        let flag = if options.prune { "--prune" } else { "--delete" };
        return Err(Failure::usage(format!("{flag} needs the whole workspace, not single manifests")));
    }
    Ok(())
}

fn content(
    manifests: &Manifests,
    existing: &StacksByName,
    delete_data: bool,
) -> Result<pb::ProjectStacks, Failure> {
    let templates = |stack: DesiredStack| pb::ProjectStack {
        template: stack.template.to_string(),
        addons: stack.nested.map(|it| it.to_string()).unwrap_or_default(),
        ..Default::default()
    };
    let priority = |(parameter, first): &(String, u32)| pb::StackParameterRange {
        parameter: parameter.clone(),
        min: i64::from(*first),
        max: i64::from(first + PRIORITY_RANGE_SIZE - 1),
    };
    let workload = |one: &Workload| pb::ProjectStack {
        workload: one.name.clone(),
        priorities: one.priorities.iter().map(priority).collect(),
        desired_count: one.range.map(|(min, max)| pb::StackParameterRange {
            parameter: "DesiredCount".to_owned(),
            min,
            max,
        }),
        job: one.job.clone().map(|job| pb::StackJob {
            expression: job.expression,
            timeout_seconds: job.timeout_s,
            retries: job.retries,
            subnets: job.subnets,
        }),
        ..templates(desired_stack(manifests, one))
    };
    Ok(pb::ProjectStacks {
        application: manifests.application.clone(),
        environment: manifests.environment_name.clone(),
        shared: Some(templates(environment(manifests, existing)?.0)),
        workloads: manifests.workloads.iter().map(workload).collect(),
        delete_data,
    })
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
    let (name, tags) = identity(target.application, target.environment, "");
    let has = |key: &str| stacks_by_name.get(&name).is_some_and(|stack| output(stack, key).is_some());
    if has(FROM_MANIFEST) && !manifests.has_environment {
        let message = format!(
            "the environment {} was deployed from a manifest that this workspace lacks",
            manifests.environment_name
        );
        return Err(Failure::rejected(message).hint("copy it to copilot/environments"));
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
    Ok((DesiredStack { nested, ..DesiredStack::new(name, template, tags, "") }, notes))
}

fn desired_stack(manifests: &Manifests, workload: &Workload) -> DesiredStack {
    let (name, tags) = identity(&manifests.application, &manifests.environment_name, &workload.name);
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
