//! Holds back the stops of a service while another member of its group is down.

use berth_planners::ecs::disruption::{self, Subject};
use berth_state::command::Command;
use berth_state::ecs::view::service_group;
use berth_types::ecs::service::NewEvent;
use berth_types::ecs::task::StopCode;

use super::Planner;

impl Planner<'_, '_> {
    /// Removes the planned stops that have no permit, and returns an event that says why.
    pub(super) fn respect_group(&mut self) -> Option<NewEvent> {
        service_group::of(self.view, self.service)?;

        let mut leaving = Vec::new();
        let mut refusal = None;
        for command in std::mem::take(&mut self.plan.commands) {
            // A Spot interruption cannot wait.
            if let Command::StopTasks(stop) = &command
                && stop.code == StopCode::ServiceSchedulerInitiated
            {
                let with_these = [leaving.as_slice(), &stop.tasks].concat();
                match disruption::permit(self.view, Subject::Tasks(&with_these), self.now) {
                    Ok(permit) => {
                        leaving = with_these;
                        self.plan.commands.push(permit.guard(command));
                    }
                    Err(reason) => refusal = Some(reason),
                }
            } else {
                self.plan.commands.push(command);
            }
        }

        let reason = refusal?;
        self.plan.wake_at(self.now.plus(disruption::RECHECK));
        let name = &self.service.key.name;
        Some(format!("(service {name}) is waiting to stop a task, because {reason}.").into())
    }
}
