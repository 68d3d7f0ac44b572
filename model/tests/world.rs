//! A test state to validate requests against. It is built by applying commands, like a real state.

use berth_proto::ecs::v1 as pb;
use berth_state::command::{Command, Envelope, Outcome, Reply};
use berth_state::state::{Installation, invariant};
use berth_types::core::error::ApiError;
use berth_types::core::id::{Ids, InstanceId, TaskDefinitionKey};
use berth_types::core::time::Timestamp;
use berth_types::elbv2::address::Pool;
use berth_validation::Admission;
use serde_json::{Value as Json, json};

use super::json::message;

/// The capability attributes that an agent with Docker advertises.
const ATTRIBUTES: [&str; 9] = [
    "com.amazonaws.ecs.capability.docker-remote-api.1.17",
    "com.amazonaws.ecs.capability.docker-remote-api.1.18",
    "com.amazonaws.ecs.capability.docker-remote-api.1.21",
    "com.amazonaws.ecs.capability.docker-remote-api.1.29",
    "com.amazonaws.ecs.capability.logging-driver.json-file",
    "com.amazonaws.ecs.capability.privileged-container",
    "ecs.capability.container-ordering",
    "ecs.capability.container-health-check",
    "ecs.capability.pid-ipc-namespace-sharing",
];

pub(crate) struct World {
    pub(crate) state: Installation,
    /// The pool of virtual IPs for load balancers.
    pub(crate) pool: Pool,
    /// Whether an ACME server is configured.
    pub(crate) has_issuer: bool,
    ids: Ids,
}

impl World {
    /// Creates a state with the cluster `default` and no container instances.
    pub(crate) fn new() -> Self {
        let mut world = Self {
            state: Installation::default(),
            ids: Ids::from_seed(1),
            pool: Pool::default(),
            has_issuer: false,
        };
        world.cluster("default");
        world
    }

    pub(crate) fn admission(&mut self) -> Admission {
        Admission {
            now: Timestamp::from_unix_ms(1_700_000_000_000),
            ids: Ids::from_seed(self.ids.number()),
            principal: "somebody".into(),
            traceparent: None,
            pool: self.pool.clone(),
            domain: "berth.example".into(),
            has_issuer: self.has_issuer,
            installation: self.state.clone().into(),
        }
    }

    /// Applies a command, and panics if it is rejected.
    pub(crate) fn apply(&mut self, command: Command) -> Outcome {
        self.try_apply(command).expect("the command is accepted")
    }

    pub(crate) fn try_apply(&mut self, command: Command) -> Reply {
        let issued_at = Timestamp::from_unix_ms(1_700_000_000_000);
        let revision = self.state.revision() + 1;
        let reply = self.state.apply(revision, &Envelope { command, issued_at, traceparent: None }).reply;
        assert_eq!(invariant::check(&self.state), Vec::<String>::new());
        reply
    }

    pub(crate) fn cluster(&mut self, name: &str) {
        let mut admission = self.admission();
        let request = message(&json!({"clusterName": name}));
        let (_, command) = berth_validation::ecs::cluster::create(&request, &self.state, &mut admission)
            .expect("the CreateCluster request is valid");
        self.apply(command);
    }

    /// Registers a container instance with 1024 CPU units and 1024 MiB in `cluster`.
    pub(crate) fn instance(&mut self, cluster: &str) -> InstanceId {
        let mut admission = self.admission();
        let attributes: Vec<Json> = ATTRIBUTES.iter().map(|name| json!({"name": name})).collect();
        let request = message(&json!({
            "cluster": cluster,
            "totalResources": [
                {"name": "CPU", "type": "INTEGER", "integerValue": 1024},
                {"name": "MEMORY", "type": "INTEGER", "integerValue": 1024},
                {"name": "PORTS", "type": "STRINGSET", "stringSetValue": ["22"]},
                {"name": "PORTS_UDP", "type": "STRINGSET", "stringSetValue": []},
            ],
            "attributes": attributes,
        }));
        let (id, command) =
            berth_validation::ecs::container_instance::register(&request, &self.state, &mut admission)
                .expect("the RegisterContainerInstance request is valid");
        self.apply(command);
        id
    }

    pub(crate) fn try_register(&mut self, request: &Json) -> Result<TaskDefinitionKey, ApiError> {
        self.try_register_message(&message(request))
    }

    pub(super) fn try_register_message(
        &mut self,
        request: &pb::RegisterTaskDefinitionRequest,
    ) -> Result<TaskDefinitionKey, ApiError> {
        let admission = self.admission();
        let (key, command) =
            berth_validation::ecs::task_definition::register(request, &self.state, &admission)?;
        self.apply(command);
        Ok(key)
    }

    pub(crate) fn register(&mut self, request: &Json) -> TaskDefinitionKey {
        self.try_register(request).expect("the task definition is valid")
    }

    /// Registers a task definition `web` with one container `web` of 100 MiB.
    pub(crate) fn web(&mut self) -> TaskDefinitionKey {
        self.register(&json!({
            "family": "web",
            "containerDefinitions": [{"name": "web", "image": "nginx", "memory": 100}],
        }))
    }
}

/// Formats a validation result for table-driven tests: `ok`, or the exception name and message.
pub(crate) fn verdict<T>(result: Result<T, ApiError>) -> String {
    match result {
        Ok(_) => "ok".to_owned(),
        Err(error) => format!("{}: {}", error.exception.name(), error.message),
    }
}

/// Returns `base` with the fields of `changes` merged in recursively. A list in `changes` replaces the whole list, and
/// `null` unsets a field.
pub(crate) fn with(base: &Json, changes: Json) -> Json {
    match (base, changes) {
        (Json::Object(base), Json::Object(changes)) => {
            let mut merged = base.clone();
            for (key, value) in changes {
                let changed = merged.get(&key).map_or_else(|| value.clone(), |old| with(old, value.clone()));
                merged.insert(key, changed);
            }
            Json::Object(merged)
        }
        (_, changes) => changes,
    }
}
