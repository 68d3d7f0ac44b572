//! Executes the plan of `berth apply`. It can safely be interrupted after any request, because the next plan finds the
//! remaining changes.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::admin::v1::ExposeServiceRequest;
use berth_proto::convention::GRACE_PERIOD_SECONDS;
use berth_proto::convention::primary;
use berth_proto::discovery::v1::CreateHttpNamespaceRequest;
use berth_proto::ecs::v1 as ecs;
use berth_proto::volume::v1::DescribeVolumesRequest;

use super::change::{Kind, Plan, Resource, definition_checksum};
use super::condition::Waiter;
use super::deployed::{self, CHECKSUM, OWNER, new_tag};
use super::manifest::{Condition, DesiredService, Manifest};
use super::scaling::CurrentScaling;
use super::{archive, domain, network, placement, ports, secret, service, volume};
use crate::autoscale;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::wait::WaitArgs;
use crate::wait::release::until_released;
use crate::wait::service::until_all_deployed;

struct Run<'a> {
    context: &'a Context,
    session: &'a Session,
    manifest: &'a Manifest,
    plan: Plan,
    volumes: &'a volume::VolumeArgs,
    waiter: Waiter<'a>,
}

pub async fn run(
    context: &Context,
    session: &Session,
    manifest: &Manifest,
    plan: Plan,
    wait: &WaitArgs,
    volumes: &volume::VolumeArgs,
) -> Result<Option<ecs::RunTaskRequest>, Failure> {
    let mut run = Run {
        context,
        session,
        manifest,
        plan,
        volumes,
        waiter: Waiter::new(context, session, wait.timeout),
    };
    let one_shots = manifest.services.iter().filter(|it| it.is_one_shot);
    run.waiter.one_shots = Some(one_shots.filter_map(|it| it.request.service_name.clone()).collect());
    // No task starts in a dry run, so there is nothing to wait for.
    let is_real = session.client.dry_run().is_none();
    run.prepare().await?;
    run.renew_expiry().await?;
    run.release().await?;
    let (mut met, mut deployments) = (BTreeSet::new(), BTreeMap::new());
    for wanted in run.changed() {
        for needed in wanted.depends_on.iter().filter(|_| is_real) {
            if !met.insert((&needed.service, needed.condition, needed.is_required)) {
                continue;
            }
            match run.waiter.until(&needed.service, needed.condition).await {
                Err(failure) if !needed.is_required => {
                    context.reporter.note(&format!("Optional dependency: {failure}"))
                }
                outcome => outcome?,
            }
        }
        // It comes last, because the other services are its dependencies.
        if wanted.is_one_off {
            let definition = run.plan.definition(session, wanted).await?;
            return Ok(Some(super::one_off::request(session, manifest, wanted, definition)));
        }
        let name = wanted.request.service_name();
        deployments
            .insert(name, Box::pin(run.put(wanted)).await.map_err(|failure| with_context(name, failure))?);
    }
    if !is_real {
        return Ok(None);
    }
    let mut servers = Vec::new();
    for wanted in &manifest.services {
        let name = wanted.request.service_name();
        let needs =
            || manifest.services.iter().flat_map(|one| &one.depends_on).filter(|one| one.service == name);
        let is_optional = needs().next().is_some() && needs().all(|one| !one.is_required);
        if wanted.is_one_shot && !is_optional {
            let must_exit = needs().any(|one| one.condition == Condition::Completed);
            run.waiter.until(name, if must_exit { Condition::Completed } else { Condition::Settled }).await?;
        } else if wait.wait && !wanted.is_one_shot {
            if manifest.project.is_some() {
                // Wait for the service to be healthy here. Compose services have a long health check grace period, so
                // the wait for the deployment below would not notice a failing check.
                run.waiter.until(name, Condition::Healthy).await?;
            }
            // Wait for the specific deployment that this run started. It may have been rolled back while this run was
            // waiting for another service.
            servers.push((name.to_owned(), deployments.remove(name).flatten()));
        } else if wanted.is_awaited && !wanted.is_one_shot && deployments.contains_key(name) {
            run.waiter.until(name, Condition::Started).await?;
        }
    }
    if !servers.is_empty() {
        until_all_deployed(context, session, servers, run.waiter.remaining()).await?;
    }
    Box::pin(domain::finish(context, session, manifest, wait.wait.then(|| run.waiter.remaining()))).await?;
    Ok(None)
}

/// Deletes services of a project with everything that was created for them, as `--prune` does.
pub async fn remove(
    context: &Context,
    session: &Session,
    owner: &str,
    names: &[String],
) -> Result<(), Failure> {
    let mut plan = Plan::default();
    for name in names {
        plan.add(Kind::Removed, Resource::Service, name);
    }
    let manifest = Manifest { name: owner.to_owned(), ..Manifest::default() };
    let (wait, volumes) = (WaitArgs::default(), volume::VolumeArgs::default());
    Box::pin(run(context, session, &manifest, plan, &wait, &volumes)).await.map(drop)
}

// === impl Run ===

impl Run<'_> {
    fn changed(&self) -> impl Iterator<Item = &DesiredService> {
        self.manifest
            .services
            .iter()
            .filter(|one| self.plan.changes(Resource::Service, one.request.service_name()))
    }

    /// Creates the resources that services refer to. Nothing is changed before the task definitions are known to be
    /// valid.
    async fn prepare(&mut self) -> Result<(), Failure> {
        let (session, manifest) = (self.session, self.manifest);
        if manifest.project.is_some() {
            // Check the controllers' version by calling `DescribeVolumes`. Controllers that lack this operation would
            // also ignore network aliases, restart policies and host addresses.
            session
                .client
                .call(DescribeVolumesRequest { cluster: session.cluster.clone(), ..Default::default() })
                .await?;
        }
        // Create new secrets first: registering a task definition needs permission to read its secrets, which may
        // depend on their tags.
        self.put_secrets(Kind::New).await?;
        Box::pin(archive::put(session, manifest)).await?;
        for definition in &manifest.definitions {
            let family = definition.family();
            if self.plan.changes(Resource::Definition, family) {
                let mut request = definition.clone();
                request.tags.extend([
                    new_tag(OWNER, &manifest.name),
                    new_tag(CHECKSUM, &definition_checksum(definition)),
                    new_tag(crate::owner::GENERATED, "true"),
                ]);
                let response =
                    session.client.call(request).await.map_err(|failure| with_context(family, failure))?;
                self.plan.definitions.insert(family.to_owned(), response.task_definition.unwrap_or_default());
            }
        }
        // An old archive may have expired just before a task definition named it again.
        Box::pin(archive::put(session, manifest)).await?;
        Box::pin(volume::adopt(self.context, session, manifest, &self.plan, &self.volumes.volume_host))
            .await?;
        self.put_secrets(Kind::Changed).await?;
        if let Some(name) =
            manifest.namespace.clone().filter(|name| self.plan.changes(Resource::Namespace, name))
        {
            session
                .client
                .call(CreateHttpNamespaceRequest { name: Some(name), ..Default::default() })
                .await?;
        }
        for one in manifest.networks.iter().filter(|one| self.plan.changes(Resource::Network, &one.group)) {
            network::put(session, one).await?;
        }
        Ok(())
    }

    /// Postpones the expiry of unchanged services too, so that a project's database does not expire before the rest.
    async fn renew_expiry(&self) -> Result<(), Failure> {
        let requests = || self.manifest.services.iter().map(|one| &one.request);
        let Some(seconds) = requests().find_map(|it| it.expires_in_seconds.filter(|it| *it > 0)) else {
            return Ok(());
        };
        let is_put = |known: &ecs::Service| {
            self.changed().any(|it| !it.is_one_off && it.request.service_name == known.service_name)
        };
        let names = [self.manifest.service_names(), self.manifest.inactive.clone()].concat();
        for known in deployed::named(self.session, names).await? {
            let is_own = deployed::tag(&known.tags, OWNER) == Some(&self.manifest.name);
            let given = requests().find(|it| it.service_name == known.service_name);
            // The services that this apply leaves out expire with the others.
            let is_left_out = known.expires_at.is_some()
                && self.manifest.inactive.iter().any(|it| it == known.service_name());
            let expires_in_seconds =
                given.and_then(|it| it.expires_in_seconds).or_else(|| is_left_out.then_some(seconds));
            if is_own && expires_in_seconds > Some(0) && !is_put(&known) {
                let update = ecs::UpdateServiceRequest {
                    cluster: self.session.cluster(),
                    service: known.service_name,
                    expires_in_seconds,
                    ..Default::default()
                };
                self.session.client.call(update).await?;
            }
        }
        Ok(())
    }

    async fn put_secrets(&self, kind: Kind) -> Result<(), Failure> {
        for (name, value) in &self.manifest.secrets {
            if self.plan.kind(Resource::Secret, name) == Some(kind) {
                let containers = self.manifest.definitions.iter().flat_map(|it| &it.container_definitions);
                let mut files = containers.flat_map(|it| &it.docker_options).flat_map(|it| &it.files);
                let is_version =
                    name.starts_with("compose/") && files.any(|file| file.secret_ids.contains(name));
                secret::put(self.session, name, value, is_version)
                    .await
                    .map_err(|failure| with_context(name, failure))?;
            }
        }
        Ok(())
    }

    /// Frees ports and volumes that are no longer needed, so that other services in the applied file can take them
    /// over.
    async fn release(&self) -> Result<(), Failure> {
        let session = self.session;
        let gone = || self.plan.steps.iter().filter(|step| step.kind == Kind::Removed).map(|step| &step.name);
        for name in gone() {
            let known = deployed::service(session, name).await?;
            ports::send(session, ports::request(session, name, &[]), known.as_ref()).await?;
            CurrentScaling::load(session, name).await?.reduce_to(session, None).await?;
            let request = ecs::DeleteServiceRequest {
                cluster: session.cluster(),
                service: Some(name.clone()),
                force: Some(true),
            };
            session.client.call(request).await?;
            self.context.reporter.note(&format!("Deleted service {name}."));
        }
        let changed: Vec<_> = self.changed().filter(|one| !one.is_one_off).collect();
        Box::pin(domain::release(session, &changed)).await?;
        let shared = changed.iter().any(|one| !one.domains.is_empty()).then_some(domain::PORTS);
        for wanted in changed {
            let name = wanted.request.service_name();
            let others = self.changed().filter(|other| other.request.service_name() != name);
            let taken: BTreeSet<i32> = others
                .flat_map(|other| &other.exposed)
                .map(|one| i32::from(one.at))
                .chain(shared.into_iter().flatten())
                .collect();
            if !taken.is_empty() {
                let request = ExposeServiceRequest {
                    free_ports: Vec::from_iter(taken),
                    ..ports::request(session, name, &wanted.exposed)
                };
                ports::send(session, request, deployed::service(session, name).await?.as_ref()).await?;
            }
        }
        if self.changed().next().is_some()
            && self.manifest.definitions.iter().any(|one| !one.volumes.is_empty())
        {
            for name in gone() {
                self.waiter.until_not_draining(name).await?;
            }
        }
        Ok(())
    }

    /// Creates or updates a service, and returns its primary deployment.
    async fn put(&self, desired_service: &DesiredService) -> Result<Option<ecs::Deployment>, Failure> {
        let (session, name) = (self.session, desired_service.request.service_name());
        let known = self.waiter.until_not_draining(name).await?;
        let definition = self.plan.definition(session, desired_service).await?;
        let mut request = ecs::CreateServiceRequest {
            cluster: session.cluster(),
            task_definition: definition.task_definition_arn.clone(),
            tags: service::tags(self.manifest, desired_service),
            ..desired_service.request.clone()
        };
        domain::prepare(session, desired_service).await?;
        let strategy = |it: &Option<ecs::DeploymentConfiguration>| it.as_ref()?.strategy;
        let strategy = strategy(&request.deployment_configuration)
            .or_else(|| strategy(&known.as_ref()?.deployment_configuration));
        let expose = ExposeServiceRequest {
            task_definition: definition.task_definition_arn().to_owned(),
            shifts_traffic: Some(
                strategy.is_some_and(|it| it != i32::from(ecs::DeploymentStrategy::Rolling)),
            ),
            ..ports::request(session, name, &desired_service.exposed)
        };
        let (attached, opened) = Box::pin(ports::send(session, expose, known.as_ref()))
            .await
            .map(|it| (it.load_balancers, it.opened))?;
        for url in opened {
            self.context.reporter.note(&format!("{name} is published at {url}"));
        }
        if !(attached.is_empty() && desired_service.domains.is_empty())
            && known.as_ref().is_none_or(|it| it.health_check_grace_period_seconds() == 0)
        {
            request.health_check_grace_period_seconds.get_or_insert(GRACE_PERIOD_SECONDS);
        }
        request.load_balancers.extend(attached);
        let result = match &known {
            Some(known) => self.update(desired_service, request, known).await?,
            None => Box::pin(self.create(request)).await?.service,
        };
        domain::put(session, desired_service).await?;
        if let Some(it) = desired_service.scaling {
            autoscale::Settings {
                name: name.to_owned(),
                min: Some(it.min),
                max: Some(it.max),
                cpu: it.cpu,
                memory: it.memory,
                requests: it.requests,
            }
            .set(self.context, session)
            .await?;
        }
        if let Some(service) = result.as_ref().filter(|_| session.client.dry_run().is_none()) {
            until_released(self.context, session, service, primary(service), self.waiter.remaining()).await?;
        }
        Ok(result.as_ref().and_then(primary).cloned())
    }

    /// Creates a service. A Compose service allows exec unless a policy denies that. Updates leave the setting alone, so
    /// an operator can turn it off.
    async fn create(
        &self,
        request: ecs::CreateServiceRequest,
    ) -> Result<ecs::CreateServiceResponse, Failure> {
        if self.manifest.project.is_some() {
            let with_exec =
                ecs::CreateServiceRequest { enable_execute_command: Some(true), ..request.clone() };
            match self.session.client.call(with_exec).await {
                Err(failure) if failure.is("AccessDeniedException") => {}
                result => return result,
            }
        }
        self.session.client.call(request).await
    }

    async fn update(
        &self,
        desired_service: &DesiredService,
        request: ecs::CreateServiceRequest,
        known: &ecs::Service,
    ) -> Result<Option<ecs::Service>, Failure> {
        let (session, name) = (self.session, known.service_name());
        let mut scaled = CurrentScaling::load(session, name).await?;
        if desired_service.scaling.is_some() || service::had_setting(known, "scaling") {
            scaled.reduce_to(session, desired_service.scaling).await?;
        } else if scaled.is_enabled() {
            self.context.reporter.note(&format!(
                "{name} keeps its auto scaling. `berth service autoscale {name} --off` removes it."
            ));
        }
        let mut update = service::update(&request, known)?;
        update.replace_volumes.clone_from(&self.volumes.replace_volume);
        if scaled.is_enabled() {
            update.desired_count = None;
        }
        if super::stopped::is_stopped(known) && update.desired_count.is_none() {
            update.desired_count = super::stopped::former_count(known).or(request.desired_count);
        }
        let moves = service::changes_capacity(&request, known);
        if moves || self.plan.restarted.contains(name) || service::needs_new_deployment(known) {
            update.force_new_deployment = Some(true);
        }
        let updated = session.client.call(update).await?.service;
        placement::reset_priority(session, &request, known).await?;
        if self.manifest.project.is_some() {
            placement::resume_rebalancing(session, &request, known).await?;
        }
        session
            .client
            .call(ecs::TagResourceRequest { resource_arn: known.service_arn.clone(), tags: request.tags })
            .await?;
        super::stopped::clear(session, known).await?;
        Ok(updated)
    }
}

fn with_context(name: &str, failure: Failure) -> Failure {
    Failure { message: format!("{name}: {}", failure.message), ..failure }
}
