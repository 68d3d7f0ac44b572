//! Tests services on hosts with faults of the network, of starts and of disks, and the reasons why tasks stop.

use std::time::Duration;

use berth_state::command::Command;
use berth_types::core::id::{InstanceId, TaskId};
use berth_types::ecs::instance_health::{Fault, FaultKind, Verdict, Withdrawal};
use berth_types::ecs::task::{DesiredStatus, Stop, StopCode, TaskStatus};
use berth_types::elbv2::{TaskTargetStatus, TaskTargetStatusUpdate};

use super::{World, percent};

impl World {
    fn set_fault(&mut self, instance: InstanceId, kind: Option<FaultKind>) {
        let faults = kind.map(|kind| Fault::new(kind, "apply the cure")).into_iter().collect();
        self.machine.must_apply(Command::SetInstanceFaults(instance, faults));
    }

    fn withdraw(&mut self, instance: InstanceId) {
        let faults = vec![Fault::new(FaultKind::Network, "apply the cure")];
        let verdict = Verdict::new(faults, Withdrawal::Tasks);
        self.machine.must_apply(Command::SetVerdicts(vec![(instance, verdict)]));
    }

    fn set_fault_everywhere(&mut self, kind: Option<FaultKind>) {
        (1..=6).for_each(|number| self.set_fault(InstanceId::new(number), kind));
    }

    fn set_standing(&mut self, task: TaskId, standing: TaskTargetStatus) {
        self.machine.must_apply(Command::NoteStandings(vec![TaskTargetStatusUpdate { task, standing }]));
    }

    /// Simulates `seconds` in which load balancers find every task healthy except `failing`.
    fn serve_without(&mut self, failing: TaskId, seconds: u32) {
        for _ in 0..seconds {
            self.settle();
            let wanted: Vec<_> = self.wanted().iter().map(|task| (task.id, task.is_pending())).collect();
            for (id, is_pending) in wanted {
                if is_pending {
                    self.machine.run(id);
                }
                let standing =
                    if id == failing { TaskTargetStatus::Unhealthy } else { TaskTargetStatus::Healthy };
                self.set_standing(id, standing);
            }
            self.wait(Duration::from_secs(1));
        }
    }

    fn stop_reason_of(&self, task: TaskId) -> String {
        self.task(task).stop.as_ref().map(|stop| stop.reason.to_string()).unwrap_or_default()
    }

    fn has_said(&self, text: &str) -> bool {
        self.messages().iter().any(|message| message.contains(text))
    }
}

#[test]
fn a_fault_keeps_away_the_tasks_that_it_matters_to() {
    for (kind, expected) in [(FaultKind::Starts, 0), (FaultKind::Disk, 0), (FaultKind::Network, 1)] {
        let mut world = World::new(6);
        world.set_fault(InstanceId::new(1), Some(kind));
        world.run_until_idle();
        assert_eq!((world.wanted().len(), world.wanted_on(1)), (6, expected), "{kind:?}");
    }
}

#[test]
fn a_network_fault_keeps_away_tasks_behind_a_load_balancer() {
    let mut world = World::exposed();
    let empty = (1..=6).find(|number| world.wanted_on(*number) == 0).unwrap_or(1);
    let before = world.wanted_on(empty);
    world.set_fault(InstanceId::new(empty), Some(FaultKind::Network));
    world.scale(12);
    world.settle();
    assert_eq!((world.wanted().len(), world.wanted_on(empty)), (12, before));
}

#[test]
fn placement_goes_on_if_all_hosts_fail_a_check_unless_their_disks_are_full() {
    for (kind, expected) in [(FaultKind::Starts, 6), (FaultKind::Disk, 0)] {
        let mut world = World::new(6);
        world.set_fault_everywhere(Some(kind));
        world.settle();
        assert_eq!(world.wanted().len(), expected, "{kind:?}");
    }
}

#[test]
fn a_retry_avoids_the_host_on_which_the_start_failed() {
    let mut world = World::new(6);
    world.settle();
    let task = world.wanted().iter().find(|task| task.instance == InstanceId::new(1)).unwrap().id;
    let now = world.machine.now;
    world.machine.observe(task, |observed| {
        let reason = "CannotStartContainerError: no chain".into();
        observed.stop = Some(Stop { code: StopCode::TaskFailedToStart, reason, at: now });
        observed.last_status = TaskStatus::Stopped;
        observed.stopped_at = Some(now);
    });
    world.run_until_idle();
    assert_eq!((world.wanted().len(), world.wanted_on(1)), (6, 0));
}

#[test]
fn a_deployment_stops_no_healthy_task_while_its_replacement_would_fail() {
    for kind in [FaultKind::Starts, FaultKind::Disk] {
        let mut world = World::with(2, percent(0, 100));
        world.run_until_idle();
        world.set_fault_everywhere(Some(kind));
        let next = world.deploy(|_| {});
        world.settle();
        assert_eq!((world.wanted().len(), world.stopping().len()), (2, 0), "{kind:?}");
        assert!(world.has_said("is IMPAIRED: apply the cure"), "{:?}", world.messages());
        world.set_fault_everywhere(None);
        world.run_until_idle();
        assert_eq!(world.task_ids_of(next).len(), 2, "{kind:?}");
    }
}

#[test]
fn failed_load_balancer_checks_are_named_with_their_target_group() {
    let mut world = World::exposed();
    let (task, group) = (world.wanted()[0].id, world.groups()[0].clone());
    world.serve_without(task, 60);
    assert_eq!(
        world.stop_reason_of(task),
        format!("Task failed ELB health checks in (target-group {group})")
    );
    assert!(world.has_said(&format!("is unhealthy in (target-group {group})")), "{:?}", world.messages());
}

#[test]
fn a_task_that_its_network_cuts_off_moves_to_a_better_host_without_blame() {
    let mut world = World::exposed();
    let (task, host) = (world.wanted()[0].id, world.wanted()[0].instance);
    world.set_fault(host, Some(FaultKind::Network));
    world.serve_without(task, 60);
    assert!(world.stop_reason_of(task).contains("network fault"), "{}", world.stop_reason_of(task));
    assert_eq!(world.task(task).unhealthy_at, None);
}

#[test]
fn a_task_that_the_network_cuts_off_stays_if_no_host_is_better() {
    let mut world = World::exposed();
    let (task, tasks) = (world.wanted()[0].id, world.machine.state.tasks().count());
    world.set_fault_everywhere(Some(FaultKind::Network));
    world.serve_without(task, 60);
    assert!(world.has_said("a fault of the network"), "{:?}", world.messages());
    world.set_fault_everywhere(None);
    world.serve_without(task, 120);
    assert_eq!(world.machine.state.tasks().count(), tasks, "the checks get time to pass again");
    assert_eq!(world.task(task).desired, DesiredStatus::Running);
    world.serve_without(task, 120);
    assert!(world.stop_reason_of(task).starts_with("Task failed ELB health checks"));
}

#[test]
fn a_replica_on_a_withdrawn_host_loses_its_requests_at_once_and_moves_late() {
    let mut world = World::exposed();
    let (task, host, tasks) =
        (world.wanted()[0].id, world.wanted()[0].instance, world.machine.state.tasks().count());
    world.withdraw(host);
    assert!(world.wanted().iter().all(|it| world.machine.state.gets_requests(it) == (it.instance != host)));
    world.serve_without(task, 110);
    assert_eq!(
        (world.machine.state.tasks().count(), world.task(task).desired),
        (tasks, DesiredStatus::Running)
    );
    world.serve_without(task, 30);
    assert!(world.stop_reason_of(task).contains("host has a fault"), "{}", world.stop_reason_of(task));
    assert!(world.wanted().iter().all(|it| it.instance != host));
}

#[test]
fn the_only_task_keeps_its_requests_until_another_host_has_taken_over() {
    let mut world = World::exposed();
    world.scale(1);
    world.serve(60);
    let (task, host) = (world.wanted()[0].id, world.wanted()[0].instance);
    world.withdraw(host);
    world.settle();
    assert_eq!(world.wanted().len(), 2);
    assert!(world.machine.state.gets_requests(world.task(task)));
    world.serve(20);
    assert!(matches!(world.wanted().as_slice(), [only] if only.instance != host));
}

#[test]
fn a_disk_that_stalls_for_a_minute_replaces_no_single_task() {
    let mut world = World::new(1);
    world.run_until_idle();
    let host = world.wanted()[0].instance;
    world.set_fault(host, Some(FaultKind::Writes));
    let verdict = Verdict::new(Vec::new(), Withdrawal::Tasks);
    world.machine.must_apply(Command::SetVerdicts(vec![(host, verdict)]));
    for tasks in [1, 2] {
        world.wait(Duration::from_secs(61));
        world.settle();
        assert_eq!(world.wanted().len(), tasks);
    }
}

#[test]
fn a_withdrawn_host_keeps_its_tasks_while_the_other_hosts_are_full() {
    let mut world = World::exposed();
    world.scale(1_000);
    world.serve_without(TaskId::new(0), 20);
    let (total, own) = (world.wanted().len(), world.wanted_on(1));
    assert!(total < 1_000 && own > 0, "{own} of {total}");
    world.scale(total.try_into().unwrap());
    world.withdraw(InstanceId::new(1));
    world.wait(Duration::from_mins(3));
    world.serve_without(TaskId::new(0), 20);
    assert_eq!((world.wanted().len(), world.wanted_on(1)), (total, own));
}
