//! Tests of what happens to tasks when their instance gets a Spot interruption.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::fixture::{Machine, definition, instance, service, service_task, task};
use berth_types::core::id::{DeploymentId, InstanceId, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::ecs::attribute::Attributes;
use berth_types::ecs::capacity_provider::SPOT;
use berth_types::ecs::task::{DesiredStatus, StopCode, Task};

use super::{HOURS, Interruption, NOTICE, plan};

fn on_spot(task: Task) -> Task {
    let spec = pb::Task { capacity_provider_name: Some(SPOT.to_owned()), ..pb::Task::default() };
    Task { spec: Some(Wire::new(spec)), ..task }
}

/// Returns a state machine whose instance 1 runs three tasks: a Spot task of `web` (1), a standalone Spot task (2) and
/// a task that is not Spot (3).
fn machine() -> Machine {
    let mut machine = Machine::new();
    machine.register(instance(1, "a", 1000, 1000));
    let web = definition("web", 1, 100, 100);
    machine.define(&web);
    let owner = service("web", 1, &web.key);
    machine.create(&owner);
    machine.start(vec![on_spot(service_task(1, 1, &web, &owner, DeploymentId::new(1)))]);
    machine.start(vec![on_spot(task(2, 1, &web, "g")), task(3, 1, &web, "g")]);
    for id in [1, 2, 3] {
        machine.run(TaskId::new(id));
    }
    machine
}

fn wanted(machine: &Machine) -> Vec<u128> {
    let tasks = machine.state.tasks().filter(|task| task.desired == DesiredStatus::Running);
    tasks.map(|task| task.id.number()).collect()
}

/// Applies the planned commands, and returns the time at which the planner wants to run again.
fn apply_plan(machine: &mut Machine) -> Option<Timestamp> {
    let mut planned = plan(&machine.state, machine.now);
    planned.merge(crate::service::stops_at_deadlines(&machine.state, machine.now));
    for command in planned.commands {
        machine.must_apply(command);
    }
    planned.next_wake
}

#[test]
fn service_spot_tasks_get_their_notice_and_other_tasks_keep_running() {
    let mut machine = machine();
    assert_eq!((apply_plan(&mut machine), wanted(&machine)), (None, vec![1, 2, 3]));
    let interruption = Interruption { since: machine.now, by_hours: false };
    machine.must_apply(Command::PutAttributes(vec![(InstanceId::new(1), interruption.attributes())]));
    // The service's task is stopped 30 seconds (the default stop timeout) before the Spot interruption notice expires.
    let last = Interruption::of(machine.state.instance(InstanceId::new(1)).unwrap()).unwrap().since;
    let last = last.plus(NOTICE - Duration::from_secs(30));
    assert_eq!((apply_plan(&mut machine), wanted(&machine)), (Some(last), vec![1, 3]));
    machine.now = last;
    assert_eq!((apply_plan(&mut machine), wanted(&machine)), (None, vec![3]));
    let stop = machine.state.task(TaskId::new(1)).and_then(|task| task.stop.clone()).unwrap();
    assert_eq!((stop.code, &*stop.reason), (StopCode::SpotInterruption, "Your Spot Task was interrupted."));
}

#[test]
fn spot_hours_start_interruptions_and_end_only_their_own() {
    let mut machine = machine();
    let at = |hour: i64| Timestamp::from_unix_ms((20_000 * 24 + hour) * 3_600_000);
    let id = InstanceId::new(1);
    let interruption = |machine: &Machine| Interruption::of(machine.state.instance(id).unwrap());
    machine.now = at(5);
    let night = Attributes::from_iter([(HOURS, Some("20:00-06:00"))]);
    machine.must_apply(Command::PutAttributes(vec![(id, night)]));
    assert_eq!((apply_plan(&mut machine), interruption(&machine)), (Some(at(6)), None));
    machine.now = at(6);
    assert_eq!(apply_plan(&mut machine), Some(at(20)));
    assert_eq!(interruption(&machine), Some(Interruption { since: at(6), by_hours: true }));
    machine.now = at(20);
    apply_plan(&mut machine);
    assert_eq!(interruption(&machine), None);
    let by_hand = Interruption { since: at(20), by_hours: false };
    machine.must_apply(Command::PutAttributes(vec![(id, by_hand.attributes())]));
    apply_plan(&mut machine);
    assert_eq!(interruption(&machine), Some(by_hand), "who began it by hand ends it by hand");
}
