//! The files of a project that has all that a release must put into an order, and the request that deploys them.

use serde_json::{Value, json};

use super::shop::definition;
use crate::agent::version::{PORT, Version};
use crate::api::to_json;

/// Services are named `PROJECT-KEY`.
#[derive(Clone, Debug)]
pub(super) struct Files {
    pub(super) project: String,
    /// The key of the service that has the domain and the port.
    pub(super) site: &'static str,
    pub(super) site_image: String,
    pub(super) worker_image: String,
    pub(super) db_image: String,
    /// The image of the job that the site waits for.
    pub(super) migration: Option<String>,
    pub(super) release_command: Option<&'static str>,
    pub(super) port: Option<usize>,
    pub(super) has_domain: bool,
    /// A job that nothing waits for.
    pub(super) has_seed: bool,
    pub(super) has_cache: bool,
    pub(super) worker_has_volume: bool,
    /// A secret that the worker reads, and that the files do not create.
    pub(super) worker_secret: Option<String>,
}

pub(super) fn image(version: Version, tag: impl std::fmt::Display) -> String {
    format!("{}:{tag}", version.image())
}

impl Files {
    pub(super) fn new(project: &str) -> Self {
        let good = image(Version::Good, project);
        Self {
            project: project.to_owned(),
            site: "web",
            site_image: good.clone(),
            worker_image: format!("{good}-worker"),
            db_image: format!("{good}-db"),
            migration: None,
            release_command: None,
            port: None,
            has_domain: false,
            has_seed: false,
            has_cache: false,
            worker_has_volume: false,
            worker_secret: None,
        }
    }

    pub(super) fn name(&self, key: &str) -> String {
        format!("{}-{key}", self.project)
    }

    pub(super) fn domain(&self) -> String {
        format!("{}.localhost", self.project)
    }

    /// Returns the request for all services, or for `only` one.
    pub(super) fn request(&self, only: Option<&str>) -> Value {
        let data = format!("{}_data", self.project);
        let mut parts = vec![self.server("db", &self.db_image, Some(&data))];
        parts.extend(self.migration.iter().map(|image| self.job("migrate", image)));
        parts.extend(self.has_seed.then(|| self.job("seed", &image(Version::Migrates, "seed"))));
        parts.extend(self.has_cache.then(|| self.server("cache", &image(Version::Good, "cache"), None)));
        // The worker comes before the site, and depends on nothing.
        parts.extend([self.worker(), self.site()]);
        let is_chosen = |part: &(Value, Value)| only.is_none_or(|key| part.0["family"] == self.name(key));
        let (chosen, others): (Vec<_>, Vec<_>) = parts.into_iter().partition(is_chosen);
        let (definitions, mut services): (Vec<_>, Vec<_>) = chosen.into_iter().unzip();
        if only.is_some() {
            services[0]["depends_on"] = json!([]);
        }
        let others = Vec::from_iter(others.iter().map(|(definition, _)| &definition["family"]));
        json!({
            "project": self.project,
            "content": {
                "compose_project": self.project, "task_definitions": definitions, "services": services, "other_services": others,
            },
            "options": {"prune": only.is_none(), "bake_seconds": 0, "timeout_seconds": 150},
        })
    }

    fn server(&self, key: &str, image: &str, volume: Option<&str>) -> (Value, Value) {
        let name = self.name(key);
        let service = json!({"request": {"service_name": name, "task_definition": name, "desired_count": 1}});
        (definition(&name, image, volume), service)
    }

    fn job(&self, key: &str, image: &str) -> (Value, Value) {
        let (definition, mut service) = self.server(key, image, None);
        service["one_shot"] = json!(true);
        service["request"]["restart_policy"] = json!({"only_on_failure": true, "max_attempts": 0});
        service["request"]["deployment_configuration"] =
            json!({"minimum_healthy_percent": 0, "maximum_percent": 100});
        service["depends_on"] = json!([{"service": self.name("db"), "goal": "SERVICE_GOAL_STARTED"}]);
        (definition, service)
    }

    fn worker(&self) -> (Value, Value) {
        let uploads = format!("{}_uploads", self.project);
        let (mut definition, service) =
            self.server("worker", &self.worker_image, self.worker_has_volume.then_some(&uploads));
        if let Some(secret) = &self.worker_secret {
            definition["execution_role_arn"] = json!("arn:aws:iam::000000000000:role/ecsTaskExecutionRole");
            definition["container_definitions"][0]["secrets"] =
                json!([{"name": "KEY", "value_from": secret}]);
        }
        (definition, service)
    }

    fn site(&self) -> (Value, Value) {
        let (mut definition, mut service) = self.server(self.site, &self.site_image, None);
        definition["container_definitions"][0]["port_mappings"] =
            json!([{"container_port": PORT, "host_port": 0, "name": "http"}]);
        if self.migration.is_some() {
            service["depends_on"] =
                json!([{"service": self.name("migrate"), "goal": "SERVICE_GOAL_COMPLETED"}]);
        }
        if let Some(port) = self.port {
            service["ports"] = json!([{"container_port": PORT, "port": port}]);
        }
        if self.has_domain {
            service["domains"] = json!([self.domain()]);
            service["request"]["gateway_connectors"] = json!([{"port_name": "http"}]);
        }
        if let Some(command) = self.release_command {
            let command = berth_proto::convention::Release {
                container: "main".to_owned(),
                command: vec![command.to_owned()],
                timeout_minutes: 1,
            };
            service["request"]["deployment_configuration"] =
                json!({"lifecycle_hooks": [to_json(&command.hook())]});
        }
        (definition, service)
    }
}
