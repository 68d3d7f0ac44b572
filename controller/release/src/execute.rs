//! Makes the calls of each step of a plan. It can be interrupted after any call, because the next plan has what remains.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_client::deploy::condition::Waiter;
use berth_client::deploy::deployed::{self, CHECKSUM, OWNER, definition_checksum, new_tag};
use berth_client::deploy::{archive, ports, stopped};
use berth_client::{Failure, Session};
use berth_proto::admin::v1::{ExposeServiceRequest, ProjectService, ServiceGoal};
use berth_proto::discovery::v1::CreateHttpNamespaceRequest;
use berth_proto::ecs::v1 as ecs;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::{Instant, sleep};

use self::put::Put;
use crate::desired::{Desired, Requested as _};
use crate::journal::{FOREVER, Purpose, Run, Wait};
use crate::plan::Plan;
use crate::step::{Deploy, Step};
use crate::{domain, express, network, secret, stacks, volume};

mod put;

/// How many services are checked at once.
const CONCURRENT_CHECKS: usize = 8;
/// A registry that cannot be reached gets this long, and is asked at this interval.
const REGISTRY_PATIENCE: Duration = Duration::from_secs(20);
const REGISTRY_PAUSE: Duration = Duration::from_secs(4);

struct Executor<'a> {
    run: &'a Run<'a>,
    session: &'a Session,
    desired: &'a Desired,
    services: BTreeMap<&'a str, &'a ProjectService>,
    /// The task definition of each service, once it is registered.
    definitions: BTreeMap<String, ecs::TaskDefinition>,
    waiter: Waiter<'a>,
}

/// Carries out a plan. After an interruption, call this again with a new plan.
pub async fn run(run: &Run<'_>, desired: &Desired, plan: Plan) -> Result<(), Failure> {
    let mut executor = Executor {
        run,
        session: run.session,
        desired,
        services: desired.content.services.iter().map(|service| (service.name(), service)).collect(),
        definitions: BTreeMap::new(),
        waiter: Waiter::new(run.context, run.session, FOREVER).among(&desired.goals()),
    };
    for (service, definition) in plan.changes.definitions {
        executor.assign(service, definition);
    }
    for (_, step) in &plan.steps {
        Box::pin(executor.execute(step)).await?;
    }
    Ok(())
}

// === impl Executor ===

impl<'a> Executor<'a> {
    async fn execute(&mut self, step: &Step) -> Result<(), Failure> {
        match step {
            Step::CreateSecret { name } | Step::UpdateSecret { name } => {
                secret::put(self.session, self.desired, name).await.map_err(|failure| about(name, failure))
            }
            Step::RequireFiles => self.require_files().await,
            Step::Register { family, services } => self.register(family, services).await,
            Step::LookUp { service } => self.look_up(service).await,
            Step::Check { services } => self.check(services).await,
            Step::AdoptVolumes { services } => self.adopt_volumes(services).await,
            Step::CreateNamespace { name } => {
                let request = CreateHttpNamespaceRequest { name: Some(name.clone()), ..Default::default() };
                self.session.client.call(request).await.map(drop)
            }
            Step::PutNetwork { group } => {
                let mut networks = self.desired.content.networks.iter();
                let wanted =
                    networks.find(|network| network.group == *group).ok_or_else(|| unplanned(group))?;
                network::put(self.session, wanted).await
            }
            Step::RenewExpiry { service, seconds } => {
                let request =
                    ecs::UpdateServiceRequest { expires_in_seconds: Some(*seconds), ..self.update(service) };
                self.session.client.call(request).await.map(drop)
            }
            Step::DeclareWriters { service, fellows } => self.declare_writers(service, fellows).await,
            Step::Deploy(deploy) => Box::pin(self.deploy(deploy)).await,
            Step::Configure { service, rollout } => {
                let part = self.desired.content.express.as_ref().ok_or_else(|| unplanned(service))?;
                Box::pin(express::run(self.run, part, *rollout)).await
            }
            Step::DeployStacks => {
                let part = self.desired.content.stacks.as_ref().ok_or_else(|| unplanned("stacks"))?;
                Box::pin(stacks::run(self.run, part, &self.desired.options)).await
            }
            Step::AwaitReleaseCommand { service } => {
                self.run.until_released(service).await.map_err(|failure| about(service, failure))
            }
            Step::Await { service, goal, is_optional } => self.wait(service, *goal, *is_optional).await,
            Step::AwaitStop { service } => self.until_stopped(service).await,
            Step::MoveDomains { names, from, to } => self.move_domains(names, from, to).await,
            Step::RemoveDomains { service, names } => self.remove_domains(self.session, service, names).await,
            Step::ClosePorts { service, ports } => self.close_ports(service, ports).await,
            Step::Delete { service } => self.delete(service).await,
        }
    }

    async fn require_files(&self) -> Result<(), Failure> {
        for (name, size) in self.desired.archives() {
            if archive::stored_bytes(self.session, name).await? != size.try_into().ok() {
                let failure = Failure::rejected(format!("the files {name} are not stored"));
                return Err(failure.hint("deploy the project from its files"));
            }
        }
        Ok(())
    }

    async fn register(&mut self, family: &str, services: &[String]) -> Result<(), Failure> {
        let mut definitions = self.desired.content.task_definitions.iter();
        let wanted =
            definitions.find(|definition| definition.family() == family).ok_or_else(|| unplanned(family))?;
        let mut request = wanted.clone();
        request.tags.extend([
            new_tag(OWNER, &self.desired.name),
            new_tag(CHECKSUM, &definition_checksum(wanted)),
            new_tag(berth_client::owner::GENERATED, "true"),
        ]);
        let response = self.session.client.call(request).await.map_err(|failure| about(family, failure))?;
        let registered = response.task_definition.ok_or_else(|| unplanned(family))?;
        for service in services {
            self.assign(service.clone(), registered.clone());
        }
        Ok(())
    }

    async fn look_up(&mut self, service: &str) -> Result<(), Failure> {
        let reference = self.desired.reference_of(self.service(service)?);
        let (definition, _) = deployed::definition(self.session, reference).await?;
        self.assign(service.to_owned(), definition);
        Ok(())
    }

    fn assign(&mut self, service: String, definition: ecs::TaskDefinition) {
        self.run.journal.note_definition(&service, definition.task_definition_arn());
        self.definitions.insert(service, definition);
    }

    async fn check(&self, services: &[String]) -> Result<(), Failure> {
        let checks: Vec<_> = services.iter().map(|service| self.check_service(service)).collect();
        stream::iter(checks).buffered(CONCURRENT_CHECKS).try_collect().await
    }

    async fn check_service(&self, service: &str) -> Result<(), Failure> {
        let definition = self.definition(service)?;
        let deadline = Instant::now() + REGISTRY_PATIENCE;
        while let Some(missing) = self.run.journal.missing(service, definition).await {
            if missing.is_certain || self.run.journal.is_rehearsal() || Instant::now() >= deadline {
                let failure =
                    Failure::wait_failed(format!("service {service} cannot start: {}", missing.cause));
                return Err(failure.hint(format!("no service was changed; {}", missing.cure)));
            }
            sleep(REGISTRY_PAUSE).await;
        }
        Ok(())
    }

    async fn adopt_volumes(&self, services: &[String]) -> Result<(), Failure> {
        let mut mounting = Vec::new();
        for service in services {
            mounting.push((self.service(service)?, self.definition(service)?));
        }
        Box::pin(volume::adopt(self.run, &mounting, &self.desired.options)).await
    }

    async fn declare_writers(&self, service: &str, fellows: &[String]) -> Result<(), Failure> {
        let fellow_writers = Some(ecs::FellowWriterList { items: fellows.to_vec() });
        match self
            .session
            .client
            .call(ecs::UpdateServiceRequest { fellow_writers, ..self.update(service) })
            .await
        {
            // A key need not be allowed to change the services that stay as they are.
            Err(failure) if deployed::is_unavailable(&failure) => Ok(()),
            result => result.map(drop),
        }
    }

    async fn deploy(&self, step: &Deploy) -> Result<(), Failure> {
        let name = step.service.as_str();
        // A deleted service keeps its name until its tasks have stopped, which they never do in a rehearsal.
        if self.run.journal.is_rehearsal() && self.is_draining(name).await? {
            let warning = format!("the controllers did not check all changes: {name} has to stop first");
            self.run.context.reporter.warn(&warning);
            return Ok(());
        }
        self.until_stopped(name).await?;
        let desired = self.desired;
        let service = self.service(name)?;
        let definition = self.definition(name)?.task_definition_arn();
        let put = |context, session| Put { context, session, desired, service, definition, step };
        let changed = self
            .run
            .change(name, Purpose::Deploy(step.rollout), &|context, session| {
                Box::pin(put(context, session).run())
            })
            .await;
        changed.map_err(|failure| about(name, failure))
    }

    async fn wait(&self, service: &str, goal: ServiceGoal, is_optional: bool) -> Result<(), Failure> {
        match self.run.until(&self.waiter, service, goal).await {
            Err(failure) if is_optional => {
                self.run.context.reporter.note(&format!("Optional dependency: {failure}"));
                Ok(())
            }
            result => result,
        }
    }

    async fn until_stopped(&self, service: &str) -> Result<(), Failure> {
        if self.is_draining(service).await? {
            let text = format!("waiting for {service} to stop");
            let wait = Wait { subject: service.to_owned(), text, is_safe_step: true };
            self.run.wait(wait, Box::pin(self.waiter.until_not_draining(service))).await?;
        }
        Ok(())
    }

    async fn is_draining(&self, service: &str) -> Result<bool, Failure> {
        Ok(deployed::service(self.session, service).await?.is_some_and(|known| known.status() == "DRAINING"))
    }

    async fn move_domains(&self, names: &[String], from: &str, to: &str) -> Result<(), Failure> {
        let successor = self.service(to)?;
        let moving = |session: Session| async move {
            self.remove_domains(&session, from, names).await?;
            domain::add_some(&session, successor, &|name| names.contains(name)).await?;
            domain::put_routing(&session, successor).await
        };
        self.run.change(to, Purpose::Adjust, &|_, session| Box::pin(moving(session))).await
    }

    async fn remove_domains(
        &self,
        session: &Session,
        service: &str,
        names: &[String],
    ) -> Result<(), Failure> {
        domain::remove(session, service, names).await?;
        match self.services.get(service).filter(|wanted| wanted.domains.is_empty()) {
            Some(wanted) => domain::put_routing(session, wanted).await,
            None => Ok(()),
        }
    }

    async fn close_ports(&self, service: &str, numbers: &[i32]) -> Result<(), Failure> {
        let kept = self.services.get(service).map_or(&[][..], |wanted| &wanted.ports);
        let request = ExposeServiceRequest {
            free_ports: numbers.to_vec(),
            ..ports::request(self.session, service, kept)
        };
        self.session.client.call(request).await.map(drop)
    }

    async fn delete(&self, service: &str) -> Result<(), Failure> {
        let deletion = |context, session| async move { stopped::remove(&context, &session, service).await };
        self.run
            .change(service, Purpose::Delete, &|context, session| Box::pin(deletion(context, session)))
            .await
    }

    fn update(&self, service: &str) -> ecs::UpdateServiceRequest {
        ecs::UpdateServiceRequest {
            cluster: self.session.cluster(),
            service: Some(service.to_owned()),
            ..Default::default()
        }
    }

    fn service(&self, name: &str) -> Result<&'a ProjectService, Failure> {
        self.services.get(name).copied().ok_or_else(|| unplanned(name))
    }

    fn definition(&self, service: &str) -> Result<&ecs::TaskDefinition, Failure> {
        self.definitions.get(service).ok_or_else(|| unplanned(service))
    }
}

pub(crate) fn about(name: &str, failure: Failure) -> Failure {
    Failure { message: format!("{name}: {}", failure.message), ..failure }
}

fn unplanned(name: &str) -> Failure {
    Failure::rejected(format!("the plan names {name}, which the release does not have"))
}
