//! Tests who gets free room, and what a host's failures cost the services and jobs on it.

use std::time::Duration;

use berth_proto::scheduler::v1::{ExplainRequest, explain_request};
use berth_state::command::{Command, Outcome};
use berth_state::fixture::{CLUSTER, definition, task};
use berth_types::core::id::{InstanceId, TaskId};
use berth_types::ecs::command::{QueueTasks, StartTasks};
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::limits::START_ATTEMPTS;
use berth_types::ecs::task::{Queueing, StopCode, host_fault};

use super::World;
use super::standby::NO_IMAGE;

impl World {
    /// Creates a service with one task of 100 MiB, on the only host that takes tasks.
    fn on_one_host() -> Self {
        let mut world = Self::stopping_first(0);
        (2..=6).for_each(|host| world.set_status(host, InstanceStatus::Draining));
        world.scale(1);
        world.run_until_idle();
        world
    }

    /// Queues jobs of 100 MiB with the ids 1 to `count`.
    fn queue_jobs(&mut self, count: u128) {
        let job = definition("job", 1, 0, 100);
        self.machine.define(&job);
        let mut tasks: Vec<_> = (1..=count).map(|id| task(id, 0, &job, "jobs")).collect();
        let queueing = Queueing { priority: 0, deadline: None, claimed_at: None };
        tasks.iter_mut().for_each(|task| task.scheduling.queue = Some(queueing));
        self.machine.must_apply(Command::QueueTasks(QueueTasks { cluster: CLUSTER.into(), tasks }));
    }

    /// Plans the queue, and returns how many jobs still wait.
    fn run_queue(&mut self) -> usize {
        let plan = crate::queue::plan(&self.machine.state, &CLUSTER.into(), self.machine.now, &mut self.ids);
        plan.commands.into_iter().for_each(|command| drop(self.machine.must_apply(command)));
        self.machine.state.queued_in(&CLUSTER.into()).count()
    }

    fn explanation(&self, subject: explain_request::Subject) -> String {
        let mut admission = crate::tests::world::World::new().admission();
        admission.now = self.machine.now;
        let request = ExplainRequest { cluster: CLUSTER.to_owned(), subject: Some(subject) };
        crate::explain::explain(&request, &self.machine.state, &mut admission).unwrap().summary
    }
}

#[test]
fn a_crashed_task_keeps_its_room_until_its_service_shrinks() {
    let mut world = World::on_one_host();
    world.queue_jobs(10);
    assert_eq!(world.run_queue(), 1);
    world.machine.end(world.wanted()[0].id);
    assert_eq!(world.run_queue(), 1);
    let summary = world.explanation(explain_request::Subject::Task(TaskId::new(10).to_string()));
    assert!(
        summary.ends_with("held by tasks of job (900 MiB), the next task of service web (100 MiB)."),
        "{summary}"
    );

    let tasks = vec![task(11, 1, &definition("job", 1, 0, 100), "stale")];
    let outcome = world.machine.must_apply(Command::StartTasks(StartTasks { service: None, tasks }));
    assert!(
        matches!(outcome, Outcome::Started { refused } if refused.len() == 1),
        "a stale plan took the room"
    );
    world.scale(0);
    assert_eq!(world.run_queue(), 0);
}

#[test]
fn a_deployment_collects_the_room_of_ending_jobs_unless_it_can_never_fit() {
    for (memory_mib, waiting, standbys) in [(400, 11, 1), (1100, 8, 0)] {
        let mut world = World::on_one_host();
        world.queue_jobs(20);
        world.run_queue();
        world.deploy(|next| next.facts.containers[0].memory_mib = memory_mib);
        for job in 1..=3 {
            world.settle();
            world.machine.end(TaskId::new(job));
            world.run_queue();
        }
        assert_eq!((world.standbys().len(), world.run_queue()), (standbys, waiting));
        assert!(world.stopping().is_empty());
    }
}

#[test]
fn a_job_that_never_starts_tries_a_few_hosts_and_then_reports_the_cause() {
    for (mut world, attempts) in [(World::stopping_first(0), START_ATTEMPTS), (World::on_one_host(), 1)] {
        world.queue_jobs(1);
        let (job, mut hosts) = (TaskId::new(1), Vec::<InstanceId>::new());
        while !world.task(job).is_stopped() {
            assert_eq!(world.run_queue(), 0);
            assert!(!hosts.contains(&world.task(job).instance));
            hosts.push(world.task(job).instance);
            world.end_with(job, StopCode::TaskFailedToStart, NO_IMAGE);
        }
        assert_eq!((hosts.len(), &*world.task(job).stop_reason().unwrap().reason), (attempts, NO_IMAGE));
    }
}

#[test]
fn a_job_that_has_run_is_not_run_again() {
    let mut world = World::stopping_first(0);
    world.queue_jobs(1);
    world.run_queue();
    world.machine.run(TaskId::new(1));
    world.end_with(TaskId::new(1), StopCode::TaskFailedToStart, NO_IMAGE);
    assert!(world.task(TaskId::new(1)).is_stopped());
}

#[test]
fn a_hosts_crashes_are_not_the_applications() {
    let mut world = World::on_one_host();
    for reason in [host_fault::HOST_RESTARTED, host_fault::RUNTIME_RESTARTED, host_fault::LEASE_EXPIRED] {
        world.end_with(world.wanted()[0].id, StopCode::EssentialContainerExited, reason);
        world.run_until_idle();
        let primary = world.service().primary().unwrap();
        assert_eq!((primary.crashes, &primary.trouble.last_failure), (0, &None));
    }
}

#[test]
fn a_hosts_return_ends_the_backoff() {
    let mut world = World::on_one_host();
    world.set_connected(2, false);
    for _ in 0..6 {
        world.wait(Duration::from_secs(30));
        world.settle();
        world.machine.end(world.wanted()[0].id);
    }
    world.settle();
    assert!(world.wanted().is_empty());
    assert!(
        world
            .explanation(explain_request::Subject::Service("web".to_owned()))
            .contains("its backoff ends in 1")
    );
    world.set_connected(2, true);
    world.settle();
    assert_eq!(world.wanted().len(), 1);
}

#[test]
fn storing_what_a_service_lacks_ends_its_backoff() {
    let mut world = World::on_one_host();
    world.machine.must_apply(Command::RaiseLevel(berth_state::level::SUPPORTED));
    world.machine.end(world.wanted()[0].id);
    for _ in 0..5 {
        world.wait(Duration::from_secs(30));
        world.settle();
        let reason =
            "ResourceInitializationError: unable to pull secrets or registry auth: no secret db-password";
        world.end_with(world.wanted()[0].id, StopCode::TaskFailedToStart, reason);
    }
    for (name, tasks) in [("unrelated", 0), ("db-password", 1)] {
        let secret = serde_json::json!({"name": name, "seen": 0, "suffix": "a"});
        world.machine.must_apply(Command::ChangeSecret(serde_json::from_value(secret).unwrap()));
        world.settle();
        assert_eq!(world.wanted().len(), tasks, "{name}");
    }
}
