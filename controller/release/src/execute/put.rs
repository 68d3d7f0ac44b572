//! The calls that give one service its settings, ports, domains and auto scaling. They run in one transaction.

use berth_client::deploy::scaling::CurrentScaling;
use berth_client::deploy::{deployed, ports, stopped};
use berth_client::{Context, Failure, Session, autoscale};
use berth_proto::admin::v1::{ExposeServiceRequest, ProjectService};
use berth_proto::convention::GRACE_PERIOD_SECONDS;
use berth_proto::ecs::v1 as ecs;

use crate::desired::{Desired, Requested as _};
use crate::plan::Plan;
use crate::{domain, placement, service};

pub(super) struct Put<'a> {
    pub context: Context,
    pub session: Session,
    pub desired: &'a Desired,
    pub plan: &'a Plan,
}

impl Put<'_> {
    pub(super) async fn run(self, desired_service: &ProjectService) -> Result<(), Failure> {
        let (session, name) = (&self.session, desired_service.name());
        let known = deployed::service(session, name).await?.filter(|it| it.status() == "ACTIVE");
        if let Some(known) = &known {
            service::check_updatable(self.desired, desired_service, known)?;
        }
        let definition = &self.plan.definitions[desired_service.request().task_definition()];
        let mut request = ecs::CreateServiceRequest {
            cluster: session.cluster(),
            task_definition: definition.task_definition_arn.clone(),
            tags: service::tags(self.desired, desired_service),
            ..desired_service.request().clone()
        };
        request.fellow_writers.get_or_insert_default().items.extend(self.plan.fellow_writers(name));
        domain::prepare(session, desired_service).await?;
        let strategy = |it: &Option<ecs::DeploymentConfiguration>| it.as_ref()?.strategy;
        let strategy = strategy(&request.deployment_configuration)
            .or_else(|| strategy(&known.as_ref()?.deployment_configuration));
        let expose = ExposeServiceRequest {
            task_definition: definition.task_definition_arn().to_owned(),
            shifts_traffic: Some(
                strategy.is_some_and(|it| it != i32::from(ecs::DeploymentStrategy::Rolling)),
            ),
            ..ports::request(session, name, &desired_service.ports)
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
        match &known {
            Some(known) => self.update(desired_service, request, known).await?,
            None => drop(Box::pin(self.create(request)).await?),
        }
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
            .set(&self.context, session)
            .await?;
        }
        Ok(())
    }

    /// Creates a service. A Compose service allows exec unless a policy denies that. Updates leave the setting alone, so
    /// an operator can turn it off.
    async fn create(
        &self,
        request: ecs::CreateServiceRequest,
    ) -> Result<ecs::CreateServiceResponse, Failure> {
        if self.desired.compose_project().is_some() {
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
        desired_service: &ProjectService,
        request: ecs::CreateServiceRequest,
        known: &ecs::Service,
    ) -> Result<(), Failure> {
        let (session, name) = (&self.session, known.service_name());
        let mut scaled = CurrentScaling::load(session, name).await?;
        if desired_service.scaling.is_some() || service::had_setting(known, "scaling") {
            scaled.reduce_to(session, desired_service.scaling).await?;
        } else if scaled.is_enabled() {
            self.context.reporter.note(&format!(
                "{name} keeps its auto scaling. `berth service autoscale {name} --off` removes it."
            ));
        }
        let mut update = service::update(&request, known)?;
        update.replace_volumes.clone_from(&self.desired.options.replace_volumes);
        if scaled.is_enabled() {
            update.desired_count = None;
        }
        if stopped::is_stopped(known) && update.desired_count.is_none() {
            update.desired_count = stopped::former_count(known).or(request.desired_count);
        }
        let moves = service::changes_capacity(&request, known);
        if moves || self.plan.forced.contains(name) || deployed::needs_new_deployment(known) {
            update.force_new_deployment = Some(true);
        }
        session.client.call(update).await?;
        placement::reset_priority(session, &request, known).await?;
        if self.desired.compose_project().is_some() {
            placement::resume_rebalancing(session, &request, known).await?;
        }
        session
            .client
            .call(ecs::TagResourceRequest { resource_arn: known.service_arn.clone(), tags: request.tags })
            .await?;
        stopped::clear(session, known).await
    }
}
