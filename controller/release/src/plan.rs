//! Compares a desired state with what was observed. It is a pure function, so a dry run and a release get one plan.

use std::collections::{BTreeMap, BTreeSet};

use berth_client::Failure;
use berth_client::deploy::deployed::{OWNER, is_revision_of, tag};
use berth_client::deploy::storage::{self, written};
use berth_client::deploy::{Kind, Resource, Step, pull, stopped};
use berth_proto::admin::v1::ProjectService;
use berth_proto::convention::IMAGE_HEALTH_LABEL;
use berth_proto::ecs::v1 as ecs;

use crate::desired::{Desired, Requested as _};
use crate::observe::Observed;
use crate::{domain, network, service};

/// The changes that make the cluster match a desired state.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    pub steps: Vec<Step>,
    pub notes: Vec<String>,
    /// The project's services that the content lacks, and that stay.
    pub untouched: Vec<String>,
    /// The registered task definitions that match, by the name under which the services refer to them.
    pub(crate) definitions: BTreeMap<String, ecs::TaskDefinition>,
    /// The services that are redeployed on request, for a moved tag, or because a dependency is redeployed.
    pub(crate) forced: BTreeSet<String>,
    /// The persistent volumes that each service of the project's files writes to.
    pub(crate) written: BTreeMap<String, BTreeSet<String>>,
    /// The unchanged services that share a volume, and were deployed before sharing had to be declared.
    pub(crate) undeclared: Vec<String>,
}

pub(crate) fn of(desired: &Desired, observed: &Observed) -> Result<Plan, Failure> {
    let (content, mut plan) = (&desired.content, Plan::default());
    let new_unless = |exists: bool| if exists { Kind::Unchanged } else { Kind::New };
    for (secret, kind) in content.secrets.iter().zip(&observed.secrets) {
        plan.add(*kind, Resource::Secret, &secret.name);
    }
    for (name, size) in desired.archives() {
        plan.add(
            new_unless(observed.archives.get(name).is_some_and(|it| size.try_into() == Ok(*it))),
            Resource::Files,
            name,
        );
    }
    if !content.namespace.is_empty() {
        plan.add(new_unless(observed.has_namespace), Resource::Namespace, &content.namespace);
    }
    for one in &content.networks {
        plan.add(network::compare(one, observed.networks.get(&one.group)), Resource::Network, &one.group);
    }
    for definition in &content.task_definitions {
        let kind = plan.compare_definition(desired, definition, observed);
        plan.add(kind, Resource::Definition, definition.family());
    }
    let mut redefined = BTreeSet::new();
    for one in &content.services {
        let kind = plan.compare_service(desired, one, observed, &mut redefined)?;
        plan.add(kind, Resource::Service, one.name());
    }
    for (name, _) in observed.services.iter().filter(|(_, it)| tag(&it.tags, OWNER) == Some(&desired.name)) {
        match plan.kind(Resource::Service, name) {
            None if desired.options.prune && !content.other_services.contains(name) => {
                plan.add(Kind::Removed, Resource::Service, name)
            }
            Some(_) if *name != desired.options.one_off_service => {}
            _ => plan.untouched.push(name.clone()),
        }
    }
    plan.check_volumes(desired, observed)?;
    for (name, _) in
        observed.services.iter().filter(|(_, it)| it.fellow_writers.is_none() || it.assumed_writers.is_some())
    {
        if plan.kind(Resource::Service, name) == Some(Kind::Unchanged)
            && !plan.fellow_writers(name).is_empty()
        {
            plan.undeclared.push(name.clone());
        }
    }
    Ok(plan)
}

fn runs_image_check(containers: &[ecs::ContainerDefinition]) -> bool {
    containers.iter().any(|it| it.docker_labels.get(IMAGE_HEALTH_LABEL).is_some_and(|value| value == "true"))
}

// === impl Plan ===

impl Plan {
    pub fn kind(&self, resource: Resource, name: &str) -> Option<Kind> {
        self.steps.iter().find(|step| step.resource == resource && step.name == name).map(|step| step.kind)
    }

    pub fn changes(&self, resource: Resource, name: &str) -> bool {
        self.kind(resource, name).is_some_and(|kind| kind != Kind::Unchanged)
    }

    pub fn is_empty(&self) -> bool {
        self.steps.iter().all(|step| step.kind == Kind::Unchanged)
    }

    /// Returns the names of the services and stacks that are created, changed or deleted.
    pub fn due(&self) -> BTreeSet<String> {
        let is_due = |it: &&Step| {
            it.kind != Kind::Unchanged && matches!(it.resource, Resource::Service | Resource::Stack)
        };
        self.steps.iter().filter(is_due).map(|it| it.name.clone()).collect()
    }

    pub fn forced(&self) -> BTreeSet<String> {
        self.forced.clone()
    }

    pub(crate) fn add(&mut self, kind: Kind, resource: Resource, name: &str) {
        self.steps.push(Step { kind, resource, name: name.to_owned() });
    }

    /// Returns the other services of the project's files that write to a volume of this one.
    pub(crate) fn fellow_writers(&self, service: &str) -> Vec<String> {
        let Some(own) = self.written.get(service) else { return Vec::new() };
        let fellows =
            self.written.iter().filter(|(name, volumes)| *name != service && !volumes.is_disjoint(own));
        fellows.map(|(name, _)| name.clone()).collect()
    }

    /// Prefers a match with the running revision, so that registering a revision without deploying it causes no restart.
    fn compare_definition(
        &mut self,
        desired: &Desired,
        wanted: &ecs::RegisterTaskDefinitionRequest,
        observed: &Observed,
    ) -> Kind {
        let Some(newest) = observed.definitions.get(wanted.family()) else { return Kind::New };
        let user = desired.content.services.iter().find(|one| one.request().task_definition == wanted.family);
        let running =
            user.and_then(|it| observed.definitions.get(observed.services.get(it.name())?.task_definition()));
        for revision @ (definition, _) in running.into_iter().chain([newest]) {
            // The comparison ignores the image's health check: turning it on waits for the next change, but turning it off cannot.
            let keeps_check = !runs_image_check(&definition.container_definitions)
                || runs_image_check(&wanted.container_definitions);
            if is_revision_of(wanted, revision)
                && definition.status() == ecs::TaskDefinitionStatus::Active
                && keeps_check
            {
                self.definitions.insert(wanted.family().to_owned(), definition.clone());
                return Kind::Unchanged;
            }
        }
        Kind::Changed
    }

    /// `redefined` collects the services whose task definition changes.
    fn compare_service(
        &mut self,
        desired: &Desired,
        wanted: &ProjectService,
        observed: &Observed,
        redefined: &mut BTreeSet<String>,
    ) -> Result<Kind, Failure> {
        let (name, reference) = (wanted.name(), wanted.request().task_definition());
        if let (None, Some((outside, _))) =
            (self.kind(Resource::Definition, reference), observed.definitions.get(reference))
        {
            self.definitions.insert(reference.to_owned(), outside.clone());
        }
        let Some((known, around)) = observed.services.get(name).zip(observed.surroundings.get(name)) else {
            return Ok(Kind::New);
        };
        service::check_updatable(desired, wanted, known)?;
        if self.definitions.get(reference).is_none_or(|it| it.task_definition_arn != known.task_definition) {
            redefined.insert(name.to_owned());
            return Ok(Kind::Changed);
        }
        if desired.options.forced_services.iter().any(|it| it == name)
            || pull::is_marked(known)
            || wanted.depends_on.iter().any(|one| one.restarts && redefined.contains(&one.service))
        {
            self.forced.insert(name.to_owned());
            return Ok(Kind::Changed);
        }
        let is_same = !stopped::is_stopped(known)
            && domain::matches(wanted, &around.domains)
            && around.ports.is_current
            && service::matches(
                wanted,
                around.ports.load_balancers.clone(),
                known,
                around.scaling.is_enabled(),
            )
            && around.scaling.matches(wanted.scaling);
        Ok(if is_same { Kind::Unchanged } else { Kind::Changed })
    }

    /// Fails if a service would start on empty storage where it has data, or beside a service that has left the files. That is
    /// what a renamed database would do. The model rejects both too, but only once the release is stored. A rollback to a release
    /// with both writers would then declare that they share the volume.
    fn check_volumes(&mut self, desired: &Desired, observed: &Observed) -> Result<(), Failure> {
        let written_now = |name: &str| match observed.storage.definitions.get(name) {
            Some(it) if observed.services.contains_key(name) => {
                written(&it.container_definitions, &it.volumes)
            }
            _ => BTreeSet::new(),
        };
        let is_in_files = |name: &&String| {
            desired.content.other_services.contains(name) || **name == desired.options.one_off_service
        };
        let (others, orphans): (Vec<_>, Vec<_>) = self.untouched.iter().partition(is_in_files);
        self.written.extend(others.into_iter().map(|name| (name.clone(), written_now(name))));
        for wanted in &desired.content.services {
            let name = wanted.name();
            let registered = self.definitions.get(wanted.request().task_definition());
            let own = desired.content.task_definitions.iter().find(|it| it.family() == wanted.family());
            let (containers, volumes): (&[_], &[_]) = match (registered, own) {
                (Some(it), _) => (&it.container_definitions, &it.volumes),
                (None, Some(it)) => (&it.container_definitions, &it.volumes),
                (None, None) => (&[], &[]),
            };
            let mounts = storage::mounts(containers, volumes);
            self.written.insert(name.to_owned(), written(containers, volumes));
            if !self.changes(Resource::Service, name) {
                continue;
            }
            // Several manifests may have one name, and their services may declare that they share a volume.
            let is_declared = |orphan: &String| {
                let theirs = observed
                    .storage
                    .definitions
                    .get(orphan)
                    .into_iter()
                    .flat_map(|it| &it.container_definitions);
                let mut lists = containers
                    .iter()
                    .chain(theirs)
                    .filter_map(|it| it.docker_labels.get(storage::WRITERS_LABEL));
                desired.compose_project().is_none()
                    && (wanted.request().fellow_writers.as_ref().is_some_and(|it| it.items.contains(orphan))
                        || lists.any(|list| {
                            [name, orphan].iter().all(|it| list.split([',', ' ']).any(|listed| listed == *it))
                        }))
            };
            for volume in written(containers, volumes).difference(&written_now(name)) {
                if let Some(orphan) =
                    orphans.iter().find(|it| written_now(it).contains(volume) && !is_declared(it))
                {
                    return Err(Failure::rejected(format!(
                        "service {name} would write to volume {volume} beside service {orphan}, which is no longer in the file"
                    ))
                    .hint(format!(
                        "`berth compose up --remove-orphans` or `berth apply --prune` deletes {orphan} first, and keeps the data"
                    )));
                }
            }
            self.notes.extend(observed.storage.check(name, &mounts)?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
