//! Admission control: checks whether a task fits into the resources that are actually free on the host.
//!
//! The controller's view can lag behind, because a stopping task holds each container's resources until that container
//! has exited. A task that does not fit yet waits, but does not block other tasks that fit.

use std::sync::Arc;

use berth_types::ecs::resource::{Requirements, Shortage, fits};
use berth_types::ecs::task::step::Action;

use super::EventLoop;
use super::operation::has_port_ranges;
use crate::manifest::DesiredTask;
use crate::task::{ManifestStatus, Task};

// === impl EventLoop ===

impl EventLoop {
    /// Reserves a task's resources if they are free. Otherwise the task waits, and fails after the admission timeout.
    pub(super) fn admit(&mut self, id: &str) {
        let Some(task) = self.tasks.get(id) else { return };
        if task.is_admitted()
            || task.desired().is_standby
            || task.is_stopping()
            || task.desired().definition.invalid_reason.is_some()
        {
            self.waiting.remove(id);
            return;
        }

        let timeout_ms = i64::try_from(self.options.admission_timeout.as_millis()).unwrap_or(i64::MAX);
        let deadline_ms = task.arrived_at_ms().saturating_add(timeout_ms);
        let needed = task.desired().definition.requirements(|_| true);
        let free = match self.predecessor(task) {
            Some(other) => Err(format!("task {other} has not exited")),
            None => self.check_capacity(&needed).map_err(|short| format_shortages(&short)),
        };

        match free {
            Ok(()) => {
                self.waiting.remove(id);
                self.update_task(id, |task, _| task.admit());
            }
            Err(short) if deadline_ms <= self.clock.unix_ms() => {
                self.waiting.remove(id);
                let reason =
                    format!("Task failed to start: the instance has insufficient resources ({short})");
                self.update_task(id, |task, now| task.reject(reason, now));
            }
            Err(short) if self.waiting.insert(id.to_owned()) => {
                tracing::info!(task = id, short, "task is waiting for other tasks to release resources");
                self.timers.insert((deadline_ms, id.to_owned()));
            }
            Err(_) => {}
        }
    }

    /// Starts the waiting tasks that fit after resources were freed.
    pub(super) fn admit_waiting(&mut self) {
        for id in self.waiting.clone() {
            self.advance(&id);
        }
    }

    /// Returns the host ports to avoid when allocating a port range for a new container: ports that tasks hold or wait
    /// for, and reserved ports. The result is empty if no action in `begin` allocates a range.
    pub(super) fn taken_ports(&self, id: &str, begin: &[(usize, Action)]) -> Arc<Requirements> {
        let chooses_ports = |(at, action): &(usize, Action)| {
            let task = self.tasks.get(id);
            *action == Action::Create
                && task.is_some_and(|task| has_port_ranges(&task.desired().definition, *at))
        };
        if !begin.iter().any(chooses_ports) {
            return Arc::default();
        }

        let mut taken = self.reserved_resources();
        let waiting = self.tasks.values().filter(|task| !task.is_finished() && !task.is_admitted());
        for task in waiting {
            taken.add(&task.desired().definition.requirements(|_| true));
        }

        let capacity = &self.options.capacity;
        for port in capacity.reserved_tcp_ports.iter() {
            taken.tcp_ports.insert(port);
        }
        for port in capacity.reserved_udp_ports.iter() {
            taken.udp_ports.insert(port);
        }
        Arc::new(taken)
    }

    /// Returns the id of an orphan (a task that is not in the manifest) that must exit before `task` may start. This
    /// applies if `task` has volumes or needs a lease. The controllers normally enforce this order too, but cannot if
    /// they were restored from a backup that lacks the orphan.
    fn predecessor(&self, task: &Task) -> Option<&str> {
        let new = task.desired();
        if new.volumes.is_empty() && !new.is_fenced {
            return None;
        }

        let is_related = |old: &DesiredTask| {
            let is_same_family = old.definition.message.family() == new.definition.message.family();
            let is_wanted = |name: &str| new.volumes.iter().any(|volume| volume.name == name);
            is_same_family || old.volumes.iter().any(|volume| is_wanted(&volume.name))
        };
        let mut orphans = self.tasks.values().filter(|old| old.manifest_status() == ManifestStatus::Orphan);
        let old = orphans.find(|old| old.is_admitted() && !old.is_finished() && is_related(old.desired()))?;
        Some(&old.desired().id)
    }

    fn check_capacity(&self, needed: &Requirements) -> Result<(), Vec<Shortage>> {
        fits(needed, &self.options.capacity, &self.reserved_resources())
    }

    fn reserved_resources(&self) -> Requirements {
        let mut held = Requirements::default();
        for task in self.tasks.values().filter(|task| !task.is_finished()) {
            held.add(&task.reserved_resources());
        }
        held
    }
}

fn format_shortages(short: &[Shortage]) -> String {
    short.iter().map(Shortage::to_string).collect::<Vec<_>>().join(", ")
}
