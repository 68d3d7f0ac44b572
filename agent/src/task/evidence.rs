//! Keeps the facts from which the controllers diagnose a task's containers, and decides when to look for more.

use berth_proto::agent::v1 as wire;
use berth_types::ecs::task::step::{Health, Stage};

use super::{Container, Task};

/// Whether the engine looks at a running container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Examination {
    #[default]
    Due,
    Running,
    /// Nothing was wrong. Another look is due if the container becomes unhealthy.
    Done,
}

// === impl Task ===

impl Task {
    /// Returns the containers that the caller should start to look at now.
    pub fn begin_examinations(&mut self) -> Vec<usize> {
        if self.stopping.is_some() {
            return Vec::new();
        }

        let mut due = Vec::new();
        for (at, container) in self.containers.iter_mut().enumerate() {
            let is_due = match container.examination {
                Examination::Due => true,
                Examination::Running => false,
                Examination::Done => container.observed.health == Health::Unhealthy,
            };
            if is_due && container.observed.stage == Stage::Running {
                container.examination = Examination::Running;
                due.push(at);
            }
        }
        due
    }

    pub fn end_examination(&mut self, at: usize, evidence: Option<wire::Evidence>, is_well: bool) {
        let Some(container) = self.containers.get_mut(at) else { return };
        container.examination = if is_well { Examination::Done } else { Examination::Due };

        // The last evidence stays once the task stops, because it may explain the stop.
        let is_running = self.stopping.is_none() && container.observed.stage == Stage::Running;
        if is_running
            && let Some(evidence) = evidence
            && evidence != container.evidence
        {
            container.evidence = evidence;
            self.is_dirty = true;
        }
    }
}

// === impl Container ===

impl Container {
    /// Records that the container is about to start. What its earlier run left says nothing about this one.
    pub(super) fn note_launch(&mut self, now_ms: i64) {
        self.evidence.left_volumes_unchanged = false;
        if self.observed.started_at_ms.is_none() && !self.has_run_before() {
            self.launched_at_ms = Some(now_ms);
        }
    }

    /// Records what an exit that nobody asked for shows.
    pub(super) fn note_failure(&mut self, is_out_of_memory: bool) {
        self.evidence.out_of_memory = is_out_of_memory;
        // A host with an emulator runs such an image, so it is a cause only if the kernel has refused the program.
        let is_refused =
            self.last_log_lines.iter().chain([&self.reason]).any(|line| line.contains("exec format error"));
        if is_refused {
            self.evidence.foreign_architecture =
                self.image.foreign_architecture.unwrap_or_default().to_owned();
        }
    }
}
