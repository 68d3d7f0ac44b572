//! The calls that give one service its settings, ports, domains and auto scaling. They run in one transaction.

use berth_client::deploy::scaling::CurrentScaling;
use berth_client::deploy::{deployed, ports, stopped};
use berth_client::{Context, Failure, Session, autoscale};
use berth_proto::admin::v1::{ExposeServiceRequest, ProjectService};
use berth_proto::convention::GRACE_PERIOD_SECONDS;
use berth_proto::ecs::v1 as ecs;

use crate::desired::{Desired, Requested as _};
use crate::step::{Deploy, Rollout};
use crate::{domain, placement, service};

pub(super) struct Put<'a> {
    pub context: Context,
    pub session: Session,
    pub desired: &'a Desired,
    pub service: &'a ProjectService,
    /// The ARN of its task definition.
    pub definition: &'a str,
    pub step: &'a Deploy,
}

impl Put<'_> {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let session = &self.session;
        let wanted = self.service;
        let known =
            deployed::service(session, wanted.name()).await?.filter(|known| known.status() == "ACTIVE");
        if let Some(known) = &known {
            service::check_updatable(self.desired, wanted, known)?;
        }
        let is_free = |domain: &String| !self.step.withheld_domains.contains(domain);
        domain::prepare(session, wanted, &is_free).await?;
        let attached = Box::pin(self.publish_ports(known.as_ref())).await?;
        let request = self.request(attached, known.as_ref());
        match &known {
            Some(known) => self.update(request, known).await?,
            None => drop(Box::pin(self.create(request)).await?),
        }
        domain::add_some(session, wanted, &is_free).await?;
        if !self.step.defers_routing {
            domain::put_routing(session, wanted).await?;
        }
        self.put_scaling().await
    }

    /// Returns the service's entries for the load balancers of its ports.
    async fn publish_ports(&self, known: Option<&ecs::Service>) -> Result<Vec<ecs::LoadBalancer>, Failure> {
        let name = self.service.name();
        let given = self.service.request().deployment_configuration.as_ref();
        let current = known.and_then(|known| known.deployment_configuration.as_ref());
        let strategy = given.into_iter().chain(current).find_map(|configuration| configuration.strategy);
        let request = ExposeServiceRequest {
            task_definition: self.definition.to_owned(),
            shifts_traffic: Some(
                strategy.is_some_and(|strategy| strategy != i32::from(ecs::DeploymentStrategy::Rolling)),
            ),
            keeps_obsolete: true,
            ..ports::request(&self.session, name, &self.service.ports)
        };
        let response = ports::send(&self.session, request, known).await?;
        for url in response.opened {
            self.context.reporter.note(&format!("{name} is published at {url}"));
        }
        Ok(response.load_balancers)
    }

    fn request(
        &self,
        attached: Vec<ecs::LoadBalancer>,
        known: Option<&ecs::Service>,
    ) -> ecs::CreateServiceRequest {
        let mut request = ecs::CreateServiceRequest {
            cluster: self.session.cluster(),
            task_definition: Some(self.definition.to_owned()),
            tags: service::tags(self.desired, self.service),
            ..self.service.request().clone()
        };
        request.fellow_writers.get_or_insert_default().items.extend(self.step.fellows.iter().cloned());
        let is_checked = !attached.is_empty() || !self.service.domains.is_empty();
        if is_checked && known.is_none_or(|known| known.health_check_grace_period_seconds() == 0) {
            request.health_check_grace_period_seconds.get_or_insert(GRACE_PERIOD_SECONDS);
        }
        request.load_balancers.extend(attached);
        request
    }

    async fn put_scaling(&self) -> Result<(), Failure> {
        let Some(scaling) = self.service.scaling else { return Ok(()) };
        let settings = autoscale::Settings {
            name: self.service.name().to_owned(),
            min: Some(scaling.min),
            max: Some(scaling.max),
            cpu: scaling.cpu,
            memory: scaling.memory,
            requests: scaling.requests,
        };
        settings.set(&self.context, &self.session).await.map(drop)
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

    async fn update(&self, request: ecs::CreateServiceRequest, known: &ecs::Service) -> Result<(), Failure> {
        let session = &self.session;
        let name = known.service_name();
        let mut scaled = CurrentScaling::load(session, name).await?;
        if self.service.scaling.is_some() || service::had_setting(known, "scaling") {
            scaled.reduce_to(session, self.service.scaling).await?;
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
        if moves || self.step.rollout != Rollout::AsNeeded || deployed::needs_new_deployment(known) {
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
