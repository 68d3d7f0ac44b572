//! Queued tasks in the simulation: the requests that queue them, and the queue planner. The planner is woken as it is
//! in a real controller.

use berth_state::command::Command;
use berth_state::fixture::{self, CLUSTER};
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::QueueTasks;
use berth_types::ecs::task::{Queueing, Task};

use crate::agent::Behaviour;
use crate::oracle;
use crate::world::World;

impl World {
    /// Queues a few tasks of random size, most of which exit by themselves.
    pub(crate) fn queue_tasks(&mut self) {
        let fate = if self.rng.percent(80) { Behaviour::Exits(0) } else { Behaviour::Healthy };
        let deadline = self.rng.percent(40).then(|| self.later(5, 60));
        self.queue_any(fate, deadline);
    }

    /// Queues tasks that have no placement deadline and that exit by themselves.
    pub(crate) fn queue_tasks_without_deadline(&mut self) {
        (0..3).for_each(|_| self.queue_any(Behaviour::Exits(0), None));
    }

    fn queue_any(&mut self, behaviour: Behaviour, deadline: Option<Timestamp>) {
        let scale = *self.rng.pick(&[1, 1, 1, 6]);
        let definition = self.define_larger("batch", behaviour, scale);
        let group = *self.rng.pick(&["family:batch", "night", "day"]);
        let priority = i32::try_from(self.rng.below(3)).expect("the priority fits in i32");
        let tasks = (0..1 + self.rng.below(4)).map(|_| {
            let id = self.rng.ids().number();
            let mut task = Task { created_at: self.now, ..fixture::task(id, 0, &definition, group) };
            task.scheduling.queue = Some(Queueing { priority, deadline, claimed_at: None });
            task
        });
        let tasks = tasks.collect();
        self.must_apply(Command::QueueTasks(QueueTasks { cluster: CLUSTER.into(), tasks }));
    }

    /// Runs the queue planner if it is due. A state change or the planner's previous plan sets the due time.
    pub(crate) fn plan_queue(&mut self) {
        for _ in 0..3 {
            if self.queue_at.is_none_or(|at| at > self.now) {
                return;
            }
            self.queue_at = None;
            let cluster = CLUSTER.into();
            let plan = berth_scheduler::queue::plan(&self.state, &cluster, self.now, self.rng.ids());
            oracle::check_queue(&self.state, &plan);
            if let Some(at) = plan.next_wake {
                self.wake_queue(at);
            }
            if !plan.has_no_commands() {
                self.wake_queue(self.now);
            }
            for command in plan.commands {
                // The command is not rejected if an instance has become unavailable: the task just stays queued.
                self.must_apply(command);
            }
        }
    }

    pub(crate) fn wake_queue(&mut self, at: Timestamp) {
        self.queue_at = Some(self.queue_at.map_or(at, |earlier| earlier.min(at)));
    }
}
