//! Plans `berth apply`: compares a file with the deployed resources, without changing anything.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::ecs::v1 as ecs;
use serde_json::{Value, json};

use super::deployed::{self, CHECKSUM, OWNER, tag};
use super::manifest::{DesiredService, Manifest, checksum};
use super::ports;
use super::scaling::CurrentScaling;
use super::{archive, network, secret, service};
use crate::context::Session;
use crate::failure::Failure;
use crate::json::to_value;

/// The kind of change that `berth apply` makes to a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    New,
    Changed,
    Removed,
    Unchanged,
}

/// The type of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    Image,
    Secret,
    Parameter,
    Files,
    Namespace,
    Network,
    Definition,
    Service,
    Stack,
}

/// One step of a plan: a resource and the change to make to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub kind: Kind,
    pub resource: Resource,
    pub name: String,
}

/// The changes that are needed to make the cluster match the file.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// The registered task definition revisions that match the file, keyed by family.
    pub definitions: BTreeMap<String, ecs::TaskDefinition>,
    /// The services that are redeployed on request, for a moved tag, or because a dependency is redeployed.
    pub(super) restarted: BTreeSet<String>,
    /// The services whose task definition changes.
    redefined: BTreeSet<String>,
}

pub(super) fn definition_checksum(definition: &ecs::RegisterTaskDefinitionRequest) -> String {
    checksum(&to_value(definition).to_string())
}

pub async fn plan(session: &Session, wanted: &Manifest, prune: bool) -> Result<Plan, Failure> {
    let mut plan = Plan::default();
    for (name, value) in &wanted.secrets {
        plan.add(secret::compare(session, name, value).await?, Resource::Secret, name);
    }
    for (name, bytes) in &wanted.archives {
        let is_stored = archive::stored_bytes(session, name).await? == Some(bytes.len());
        plan.add(if is_stored { Kind::Unchanged } else { Kind::New }, Resource::Files, name);
    }
    if let Some(name) = &wanted.namespace {
        let exists = super::namespace::find(session, name).await?.is_some();
        plan.add(if exists { Kind::Unchanged } else { Kind::New }, Resource::Namespace, name);
    }
    for one in &wanted.networks {
        plan.add(network::compare(session, one).await?, Resource::Network, &one.group);
    }
    let running = deployed::of_project(session, &[&wanted.name], wanted.service_names()).await?;
    let running_as =
        |one: &DesiredService| running.iter().find(|known| known.service_name == one.request.service_name);
    for definition in &wanted.definitions {
        let user = wanted.services.iter().find(|one| one.request.task_definition == definition.family);
        let kind = plan.compare_definition(session, definition, user.and_then(running_as)).await?;
        plan.add(kind, Resource::Definition, definition.family());
    }
    for one in &wanted.services {
        let kind = plan.compare_service(session, wanted, one, running_as(one)).await?;
        plan.add(kind, Resource::Service, one.request.service_name());
    }
    for known in running.iter().filter(|known| prune && tag(&known.tags, OWNER) == Some(&wanted.name)) {
        let name = known.service_name();
        if plan.kind(Resource::Service, name).is_none() && !wanted.inactive.iter().any(|one| one == name) {
            plan.add(Kind::Removed, Resource::Service, name);
        }
    }
    Ok(plan)
}

// === impl Plan ===

impl Plan {
    pub fn kind(&self, resource: Resource, name: &str) -> Option<Kind> {
        self.steps.iter().find(|step| step.resource == resource && step.name == name).map(|step| step.kind)
    }

    pub fn changes(&self, resource: Resource, name: &str) -> bool {
        self.kind(resource, name).is_some_and(|kind| kind != Kind::Unchanged)
    }

    /// Returns the task definition revision that a service should run. Call this after the file's task definitions are
    /// registered.
    pub async fn definition(
        &self,
        session: &Session,
        desired_service: &DesiredService,
    ) -> Result<ecs::TaskDefinition, Failure> {
        let reference = desired_service.request.task_definition();
        match self.definitions.get(reference) {
            Some(known) => Ok(known.clone()),
            None => Ok(deployed::definition(session, reference).await?.0),
        }
    }

    pub fn add(&mut self, kind: Kind, resource: Resource, name: &str) {
        self.steps.push(Step { kind, resource, name: name.to_owned() });
    }

    /// Compares a task definition with the registered revisions. Prefers a match with the running revision, so that
    /// registering a revision without deploying it causes no restart.
    async fn compare_definition(
        &mut self,
        session: &Session,
        wanted: &ecs::RegisterTaskDefinitionRequest,
        user: Option<&ecs::Service>,
    ) -> Result<Kind, Failure> {
        let Some(newest) = deployed::newest(session, wanted.family()).await? else { return Ok(Kind::New) };
        let running = match user.and_then(|user| user.task_definition.as_deref()) {
            Some(arn) => Some(deployed::definition(session, arn).await?),
            None => None,
        };
        let sum = definition_checksum(wanted);
        for (definition, tags) in running.into_iter().chain([newest]) {
            if tag(&tags, CHECKSUM) == Some(&sum) && definition.status() == ecs::TaskDefinitionStatus::Active
            {
                self.definitions.insert(wanted.family().to_owned(), definition);
                return Ok(Kind::Unchanged);
            }
        }
        Ok(Kind::Changed)
    }

    async fn compare_service(
        &mut self,
        session: &Session,
        manifest: &Manifest,
        desired_service: &DesiredService,
        known: Option<&ecs::Service>,
    ) -> Result<Kind, Failure> {
        let name = desired_service.request.service_name();
        if desired_service.is_one_off {
            return Ok(Kind::New);
        }
        let ports = ports::describe(session, name, &desired_service.exposed, known).await?;
        let Some(known) = known else { return Ok(Kind::New) };
        service::check_updatable(manifest, desired_service, known)?;
        let family = desired_service.request.task_definition().split(':').next().unwrap_or_default();
        let definition = if self.changes(Resource::Definition, family) {
            None
        } else {
            Some(self.definition(session, desired_service).await?)
        };
        if definition.is_none_or(|it| it.task_definition_arn != known.task_definition) {
            self.redefined.insert(name.to_owned());
            return Ok(Kind::Changed);
        }
        if desired_service.is_forced
            || super::pull::is_marked(known)
            || desired_service
                .depends_on
                .iter()
                .any(|one| one.restarts && self.redefined.contains(&one.service))
        {
            self.restarted.insert(name.to_owned());
            return Ok(Kind::Changed);
        }
        if super::stopped::is_stopped(known) {
            return Ok(Kind::Changed);
        }
        if !super::domain::matches(session, desired_service).await? {
            return Ok(Kind::Changed);
        }
        let scaled = CurrentScaling::load(session, name).await?;
        let is_same = ports.is_current
            && service::matches(desired_service, ports.load_balancers, known, scaled.is_enabled());
        Ok(if is_same && scaled.matches(desired_service.scaling) { Kind::Unchanged } else { Kind::Changed })
    }
}

// === impl Step ===

impl Step {
    fn noun(&self) -> &'static str {
        match self.resource {
            Resource::Image => "image",
            Resource::Secret => "secret",
            Resource::Parameter => "parameter",
            Resource::Files => "files",
            Resource::Namespace => "namespace",
            Resource::Network => "network",
            Resource::Definition => "task definition",
            Resource::Service => "service",
            Resource::Stack => "stack",
        }
    }

    pub fn text(&self) -> String {
        format!("{} {}", self.noun(), self.name)
    }

    pub fn document(&self) -> Value {
        let change = match self.kind {
            Kind::New => "create",
            Kind::Changed => "update",
            Kind::Removed => "delete",
            Kind::Unchanged => "none",
        };
        json!({"kind": self.noun(), "name": self.name, "change": change})
    }
}
