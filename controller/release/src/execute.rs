//! Makes the changes of a plan. It can be interrupted after any call, because the next plan finds what remains.

use std::collections::{BTreeMap, BTreeSet};

use berth_client::deploy::condition::Waiter;
use berth_client::deploy::deployed::{self, CHECKSUM, OWNER, definition_checksum, new_tag};
use berth_client::deploy::manifest::DOMAIN_PORTS;
use berth_client::deploy::{Kind, Resource, archive, ports, stopped};
use berth_client::{Failure, Session};
use berth_proto::admin::v1::{ExposeServiceRequest, ProjectService};
use berth_proto::discovery::v1::CreateHttpNamespaceRequest;
use berth_proto::ecs::v1 as ecs;

use self::put::Put;
use crate::desired::{Desired, Requested as _};
use crate::journal::{Entry, FOREVER, Run, Wait};
use crate::plan::Plan;
use crate::{domain, network, secret, volume};

mod put;

struct Execution<'a> {
    run: &'a Run<'a>,
    session: &'a Session,
    desired: &'a Desired,
    plan: Plan,
    /// The services to create or update, in order.
    changed: Vec<&'a ProjectService>,
    removed: Vec<String>,
    waiter: Waiter<'a>,
}

pub(crate) async fn run(run: &Run<'_>, desired: &Desired, mut plan: Plan) -> Result<(), Failure> {
    // After an election, the first plan still decides. A newer one would also undo what other calls have changed since.
    let due = match run.journal.progress() {
        Some(progress) => {
            plan.forced = progress.forced;
            progress.due
        }
        None => plan.due(),
    };
    let changed = desired.content.services.iter().filter(|it| due.contains(it.name())).collect();
    let removed = Vec::from_iter(&due - &BTreeSet::from_iter(desired.service_names()));
    let waiter = Waiter::new(run.context, run.session, FOREVER).among(&desired.goals());
    let mut execution = Execution { run, session: run.session, desired, plan, changed, removed, waiter };
    Box::pin(execution.prepare()).await?;
    execution.changed.retain(|it| !desired.is_one_off(it));
    Box::pin(execution.renew_expiry()).await?;
    Box::pin(execution.declare_writers()).await?;
    Box::pin(execution.free()).await?;
    Box::pin(execution.deploy()).await
}

// === impl Execution ===

impl Execution<'_> {
    async fn deploy(&self) -> Result<(), Failure> {
        let (run, desired, plan, mut met) = (self.run, self.desired, &self.plan, BTreeSet::new());
        for wanted in &self.changed {
            let name = wanted.name();
            let must_wait = !run.journal.is_rehearsal() && run.deployment(name).is_none();
            for needed in &wanted.depends_on {
                if !must_wait || !met.insert((&needed.service, needed.goal, needed.is_optional)) {
                    continue;
                }
                match run.until(&self.waiter, &needed.service, needed.goal()).await {
                    Err(failure) if needed.is_optional => {
                        run.context.reporter.note(&format!("Optional dependency: {failure}"))
                    }
                    outcome => outcome?,
                }
            }
            if !self.until_not_draining(name).await? {
                run.context
                    .reporter
                    .warn(&format!("the controllers did not check all changes: {name} has to stop first"));
                continue;
            }
            run.deploy(name, &|context, session| {
                Box::pin(Put { context, session, desired, plan }.run(wanted))
            })
            .await
            .map_err(|failure| with_context(name, failure))?;
        }
        Ok(())
    }

    /// Waits for the tasks of a deleted service. Returns false if this is a rehearsal, in which they never stop.
    async fn until_not_draining(&self, name: &str) -> Result<bool, Failure> {
        if deployed::service(self.session, name).await?.is_none_or(|it| it.status() != "DRAINING") {
            return Ok(true);
        }
        if self.run.journal.is_rehearsal() {
            return Ok(false);
        }
        let wait = Wait {
            subject: name.to_owned(),
            text: format!("waiting for {name} to stop"),
            is_safe_step: true,
        };
        self.run.wait(wait, Box::pin(self.waiter.until_not_draining(name))).await.map(|_| true)
    }

    /// Creates the resources that services refer to. Nothing is changed before the task definitions are known to be valid.
    async fn prepare(&mut self) -> Result<(), Failure> {
        let (session, content) = (self.session, &self.desired.content);
        // Registering a task definition needs permission to read its secrets, which may depend on their tags.
        self.put_secrets(Kind::New).await?;
        self.check_archives().await?;
        self.register().await?;
        // An old archive may have expired just before a task definition named it again.
        self.check_archives().await?;
        Box::pin(volume::adopt(self.run, &self.changed, &self.plan, &self.desired.options)).await?;
        self.put_secrets(Kind::Changed).await?;
        if self.plan.changes(Resource::Namespace, &content.namespace) {
            session
                .client
                .call(CreateHttpNamespaceRequest {
                    name: Some(content.namespace.clone()),
                    ..Default::default()
                })
                .await?;
        }
        for one in &content.networks {
            if self.plan.changes(Resource::Network, &one.group) {
                network::put(session, one).await?;
            }
        }
        Ok(())
    }

    /// Gives the plan a registered task definition for every service.
    async fn register(&mut self) -> Result<(), Failure> {
        for definition in &self.desired.content.task_definitions {
            let family = definition.family();
            if self.plan.changes(Resource::Definition, family) {
                let mut request = definition.clone();
                request.tags.extend([
                    new_tag(OWNER, &self.desired.name),
                    new_tag(CHECKSUM, &definition_checksum(definition)),
                    new_tag(berth_client::owner::GENERATED, "true"),
                ]);
                let response = self
                    .session
                    .client
                    .call(request)
                    .await
                    .map_err(|failure| with_context(family, failure))?;
                self.plan.definitions.insert(family.to_owned(), response.task_definition.unwrap_or_default());
            }
        }
        let mut arns = BTreeMap::new();
        for wanted in &self.desired.content.services {
            let reference = wanted.request().task_definition();
            if !self.plan.definitions.contains_key(reference) {
                self.plan
                    .definitions
                    .insert(reference.to_owned(), deployed::definition(self.session, reference).await?.0);
            }
            arns.insert(
                wanted.name().to_owned(),
                self.plan.definitions[reference].task_definition_arn().to_owned(),
            );
        }
        self.run.journal.record(Entry::Definitions(arns)).await
    }

    async fn check_archives(&self) -> Result<(), Failure> {
        for (name, size) in self.desired.archives() {
            match (archive::stored_bytes(self.session, name).await?, self.run.journal.is_rehearsal()) {
                // The client uploads an archive only after the rehearsal.
                (None, true) => archive::create_key(self.session, name)
                    .await
                    .map_err(|failure| with_context(name, failure))?,
                (stored, false) if stored != size.try_into().ok() => {
                    return Err(Failure::rejected(format!("the files {name} are not stored"))
                        .hint("deploy the project from its files"));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Postpones the expiry of unchanged services too, so that a project's database does not expire before the rest.
    async fn renew_expiry(&self) -> Result<(), Failure> {
        let requests = || self.desired.content.services.iter().map(ProjectService::request);
        let Some(seconds) = requests().find_map(|it| it.expires_in_seconds.filter(|it| *it > 0)) else {
            return Ok(());
        };
        let is_put = |known: &ecs::Service| self.changed.iter().any(|it| it.name() == known.service_name());
        let names = [self.desired.service_names(), self.desired.content.other_services.clone()].concat();
        for known in deployed::named(self.session, names).await? {
            let is_own = deployed::tag(&known.tags, OWNER) == Some(&self.desired.name);
            let given = requests().find(|it| it.service_name == known.service_name);
            // The services that this apply leaves out expire with the others.
            let is_left_out = known.expires_at.is_some()
                && self.desired.content.other_services.iter().any(|it| it == known.service_name());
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

    /// Stores the fellow writers of the unchanged services that lack them. This starts no deployment.
    async fn declare_writers(&self) -> Result<(), Failure> {
        for name in &self.plan.undeclared {
            let fellow_writers = Some(ecs::FellowWriterList { items: self.plan.fellow_writers(name) });
            let update = ecs::UpdateServiceRequest {
                cluster: self.session.cluster(),
                service: Some(name.clone()),
                fellow_writers,
                ..Default::default()
            };
            match self.session.client.call(update).await {
                // A key need not be allowed to change the services that stay as they are.
                Err(failure) if !deployed::is_unavailable(&failure) => return Err(failure),
                _ => {}
            }
        }
        Ok(())
    }

    async fn put_secrets(&self, kind: Kind) -> Result<(), Failure> {
        for berth_proto::admin::v1::SecretValue { name, value } in &self.desired.content.secrets {
            if self.plan.kind(Resource::Secret, name) == Some(kind) {
                let is_version = name.starts_with("compose/") && is_mounted(self.desired, name);
                secret::put(self.session, name, value, is_version)
                    .await
                    .map_err(|failure| with_context(name, failure))?;
            }
        }
        Ok(())
    }

    /// Frees ports and volumes that are no longer needed, so that other services of the project can take them over.
    async fn free(&self) -> Result<(), Failure> {
        let session = self.session;
        for name in &self.removed {
            if self.plan.kind(Resource::Service, name) == Some(Kind::Removed) {
                self.run
                    .change(name, false, &|context, session| {
                        Box::pin(async move { stopped::remove(&context, &session, name).await })
                    })
                    .await?;
            }
        }
        Box::pin(domain::release(session, &self.changed)).await?;
        for wanted in &self.changed {
            let (name, free_ports) = (wanted.name(), self.ports_of_others(wanted));
            if !free_ports.is_empty() {
                let request =
                    ExposeServiceRequest { free_ports, ..ports::request(session, name, &wanted.ports) };
                ports::send(session, request, deployed::service(session, name).await?.as_ref()).await?;
            }
        }
        if !self.changed.is_empty() && self.plan.definitions.values().any(|one| !one.volumes.is_empty()) {
            for name in &self.removed {
                self.until_not_draining(name).await?;
            }
        }
        Ok(())
    }

    fn ports_of_others(&self, service: &ProjectService) -> Vec<i32> {
        let shared = self.changed.iter().any(|one| !one.domains.is_empty()).then_some(DOMAIN_PORTS);
        let others = self.changed.iter().filter(|other| other.name() != service.name());
        let ports =
            others.flat_map(|other| &other.ports).map(|one| one.port).chain(shared.into_iter().flatten());
        Vec::from_iter(BTreeSet::from_iter(ports))
    }
}

fn is_mounted(desired: &Desired, secret: &String) -> bool {
    let containers = desired.content.task_definitions.iter().flat_map(|it| &it.container_definitions);
    containers
        .flat_map(|it| &it.docker_options)
        .flat_map(|it| &it.files)
        .any(|file| file.secret_ids.contains(secret))
}

fn with_context(name: &str, failure: Failure) -> Failure {
    Failure { message: format!("{name}: {}", failure.message), ..failure }
}
