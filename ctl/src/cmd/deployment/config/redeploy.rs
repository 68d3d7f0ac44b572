//! `--deploy` of `berth secret put` and `berth parameter put`: deploys the services that use a changed value, in all
//! clusters of the region. One service's failure does not keep the value from the others.

use std::time::Duration;

use berth_proto::convention::{pinned, secret_name};
use berth_proto::ecs::v1 as ecs;
use clap::Args;
use tokio::time::Instant;

use super::Rollout;
use crate::api;
use crate::cmd::deployment::conflict::should_repeat;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::names::short;

/// Options for deploying a changed value
#[derive(Debug, Args)]
pub(crate) struct Redeploy {
    /// Deploy the services that use it, so that they get the new value
    #[arg(long)]
    deploy: bool,
    #[command(flatten)]
    rollout: Rollout,
}

/// What has a new value.
#[derive(Clone, Copy)]
pub(crate) enum Changed<'a> {
    Secret { name: &'a str, arn: &'a str, version: &'a str },
    Parameter(&'a str),
}

// === impl Redeploy ===

impl Redeploy {
    pub(crate) async fn run(&self, context: &Context, changed: Changed<'_>) -> Result<(), Failure> {
        if !self.deploy {
            return Ok(());
        }
        let (mut started, mut failures) = (Vec::new(), Vec::new());
        for (session, service) in services(context).await? {
            let name = format!("{}/{}", session.cluster, service.service_name());
            match Box::pin(deploy(&session, service, changed)).await {
                Ok(None) => {}
                Ok(Some(updated)) => {
                    context.output.note(&format!("Deploying {name}."));
                    started.push((name, session, updated));
                }
                Err(failure) => failures.push((name, failure)),
            }
        }
        if started.is_empty() && failures.is_empty() {
            context.output.note("No service uses its current version.");
        }
        let began = Instant::now();
        for (name, session, service) in started {
            let timeout = self.rollout.timeout.saturating_sub(Duration::from_secs(began.elapsed().as_secs()));
            let rollout = Rollout { timeout, ..self.rollout };
            failures
                .extend(Box::pin(rollout.wait(context, &session, &service)).await.err().map(|it| (name, it)));
        }
        let lines: Vec<String> =
            failures.iter().map(|(name, failure)| format!("{name}: {}", failure.message)).collect();
        let message =
            format!("the value is stored, but these services may not have it:\n  {}", lines.join("\n  "));
        failures.pop().map_or(Ok(()), |(_, failure)| Err(Failure { message, ..failure }))
    }
}

async fn services(context: &Context) -> Result<Vec<(Session, ecs::Service)>, Failure> {
    let (home, mut all) = (context.connect()?, Vec::new());
    for cluster in api::list_all(&home.client, ecs::ListClustersRequest::default()).await? {
        let session = || home.in_cluster(short(&cluster));
        match api::service_arns(&session()).await {
            Err(failure)
                if failure.is("AccessDeniedException") && short(&cluster) != short(&home.cluster) =>
            {
                context.output.note(&format!(
                    "Skipped cluster {}: this key cannot list its services.",
                    short(&cluster)
                ));
            }
            arns => all.extend(
                api::services(&session(), &arns?).await?.services.into_iter().map(|it| (session(), it)),
            ),
        }
    }
    Ok(all)
}

/// Starts a deployment if the service uses the value, and returns the updated service.
async fn deploy(
    session: &Session,
    mut service: ecs::Service,
    changed: Changed<'_>,
) -> Result<Option<ecs::Service>, Failure> {
    let (name, mut conflicts) = ([service.service_name().to_owned()], 0);
    loop {
        match Box::pin(attempt(session, &service, changed)).await {
            Err(failure) if should_repeat(&failure, &mut conflicts) => {
                service = api::services(session, &name).await?.services.pop().unwrap_or_default();
            }
            result => return result,
        }
    }
}

async fn attempt(
    session: &Session,
    service: &ecs::Service,
    changed: Changed<'_>,
) -> Result<Option<ecs::Service>, Failure> {
    let of_sets = service.task_sets.iter().map(ecs::TaskSet::task_definition);
    let Some(arn) = [service.task_definition()].into_iter().chain(of_sets).find(|it| !it.is_empty()) else {
        return Ok(None);
    };
    let before = api::definition_copy(session, arn).await?;
    let mut after = before.clone();
    if let Changed::Secret { name, arn, version } = changed {
        // Only the versions that `--secret` chose are moved. A user who names a version of another secret means it.
        for own in after.container_definitions.iter_mut().flat_map(|it| &mut it.secrets) {
            if secret_name(short(&session.cluster), service.service_name(), own.name()) == name
                && own.value_from().starts_with(&pinned(arn, ""))
            {
                own.value_from = Some(pinned(arn, version));
            }
        }
    }
    let region = arn.split(':').nth(3).unwrap_or_default();
    let task_definition = if after != before {
        session.client.call(after).await?.task_definition.and_then(|it| it.task_definition_arn)
    } else if before.container_definitions.iter().any(|it| changed.is_used_by(it, region)) {
        None
    } else {
        return Ok(None);
    };
    let request = ecs::UpdateServiceRequest {
        cluster: session.cluster(),
        service: service.service_name.clone(),
        expected_generation: service.generation.filter(|_| task_definition.is_some()),
        task_definition,
        force_new_deployment: Some(true),
        ..Default::default()
    };
    Ok(session.client.call(request).await?.service)
}

// === impl Changed ===

impl Changed<'_> {
    /// Returns whether a new container would read the current version.
    pub(super) fn is_used_by(self, container: &ecs::ContainerDefinition, region: &str) -> bool {
        let options = container.log_configuration.iter().flat_map(|it| &it.secret_options);
        let values = container.secrets.iter().chain(options).map(ecs::Secret::value_from);
        let mut values = values.chain(container.environment_files.iter().map(ecs::EnvironmentFile::value));
        match self {
            Self::Parameter(name) => values.any(|it| is_parameter(it, name, region)),
            Self::Secret { name, arn, .. } => {
                let files = container.docker_options.iter().flat_map(|it| &it.files);
                let registry = container.repository_credentials.iter().map(|it| it.credentials_parameter());
                let mut ids = files.flat_map(|it| &it.secret_ids).map(String::as_str).chain(registry);
                values.any(|it| is_secret(it, arn)) || ids.any(|it| it == name || is_secret(it, arn))
            }
        }
    }
}

/// Matches `ARN[:JSON-KEY[:STAGE[:VERSION]]]`, in which the ARN may lack its random suffix.
fn is_secret(reference: &str, arn: &str) -> bool {
    let bare = arn.rsplit_once('-').map_or(arn, |(bare, _)| bare);
    [arn, bare].into_iter().filter_map(|it| reference.strip_prefix(it)).any(|rest| {
        let parts: Vec<&str> = rest.split(':').chain([""; 3]).collect();
        matches!(parts[..], ["", _, "" | "AWSCURRENT", "", ..])
    })
}

fn is_parameter(reference: &str, name: &str, region: &str) -> bool {
    let name = name.trim_start_matches('/');
    match reference.splitn(6, ':').collect::<Vec<_>>()[..] {
        ["arn", _, "ssm", its_region, _, rest] => {
            its_region == region
                && rest.strip_prefix("parameter/").map(|it| it.trim_start_matches('/')) == Some(name)
        }
        ["arn", _, "s3", _, _, object] => name.strip_prefix("s3/") == Some(object),
        _ => reference.trim_start_matches('/') == name,
    }
}
