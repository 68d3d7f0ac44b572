//! `berth apply --delete`: deletes a Copilot environment. It goes by what is deployed, so the manifests may be invalid.

use std::collections::BTreeSet;

use berth_client::stack::copilot::{delete_job, schedule_name};
use berth_client::stack::{Data, Stacks, deployed_template, output, tag};
use berth_proto::admin::v1::{CancelReleaseRequest, ListReleasesRequest};
use berth_proto::cloudformation::v1::Stack;
use berth_proto::ecr::v1 as ecr;
use berth_proto::ecs::v1 as ecs;

use super::template::{APPLICATION_TAG, ENVIRONMENT_TAG, SERVICE_TAG, containers};
use super::{Workspace, image_name};
use crate::cmd::deployment::apply::change::{Kind, Resource, Step};
use crate::cmd::deployment::apply::{Apply, deployed, show};
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::{api, image};

pub(super) async fn run(options: &Apply, context: &Context, workspace: &Workspace) -> Result<Exit, Failure> {
    let application = workspace.application(options.name.as_deref())?;
    let environment =
        options.env.as_deref().ok_or_else(|| Failure::usage("--delete needs the environment in --env"))?;
    let session = context.connect()?;
    let stacks = Stacks::new(context, &session, options.wait.timeout);
    let is_related =
        |stack: &Stack| stack.parent_id.is_none() && tag(stack, APPLICATION_TAG) == Some(&application);
    let related = stacks.all().await?.into_values().filter(is_related);
    let (own, others): (Vec<_>, Vec<_>) =
        related.partition(|stack| tag(stack, ENVIRONMENT_TAG) == Some(environment));
    let data = Data::of_deleted(&session, &own).await?;
    let mut notes = data.confirm(options.delete_data)?;
    notes.extend(own.first().map(|_| "The workloads' logs are deleted with their stacks.".to_owned()));

    let mut names = image_names(&session, &application, &own).await?;
    // The workspace also knows the images of an earlier run that failed or was interrupted.
    for workload in workspace.load(options).iter().flat_map(|loaded| &loaded.workloads) {
        names.extend(
            workload.builds.iter().map(|build| image_name(&application, &workload.name, &build.container)),
        );
    }
    let (cluster, mut repositories) = (format!("{application}-{environment}"), Vec::new());
    for name in names.difference(&image_names(&session, &application, &others).await?) {
        let name = image::name::of_service(&session.cluster, name);
        match is_needed(&session, &name, (&cluster, &own)).await? {
            Some(true) => {
                notes.push(format!("The repository {name} stays, because it has tagged or used images."))
            }
            Some(false) => repositories.push(name),
            None => {}
        }
    }
    let (workloads, shared): (Vec<_>, Vec<_>) =
        own.into_iter().partition(|stack| tag(stack, SERVICE_TAG).is_some());
    let step = |resource, name: &str| Step { kind: Kind::Removed, resource, name: name.to_owned() };
    let mut steps: Vec<_> =
        workloads.iter().chain(&shared).map(|stack| step(Resource::Stack, stack.stack_name())).collect();
    steps.extend(repositories.iter().map(|name| step(Resource::Image, name)));
    show(context, &steps, &notes, &[])?;
    if options.dry_run {
        return Ok(Exit::Success);
    }
    cancel_releases(&session, cluster.clone(), format!("copilot/{application}")).await?;
    for job in workloads.iter().filter(|stack| output(stack, "SecurityGroups").is_some()) {
        delete_job(&session, job).await?;
        stop_tasks(&session.in_cluster(&cluster), job.stack_name()).await?;
    }
    stacks.delete_all(&workloads, &data).await?;
    stacks.delete_all(&shared, &data).await?;
    for name in repositories {
        let request = ecr::DeleteRepositoryRequest {
            repository_name: Some(name),
            force: Some(true),
            ..Default::default()
        };
        deployed::find(&session, request).await?;
    }
    Ok(Exit::Success)
}

/// Cancels the unfinished releases of a project, which would create its stacks again. Older controllers have none.
async fn cancel_releases(session: &Session, cluster: String, project: String) -> Result<(), Failure> {
    let request = ListReleasesRequest { cluster: cluster.clone(), project: project.clone() };
    let releases = match session.client.call(request).await {
        Err(failure) if deployed::is_unavailable(&failure) => return Ok(()),
        listed => listed?.releases,
    };
    if releases.iter().any(|it| it.finished_at.is_none()) {
        session.client.call(CancelReleaseRequest { cluster, project, release: 0 }).await?;
    }
    Ok(())
}

/// Returns the names of the images that were built for these stacks.
async fn image_names(
    session: &Session,
    application: &str,
    stacks: &[Stack],
) -> Result<BTreeSet<String>, Failure> {
    let mut names = BTreeSet::new();
    for stack in stacks {
        let Some(workload) = tag(stack, SERVICE_TAG) else { continue };
        for container in containers(&mut deployed_template(session, stack.stack_id()).await?) {
            let name = image_name(application, workload, container["Name"].as_str().unwrap_or_default());
            let built = format!("/{}@", image::name::of_service(&session.cluster, &name));
            names.extend(container["Image"].as_str().filter(|image| image.contains(&built)).map(|_| name));
        }
    }
    Ok(names)
}

/// Returns whether someone has tagged a repository's images or uses them elsewhere, or `None` if it does not exist.
async fn is_needed(
    session: &Session,
    name: &str,
    (cluster, own): (&str, &[Stack]),
) -> Result<Option<bool>, Failure> {
    let request = ecr::DescribeImagesRequest { repository_name: Some(name.to_owned()), ..Default::default() };
    let images = match api::list_all(&session.client, request).await {
        Err(failure) if failure.is("RepositoryNotFoundException") => return Ok(None),
        images => images?,
    };
    let is_own = |user: &ecr::ImageUser| {
        user.cluster() == cluster
            || own.iter().any(|stack| schedule_name(stack) == crate::names::short(user.schedule()))
    };
    Ok(Some(
        images
            .iter()
            .any(|one| one.image_tags.iter().any(|tag| tag != "latest") || !one.used_by.iter().all(is_own)),
    ))
}

/// Stops the runs of a job, which would keep its cluster from being deleted.
async fn stop_tasks(session: &Session, family: &str) -> Result<(), Failure> {
    let request = ecs::ListTasksRequest {
        cluster: session.cluster(),
        family: Some(family.to_owned()),
        ..Default::default()
    };
    for task in api::list_all(&session.client, request).await? {
        session
            .client
            .call(ecs::StopTaskRequest { cluster: session.cluster(), task: Some(task), ..Default::default() })
            .await?;
    }
    Ok(())
}
