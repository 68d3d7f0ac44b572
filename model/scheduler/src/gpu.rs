//! Assigns an instance's GPUs to tasks. Like all decisions, the GPU ids are chosen before the command enters the Raft
//! log.

use std::collections::BTreeMap;

use berth_state::ecs::view::gpu::free;
use berth_state::state::State;
use berth_types::core::id::InstanceId;
use berth_types::ecs::task::Task;

/// Assigns free GPUs of its instance to each placed task that needs them. GPUs given to earlier tasks in the slice
/// count as taken.
pub fn assign(view: &State, tasks: &mut [Task]) {
    let mut left: BTreeMap<InstanceId, Vec<String>> = BTreeMap::new();
    for task in tasks.iter_mut().filter(|task| task.needs.gpus > 0 && task.is_placed()) {
        let free = left.entry(task.instance).or_insert_with(|| free(view, task.instance));
        let count = usize::try_from(task.needs.gpus).unwrap_or(usize::MAX).min(free.len());
        task.scheduling.gpu_ids = free.drain(..count).collect();
    }
}

#[cfg(test)]
mod tests {
    use berth_state::command::{Command, Outcome};
    use berth_state::fixture::{Machine, definition, instance, task};
    use berth_types::core::id::TaskId;
    use berth_types::ecs::command::StartTasks;
    use berth_types::ecs::resource::Shortage;

    use super::*;

    #[test]
    fn no_gpu_is_assigned_twice() {
        let mut machine = Machine::new();
        let mut host = instance(1, "a", 1000, 1000);
        host.capacity.gpu_ids = ["gpu-0", "gpu-1", "gpu-2"].map(str::to_owned).to_vec();
        machine.register(host);
        let mut learn = definition("learn", 1, 10, 10);
        learn.facts.containers[0].gpus = 1;
        machine.define(&learn);
        let mut tasks = [1, 2].map(|number| task(number, 1, &learn, "g"));
        assign(&machine.state, &mut tasks);
        assert_eq!(tasks[0].scheduling.gpu_ids, ["gpu-0"]);
        assert_eq!(tasks[1].scheduling.gpu_ids, ["gpu-1"]);
        let mut rival = [task(3, 1, &learn, "g")];
        assign(&machine.state, &mut rival);
        machine.start(tasks.to_vec());
        assert_eq!(free(&machine.state, InstanceId::new(1)), ["gpu-2"]);

        // The task `rival` and task 1 were planned from the same state, so both were assigned `gpu-0`. `rival` is
        // rejected, even though another GPU is free.
        let start = StartTasks { service: None, tasks: rival.to_vec() };
        let Outcome::Started { refused } = machine.must_apply(Command::StartTasks(start)) else {
            panic!("it starts tasks")
        };
        assert_eq!(refused[0].shortages, [Shortage::Gpu { needed: 1, free: 0 }]);
        machine.end(TaskId::new(1));
        machine.start(rival.to_vec());
    }
}
