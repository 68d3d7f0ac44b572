//! Finds what differs between a desired state and what was observed. `plan` puts that into an order.

use std::collections::{BTreeMap, BTreeSet};

use berth_client::Failure;
use berth_client::deploy::deployed::{OWNER, is_revision_of, tag};
use berth_client::deploy::{Kind, Resource, Step as Change, pull};
use berth_proto::admin::v1::{ProjectService, SecretValue};
use berth_proto::convention::IMAGE_HEALTH_LABEL;
use berth_proto::ecs::v1 as ecs;

pub(crate) use self::layout::Layout;
use crate::desired::{Desired, Requested as _};
use crate::journal::Progress;
use crate::observe::{Observed, Surroundings};
use crate::secret::Stored;
use crate::step::Rollout;
use crate::{differences, domain, network, service};

mod layout;
mod volumes;

/// What a release has to change.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    /// Every resource of the project, with its change.
    pub resources: Vec<Change>,
    kinds: BTreeMap<Resource, BTreeMap<String, Kind>>,
    /// Each difference from what runs, without the values of variables and secrets.
    pub differences: Vec<String>,
    pub notes: Vec<String>,
    /// The services that the project has now.
    pub found: BTreeSet<String>,
    /// Those of them that the content lacks, and that stay.
    pub untouched: Vec<String>,
    /// The services whose earlier version would need more back than its task definition.
    pub fragile: BTreeSet<String>,
    /// The values that the changed secrets have now.
    pub replaced_secrets: Vec<SecretValue>,
    /// The services that get new tasks on request, for a moved tag, for a migration, or because a dependency does.
    pub(crate) forced: BTreeSet<String>,
    /// The services that return to an earlier digest of their tag.
    pub(crate) repinned: BTreeSet<String>,
    /// The task definition of each service, if that is registered already.
    pub(crate) definitions: BTreeMap<String, ecs::TaskDefinition>,
    /// What the tasks of each service will be made of.
    layouts: BTreeMap<String, Layout>,
    /// The services of the project's files that write to each persistent volume.
    writers: BTreeMap<String, BTreeSet<String>>,
}

struct Comparer<'a> {
    desired: &'a Desired,
    observed: &'a Observed,
    changes: Changes,
    /// The services whose tasks are replaced for another task definition.
    redefined: BTreeSet<&'a str>,
    jobs: BTreeSet<&'a str>,
}

pub(crate) fn of(desired: &Desired, observed: &Observed) -> Result<Changes, Failure> {
    let jobs = desired.migration_jobs().into_iter().map(ProjectService::name).collect();
    let mut comparer =
        Comparer { desired, observed, changes: Changes::default(), redefined: BTreeSet::new(), jobs };
    comparer.compare_shared_resources();
    comparer.compare_definitions();
    for service in &desired.content.services {
        let kind = comparer.compare_service(service)?;
        comparer.changes.add(kind, Resource::Service, service.name());
    }
    comparer.find_other_services();
    comparer.describe_shared_resources();
    volumes::check(&mut comparer.changes, desired, observed)?;
    Ok(comparer.changes)
}

// === impl Changes ===

impl Changes {
    pub fn kind(&self, resource: Resource, name: &str) -> Option<Kind> {
        self.kinds.get(&resource)?.get(name).copied()
    }

    pub fn changes(&self, resource: Resource, name: &str) -> bool {
        self.kind(resource, name).is_some_and(|kind| kind != Kind::Unchanged)
    }

    pub fn is_empty(&self) -> bool {
        self.resources.iter().all(|change| change.kind == Kind::Unchanged)
    }

    /// Returns the progress of a release that begins with these changes.
    pub fn progress(&self) -> Progress {
        let due = self.resources.iter().filter(|change| {
            change.kind != Kind::Unchanged && matches!(change.resource, Resource::Service | Resource::Stack)
        });
        Progress {
            due: due.map(|change| change.name.clone()).collect(),
            forced: self.forced.clone(),
            deployed: BTreeSet::new(),
        }
    }

    pub(crate) fn add(&mut self, kind: Kind, resource: Resource, name: &str) {
        self.kinds.entry(resource).or_default().insert(name.to_owned(), kind);
        self.resources.push(Change { kind, resource, name: name.to_owned() });
    }

    pub(crate) fn rollout(&self, service: &str, forced: &BTreeSet<String>) -> Rollout {
        if forced.contains(service) {
            Rollout::Restart
        } else if self.repinned.contains(service) {
            Rollout::EarlierImage
        } else {
            Rollout::AsNeeded
        }
    }

    /// The layout is empty if the task definition has not been looked up yet.
    pub(crate) fn layout(&self, service: &str) -> Layout {
        self.layouts.get(service).cloned().unwrap_or_default()
    }

    /// Returns the other services of the project's files that write to a volume of this one.
    pub(crate) fn fellow_writers(&self, service: &str) -> Vec<String> {
        let volumes = self.layout(service).written();
        let writers = volumes.iter().filter_map(|volume| self.writers.get(volume)).flatten();
        let fellows: BTreeSet<&String> = writers.filter(|writer| *writer != service).collect();
        fellows.into_iter().cloned().collect()
    }
}

// === impl Comparer ===

impl<'a> Comparer<'a> {
    fn compare_shared_resources(&mut self) {
        let content = &self.desired.content;
        let new_unless = |exists: bool| if exists { Kind::Unchanged } else { Kind::New };
        for (secret, stored) in content.secrets.iter().zip(&self.observed.secrets) {
            let kind = match stored {
                Stored::Absent => Kind::New,
                Stored::Same => Kind::Unchanged,
                Stored::Other(value) => {
                    self.changes
                        .replaced_secrets
                        .push(SecretValue { name: secret.name.clone(), value: value.clone() });
                    Kind::Changed
                }
            };
            self.changes.add(kind, Resource::Secret, &secret.name);
        }
        for (name, size) in self.desired.archives() {
            let is_stored =
                self.observed.archives.get(name).is_some_and(|stored| size.try_into() == Ok(*stored));
            self.changes.add(new_unless(is_stored), Resource::Files, name);
        }
        if !content.namespace.is_empty() {
            self.changes.add(
                new_unless(self.observed.has_namespace),
                Resource::Namespace,
                &content.namespace,
            );
        }
        for wanted in &content.networks {
            let kind = network::compare(wanted, self.observed.networks.get(&wanted.group));
            self.changes.add(kind, Resource::Network, &wanted.group);
        }
    }

    fn compare_definitions(&mut self) {
        let mut users: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        let mut pinned_families = BTreeSet::new();
        for service in &self.desired.content.services {
            let reference = service.request().task_definition();
            if let Some(revision) = self.desired.revisions.get(service.name()) {
                pinned_families.insert(reference);
                self.assign(service.name(), &revision.task_definition);
            } else {
                users.entry(reference).or_default().push(service.name());
            }
        }
        for wanted in &self.desired.content.task_definitions {
            let family = wanted.family();
            let services = users.remove(family).unwrap_or_default();
            if services.is_empty() && pinned_families.contains(family) {
                self.changes.add(Kind::Unchanged, Resource::Definition, family);
                continue;
            }
            let matching = self.matching_revision(wanted, services.first().copied());
            let kind = match matching {
                Some(_) => Kind::Unchanged,
                None if self.observed.definitions.contains_key(family) => Kind::Changed,
                None => Kind::New,
            };
            self.changes.add(kind, Resource::Definition, family);
            for service in services {
                match matching {
                    Some(reference) => self.assign(service, reference),
                    None => _ = self.changes.layouts.insert(service.to_owned(), Layout::requested(wanted)),
                }
            }
        }
        // The content only names the remaining task definitions.
        for (reference, services) in users {
            services.into_iter().for_each(|service| self.assign(service, reference));
        }
    }

    fn assign(&mut self, service: &str, reference: &str) {
        if let Some((definition, _)) = self.observed.definitions.get(reference) {
            self.changes.layouts.insert(service.to_owned(), Layout::of(definition));
            self.changes.definitions.insert(service.to_owned(), definition.clone());
        }
    }

    /// Prefers the revisions that have tasks. Otherwise registering a revision without deploying it would cause a restart, and
    /// so would correcting a version that never started.
    fn matching_revision(
        &self,
        wanted: &'a ecs::RegisterTaskDefinitionRequest,
        user: Option<&str>,
    ) -> Option<&'a str> {
        let observed = self.observed;
        let running =
            user.and_then(|name| observed.services.get(name)).into_iter().flat_map(service::revisions);
        running.chain([wanted.family()]).find(|reference| {
            let Some(revision @ (definition, _)) = observed.definitions.get(*reference) else { return false };
            // The comparison ignores the image's health check: turning it on waits for the next change, but turning it off cannot.
            let keeps_check = !runs_image_check(&definition.container_definitions)
                || runs_image_check(&wanted.container_definitions);
            is_revision_of(wanted, revision)
                && definition.status() == ecs::TaskDefinitionStatus::Active
                && keeps_check
        })
    }

    fn compare_service(&mut self, wanted: &'a ProjectService) -> Result<Kind, Failure> {
        let name = wanted.name();
        let Some((known, surroundings)) =
            self.observed.services.get(name).zip(self.observed.surroundings.get(name))
        else {
            if !self.desired.is_one_off(wanted) {
                self.changes.differences.push(format!("{name}: added"));
            }
            return Ok(Kind::New);
        };
        service::check_updatable(self.desired, wanted, known)?;
        let mut lines = self.task_differences(wanted, known);
        lines.extend(self.setting_differences(wanted, known, surroundings));
        if lines.is_empty() && !service::has_checksum_of(wanted, known) {
            lines.push("settings changed".to_owned());
        }
        self.changes.differences.extend(lines.iter().map(|line| format!("{name}: {line}")));
        Ok(if lines.is_empty() { Kind::Unchanged } else { Kind::Changed })
    }

    fn task_differences(&mut self, wanted: &'a ProjectService, known: &ecs::Service) -> Vec<String> {
        let name = wanted.name();
        let next = self.changes.definitions.get(name).map(ecs::TaskDefinition::task_definition_arn);
        let reason = self.reason_to_restart(wanted, known);
        if next != Some(known.task_definition()) {
            let is_running = next.is_some_and(|arn| service::revisions(known).any(|running| running == arn));
            if !is_running {
                self.redefined.insert(name);
            }
            // Returning to tasks that still run would leave out the restart.
            if is_running && reason.is_some() {
                self.changes.forced.insert(name.to_owned());
            }
            return self.definition_differences(wanted, known);
        }
        if let Some(reason) = reason {
            self.changes.forced.insert(name.to_owned());
            return vec![reason.to_owned()];
        }
        let running = self.observed.facts.get(name).map(|facts| &facts.images);
        let lines = self
            .desired
            .revisions
            .get(name)
            .zip(running)
            .map(|(revision, running)| differences::of_digests(running, &revision.images));
        let lines = lines.unwrap_or_default();
        if !lines.is_empty() {
            self.changes.repinned.insert(name.to_owned());
        }
        lines
    }

    fn definition_differences(&self, wanted: &ProjectService, known: &ecs::Service) -> Vec<String> {
        let running = self.observed.definitions.get(known.task_definition());
        let next = match self.changes.definitions.get(wanted.name()) {
            Some(registered) => Some(differences::request_for(registered)),
            None => self.desired.definition_of(wanted).cloned(),
        };
        let lines = running.zip(next).map(|((running, _), next)| differences::of_definitions(running, next));
        lines.filter(|lines| !lines.is_empty()).unwrap_or_else(|| vec!["task definition changed".to_owned()])
    }

    fn reason_to_restart(&self, wanted: &ProjectService, known: &ecs::Service) -> Option<&'static str> {
        let name = wanted.name();
        let is_migration = self.jobs.contains(name) || service::has_release_command(wanted, Some(known));
        let is_undone = || {
            self.observed.facts.get(name).is_some_and(|facts| facts.is_restored_since_migration)
                || self.observed.storage.replaces_mounted_volume()
        };
        let follows_dependency = wanted
            .depends_on
            .iter()
            .any(|dependency| dependency.restarts && self.redefined.contains(dependency.service.as_str()));
        if self.desired.options.forced_services.iter().any(|forced| forced == name) {
            Some("recreated")
        } else if follows_dependency {
            Some("restarted with its dependency")
        } else if self.desired.is_rollback {
            None
        } else if pull::is_marked(known) {
            Some("its tag has a newer image")
        } else if is_migration && is_undone() {
            Some("migrates again, because the project's data has been replaced")
        } else {
            None
        }
    }

    fn setting_differences(
        &mut self,
        wanted: &ProjectService,
        known: &ecs::Service,
        surroundings: &Surroundings,
    ) -> Vec<String> {
        let mut lines = differences::of_ports(&wanted.ports, &surroundings.ports);
        lines.extend(service::count_difference(wanted, known, surroundings.scaling.is_enabled()));
        if !lines.is_empty() {
            self.changes.fragile.insert(wanted.name().to_owned());
        }
        lines.extend(service::differences(wanted, known, &surroundings.ports));
        lines.extend(domain::differences(wanted, &surroundings.domains));
        if !surroundings.scaling.matches(wanted.scaling) {
            lines.push("scaling changed".to_owned());
        }
        lines
    }

    fn find_other_services(&mut self) {
        let Desired { content, options, .. } = self.desired;
        for (name, known) in &self.observed.services {
            if tag(&known.tags, OWNER) != Some(&self.desired.name) {
                continue;
            }
            self.changes.found.insert(name.clone());
            match self.changes.kind(Resource::Service, name) {
                None if options.prune && !content.other_services.contains(name) => {
                    self.changes.add(Kind::Removed, Resource::Service, name);
                    self.changes.differences.push(format!("{name}: removed"));
                }
                Some(_) if *name != options.one_off_service => {}
                Some(_) | None => self.changes.untouched.push(name.clone()),
            }
        }
    }

    fn describe_shared_resources(&mut self) {
        // Compose names each value of a secret anew, which shows as a change of the service's files.
        let names_secrets = self.desired.compose_project().is_none();
        let mut is_any_replaced = false;
        for Change { kind, resource, name } in &self.changes.resources {
            let line = match (resource, kind) {
                (Resource::Secret, Kind::New) if names_secrets => format!("secret {name} added"),
                (Resource::Secret, Kind::Changed) => format!("secret {name} changed"),
                (Resource::Network, Kind::New) => format!("network {name} added"),
                (Resource::Network, Kind::Changed) => format!("network {name} changed"),
                _ => continue,
            };
            is_any_replaced |= *kind == Kind::Changed;
            self.changes.differences.push(line);
        }
        if is_any_replaced {
            self.changes.fragile.clone_from(&self.changes.found);
        }
    }
}

fn runs_image_check(containers: &[ecs::ContainerDefinition]) -> bool {
    containers
        .iter()
        .any(|container| container.docker_labels.get(IMAGE_HEALTH_LABEL).is_some_and(|value| value == "true"))
}

#[cfg(test)]
mod tests;
