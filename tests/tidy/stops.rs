//! Keeps the stops of a service's tasks in the service's planner. The scheduler's `lib.rs` has the reasons.

use super::assert_clean;
use super::files::rust;

/// The files that may build the command which stops tasks, each with the tasks that it stops.
const ALLOWED: [(&str, &str); 8] = [
    ("model/scheduler/src/service", "those of the service that is being planned"),
    ("model/scheduler/src/queue.rs", "jobs that have waited too long"),
    ("model/scheduler/src/room/trial.rs", "any, on a copy of the state"),
    ("model/planners/src/ecs.rs", "standalone tasks"),
    ("model/planners/src/schedules/follow.rs", "the runs of schedules"),
    ("model/validation/src/ecs/task.rs", "the task that StopTask names"),
    (
        "model/state/src/ecs/apply/quarantine.rs",
        "the task that a service's planner has chosen, or a standalone one",
    ),
    ("model/state/src/volume/apply.rs", "the users of a volume that an operator moves or restores"),
];

#[test]
fn only_its_own_planner_stops_a_task_of_a_service() {
    let mut objections = Vec::new();
    for file in rust().into_iter().filter(|file| file.path.contains("/src/") && !file.path.contains("tests"))
    {
        let source = file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let builds = |line: &str| line.contains("StopTasks {") && !line.contains("struct StopTasks");
        if source.lines().any(builds) && ALLOWED.iter().all(|(path, _)| !file.path.starts_with(path)) {
            objections.push(file.path.clone());
        }
    }
    assert_clean("record that the task should leave, and let `service::departure` stop it", &objections);
}
