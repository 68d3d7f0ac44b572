//! A state machine that applies commands to a state, for the tests and benchmarks of all crates of the model.

use berth_types::core::id::{Revision, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::{StartTasks, TaskReport};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::{Observed, Task, TaskStatus};
use berth_types::ecs::task_definition::TaskDefinition;

use crate::command::{Command, Envelope, Outcome, Reply};
use crate::state::Installation;

pub use berth_types::fixture::*;

/// A state machine for tests: a state with its revision and clock.
#[derive(Clone)]
pub struct Machine {
    pub state: Installation,
    pub revision: Revision,
    pub now: Timestamp,
    /// The applied commands. Recorded only while this is `Some`.
    pub log: Option<Vec<(Revision, Envelope)>>,
}

// === impl Machine ===

impl Machine {
    /// Creates a state that contains only the default cluster.
    #[expect(clippy::new_without_default, reason = "a new machine already has a cluster")]
    pub fn new() -> Self {
        let mut machine = Self { state: Installation::default(), revision: 0, now: START, log: None };
        machine.must_apply(Command::CreateCluster(cluster()));
        machine
    }

    pub fn apply(&mut self, command: Command) -> Reply {
        self.revision += 1;
        let envelope = Envelope { command, issued_at: self.now, traceparent: None };
        let applied = self.state.apply(self.revision, &envelope);
        if let Some(log) = &mut self.log {
            log.push((self.revision, envelope));
        }
        applied.reply
    }

    /// Applies a command, and panics if it is rejected.
    pub fn must_apply(&mut self, command: Command) -> Outcome {
        let text = format!("{command:?}");
        match self.apply(command) {
            Ok(outcome) => outcome,
            Err(rejection) => panic!("{rejection}: {text}"),
        }
    }

    pub fn register(&mut self, instance: ContainerInstance) {
        self.must_apply(Command::RegisterInstance(Box::new(instance)));
    }

    pub fn define(&mut self, definition: &TaskDefinition) {
        self.must_apply(Command::RegisterTaskDefinition(Box::new(definition.clone())));
    }

    pub fn create(&mut self, service: &Service) {
        self.must_apply(Command::CreateService(Box::new(service.clone())));
    }

    /// Starts tasks that all have the same owner. Service tasks are started at the service's current generation.
    pub fn start(&mut self, tasks: Vec<Task>) {
        let service = tasks.first().and_then(Task::service);
        let service = service.map(|key| {
            let generation = self.state.service(&key).map_or(0, |service| service.generation);
            (key, generation)
        });
        let outcome = self.must_apply(Command::StartTasks(StartTasks { service, tasks }));
        assert_eq!(outcome, Outcome::Started { refused: Vec::new() });
    }

    /// Applies `change` to a task's observed state, and reports the result from the task's instance with the next
    /// report version.
    pub fn observe(&mut self, task: TaskId, change: impl FnOnce(&mut Observed)) {
        let known = self.state.task(task).expect("the task was started");
        let mut observed = known.observed.clone();
        observed.report_version += 1;
        change(&mut observed);
        let instance = known.instance;
        let reports = vec![TaskReport { task, observed }];
        self.must_apply(Command::ReportTasks { instance, reports });
    }

    /// Reports a task as RUNNING, started at the current time.
    pub fn run(&mut self, task: TaskId) {
        let now = self.now;
        self.observe(task, |observed| {
            observed.last_status = TaskStatus::Running;
            observed.started_at = Some(now);
        });
    }

    /// Reports a task as STOPPED.
    pub fn end(&mut self, task: TaskId) {
        let now = self.now;
        self.observe(task, |observed| {
            observed.last_status = TaskStatus::Stopped;
            observed.stopped_at = Some(now);
        });
    }
}
