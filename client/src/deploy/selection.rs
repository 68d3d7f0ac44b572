//! The flags that choose which services of a Compose project are deployed, and override some of their settings.

use std::collections::BTreeSet;

use super::compose::load::Project;
use super::compose::{entries, service_name};
use super::manifest::{Manifest, check_service_count};
use crate::failure::Failure;

/// The services to deploy
#[derive(Clone, Debug, Default, PartialEq)]
#[cfg_attr(feature = "clap", derive(clap::Args))]
pub struct Selection {
    /// Only these Compose services, and those that they depend on
    #[cfg_attr(feature = "clap", arg(value_name = "SERVICE"))]
    pub services: Vec<String>,
    /// Leave out the services that they depend on
    #[cfg_attr(feature = "clap", arg(long))]
    pub no_deps: bool,
    /// Replace their tasks even if nothing has changed
    #[cfg_attr(feature = "clap", arg(long))]
    pub force_recreate: bool,
    /// Override `pull_policy`; `always` deploys the tags that have moved
    #[cfg_attr(feature = "clap", arg(long, value_parser = ["always", "missing", "never"], value_name = "POLICY"))]
    pub pull: Option<String>,
    /// Override the number of replicas
    #[cfg_attr(feature = "clap", arg(long, value_parser = scale, value_name = "SERVICE=COUNT"))]
    pub scale: Vec<(String, u32)>,
    /// Whether to wait until the tasks have started.
    #[cfg_attr(feature = "clap", arg(skip))]
    pub is_awaited: bool,
    /// Whether to deploy them as stopped services, which `berth compose start` starts.
    #[cfg_attr(feature = "clap", arg(skip))]
    pub is_stopped: bool,
}

/// Fails unless the project has this service.
pub fn check_defined(project: &Project, key: &str) -> Result<(), Failure> {
    let keys: Vec<&str> = entries(&project.model["services"]).map(|(key, _)| key).collect();
    if keys.contains(&key) {
        return Ok(());
    }
    Err(Failure::usage(format!("no such service: {key}"))
        .hint(format!("the project has {}", keys.join(", "))))
}

// === impl Selection ===

impl Selection {
    pub fn check_unused(&self) -> Result<(), Failure> {
        if *self == Self::default() {
            return Ok(());
        }
        Err(Failure::usage(
            "service names, --no-deps, --force-recreate, --pull and --scale need a Compose file",
        ))
    }

    /// Fails if more services are selected than a project may have. Converting them takes more than linear time.
    pub(super) fn check_size(&self, project: &Project) -> Result<(), Failure> {
        if self.services.is_empty() {
            return check_service_count(entries(&project.model["services"]).count());
        }
        check_service_count(BTreeSet::from_iter(&self.services).len())
    }

    /// Checks the names, and writes the overrides into the project.
    pub fn prepare(&self, project: &mut Project) -> Result<(), Failure> {
        for key in self.services.iter().chain(self.scale.iter().map(|(key, _)| key)) {
            check_defined(project, key)?;
        }

        for (key, count) in &self.scale {
            project.model["services"][key]["deploy"]["replicas"] = (*count).into();
        }
        if let Some(policy) = &self.pull {
            for key in super::pull::pulled_services(project) {
                project.model["services"][&key]["pull_policy"] = policy.as_str().into();
            }
        }
        Ok(())
    }

    /// Removes the services that are not selected. They are neither deployed nor pruned.
    pub fn narrow(&self, desired: &mut Manifest) {
        let mut kept: BTreeSet<String> =
            self.services.iter().map(|key| service_name(&desired.name, key)).collect();
        for service in &mut desired.services {
            let is_selected = kept.is_empty() || kept.contains(service.request.service_name());
            service.is_forced = self.force_recreate && is_selected;
        }
        if kept.is_empty() {
            return;
        }

        // A service comes after its dependencies, so one pass backwards finds them all.
        for service in desired.services.iter_mut().rev() {
            let name = service.request.service_name();
            if !kept.contains(name) {
                desired.inactive.push(name.to_owned());
            } else if self.no_deps {
                service.depends_on.retain(|dependency| kept.contains(&dependency.service));
            } else {
                kept.extend(service.depends_on.iter().map(|dependency| dependency.service.clone()));
            }
        }
        desired.services.retain(|service| kept.contains(service.request.service_name()));
        desired.definitions.retain(|definition| kept.contains(definition.family()));
        desired.builds.retain(|build| build.families.iter().any(|family| kept.contains(family)));
    }
}

#[cfg(feature = "clap")]
fn scale(text: &str) -> Result<(String, u32), String> {
    let pair = text.split_once('=').and_then(|(key, count)| Some((key.to_owned(), count.parse().ok()?)));
    pair.ok_or_else(|| "expected SERVICE=COUNT".to_owned())
}

#[cfg(test)]
mod tests {
    use berth_proto::convention::PROJECT_SERVICES;
    use serde_json::json;

    use super::*;

    fn project(services: usize) -> Project {
        let mut project = Project::default();
        for number in 0..services {
            project.model["services"][format!("s{number}")] = json!({"image": "a"});
        }
        project
    }

    #[test]
    fn only_the_selected_services_count_against_the_limit() {
        let all = Selection::default();
        let one = Selection { services: vec!["s1".to_owned()], ..Selection::default() };
        let large = project(PROJECT_SERVICES + 1);
        assert!(all.check_size(&project(PROJECT_SERVICES)).is_ok());
        assert!(all.check_size(&large).unwrap_err().message.contains("501 services, and the limit is 500"));
        assert!(one.check_size(&large).is_ok());
    }
}
