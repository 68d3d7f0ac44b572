//! The conditions of servers that cannot start.

use std::collections::BTreeMap;

use berth_types::condition::{Kind, Resource};
use berth_types::ecs::container_instance::ContainerInstance;

use super::{Judge, hosts, id};

pub(super) const CONTROLLER: &str = "berth-controller";
pub(super) const AGENT: &str = "berth-agent";
pub(super) const PROXY: &str = "berth-proxy";

impl Judge<'_> {
    pub(super) fn starts(&mut self) {
        let whole = self.whole;
        let mut causes = BTreeMap::new();
        for report in self.observed.inspections.values().flat_map(|inspection| &inspection.start_failures) {
            causes.extend(report.causes.iter().map(|(program, cause)| ((&report.host_name, program), cause)));
        }
        for ((host_name, program), cause) in causes {
            if self.runs_again(host_name, program) {
                continue;
            }
            let cause = format!("{program} on {host_name} cannot start: {cause}");
            // A cause can quote paths and settings, which are for those who may see the controllers.
            self.warn(Kind::CannotStart, whole, &subject(host_name, program), Resource::Controllers, &cause)
                .fails_if(true)
                .with("HOST", host_name);
        }
    }

    /// Returns the id of the condition that says why `program` does not run on a host, if there is one.
    pub(super) fn start_failure(&self, host_name: &str, program: &str) -> Option<String> {
        let id = id(Kind::CannotStart, self.whole, &subject(host_name, program));
        self.found.conditions.iter().any(|condition| condition.id == id).then_some(id)
    }

    /// A report outlives its failure by some seconds. Without a quorum, the state may be the older of the two.
    fn runs_again(&self, host_name: &str, program: &str) -> bool {
        let is_named = |host: &ContainerInstance| host.host_name() == host_name;
        match program {
            _ if self.observed.lacks_quorum => false,
            CONTROLLER => self.observed.controllers.iter().any(|controller| {
                controller.reachable
                    && hosts::of_controller(self.whole, controller).is_some_and(|(_, host)| is_named(host))
            }),
            // The state calls hosts connected while all are silent, so only a recent sample shows an agent.
            AGENT => hosts::registered(self.whole).any(|(_, host)| {
                is_named(host) && host.is_heard() && self.observed.samples.contains_key(&host.id)
            }),
            _ => false,
        }
    }
}

fn subject(host_name: &str, program: &str) -> String {
    format!("{host_name:.63}/{program}")
}
