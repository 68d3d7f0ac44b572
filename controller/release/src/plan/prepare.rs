//! The first phase of a plan. Its steps change nothing that runs, so a release that fails here has done no harm.

use std::collections::BTreeMap;

use berth_client::deploy::deployed::{OWNER, tag};
use berth_client::deploy::{Kind, Resource};

use super::Planner;
use crate::desired::Requested as _;
use crate::step::Step;

impl Planner<'_> {
    pub(super) fn prepare(&mut self) {
        // Registering a task definition needs permission to read its secrets, which may depend on their tags.
        self.put_secrets();
        self.register();
        self.check();
        self.adopt_volumes();
        self.put_networks();
        self.renew_expiry();
        self.declare_writers();
    }

    fn put_secrets(&mut self) {
        for secret in &self.desired.content.secrets {
            let name = secret.name.clone();
            match self.changes.kind(Resource::Secret, &name) {
                Some(Kind::New) => self.push(Step::CreateSecret { name }),
                Some(Kind::Changed) => self.updates.push(Step::UpdateSecret { name }),
                Some(Kind::Unchanged | Kind::Removed) | None => {}
            }
        }
    }

    fn register(&mut self) {
        let mut users: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for service in &self.desired.content.services {
            if !self.changes.definitions.contains_key(service.name()) {
                users.entry(service.request().task_definition()).or_default().push(service.name().to_owned());
            }
        }
        let mut steps = Vec::new();
        for definition in &self.desired.content.task_definitions {
            let family = definition.family();
            if self.changes.changes(Resource::Definition, family) {
                let services = users.remove(family).unwrap_or_default();
                steps.push(Step::Register { family: family.to_owned(), services });
            }
        }
        steps.extend(users.into_values().flatten().map(|service| Step::LookUp { service }));
        // An archive expires unless a task definition names it, so it is looked for after the registration.
        if !self.desired.archives().is_empty() && (!steps.is_empty() || self.due().next().is_some()) {
            steps.push(Step::RequireFiles);
        }
        for step in steps {
            self.push(step);
        }
    }

    /// A release of one service needs no check, because its trial keeps the earlier version. Nor does a project's first one.
    fn check(&mut self) {
        let has_several_changes = self.progress.due.len() > 1 || self.handover.has_leftovers();
        let is_needed = self.desired.is_rollback || (has_several_changes && !self.changes.found.is_empty());
        let starting = self.due().filter(|service| service.request().desired_count != Some(0));
        let services: Vec<String> = starting.map(|service| service.name().to_owned()).collect();
        if is_needed && self.progress.deployed.is_empty() && !services.is_empty() {
            self.push(Step::Check { services });
        }
    }

    fn adopt_volumes(&mut self) {
        let names = self.desired.content.services.iter().map(|service| service.name());
        let due = names.filter(|name| self.progress.due.contains(*name));
        // The volumes of a task definition that has not been looked up yet are unknown.
        let mounting = due.filter(|name| {
            let layout = self.changes.layout(name);
            layout.containers.is_empty() || layout.has_persistent_volume()
        });
        let services: Vec<String> = mounting.map(str::to_owned).collect();
        if !services.is_empty() || !self.desired.options.volume_hosts.is_empty() {
            self.push(Step::AdoptVolumes { services });
        }
    }

    fn put_networks(&mut self) {
        let content = &self.desired.content;
        if self.changes.changes(Resource::Namespace, &content.namespace) {
            self.push(Step::CreateNamespace { name: content.namespace.clone() });
        }
        for network in &content.networks {
            let step = Step::PutNetwork { group: network.group.clone() };
            match self.changes.kind(Resource::Network, &network.group) {
                Some(Kind::New) => self.push(step),
                Some(Kind::Changed) => self.updates.push(step),
                Some(Kind::Unchanged | Kind::Removed) | None => {}
            }
        }
    }

    /// Postpones the expiry of unchanged services too, so that a project's database does not expire before the rest.
    fn renew_expiry(&mut self) {
        let content = &self.desired.content;
        let mut lifetimes =
            content.services.iter().filter_map(|service| service.request().expires_in_seconds);
        let Some(common) = lifetimes.find(|seconds| *seconds > 0) else { return };
        for (name, known) in &self.observed.services {
            let given = self.services.get(name.as_str());
            // The services that this release leaves out expire with the others.
            let is_left_out = known.expires_at.is_some() && content.other_services.contains(name);
            let seconds = given
                .and_then(|service| service.request().expires_in_seconds)
                .or_else(|| is_left_out.then_some(common));
            let is_own = tag(&known.tags, OWNER) == Some(&self.desired.name);
            let is_deployed = given.is_some_and(|service| self.is_due(service));
            if let Some(seconds) = seconds.filter(|seconds| *seconds > 0 && is_own && !is_deployed) {
                self.push(Step::RenewExpiry { service: name.clone(), seconds });
            }
        }
    }

    /// Completes the unchanged services that share a volume, and were deployed before sharing had to be declared.
    fn declare_writers(&mut self) {
        for (name, known) in &self.observed.services {
            let is_undeclared = known.fellow_writers.is_none() || known.assumed_writers.is_some();
            if !is_undeclared || self.changes.kind(Resource::Service, name) != Some(Kind::Unchanged) {
                continue;
            }
            let fellows = self.changes.fellow_writers(name);
            if !fellows.is_empty() {
                self.push(Step::DeclareWriters { service: name.clone(), fellows });
            }
        }
    }
}
