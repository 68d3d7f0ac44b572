//! Clients that send requests through a simulated proxy to the containers of one agent.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use berth_proto::traffic::v1 as pb;

use crate::agent::Agent;
use crate::agent::version::{Container, Version};

/// The requests that each target gets in a second.
const REQUESTS: u64 = 3;

pub(crate) struct Clients {
    agent: Agent,
    /// The target group and the version of every container that has had requests.
    reached: RefCell<Vec<(String, Version)>>,
    /// What became of each target group's requests, oldest first and without repetitions.
    fates: RefCell<BTreeMap<String, Vec<Fate>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Answered,
    Held,
    Refused,
}

// === impl Clients ===

impl Clients {
    pub(crate) fn of(agent: &Agent) -> Self {
        Self { agent: agent.clone(), reached: RefCell::default(), fates: RefCell::default() }
    }

    /// Returns whether a request to a target group whose name contains `name` has reached a container of `version`.
    pub(crate) fn have_reached(&self, name: &str, version: Version) -> bool {
        self.reached.borrow().iter().any(|(arn, own)| arn.contains(name) && *own == version)
    }

    /// Returns what has become of the requests to the target group whose name contains `name`, since the last call.
    pub(crate) fn take_fates(&self, name: &str) -> Vec<Fate> {
        let mut fates = self.fates.borrow_mut();
        let own = fates.iter_mut().find(|(arn, _)| arn.contains(name));
        own.map(|(_, fates)| std::mem::take(fates)).unwrap_or_default()
    }

    /// Records what would become of a request to a group now.
    pub(super) fn probe(&self, group: &pb::TargetGroup) {
        let fate = if group.targets.iter().any(|address| self.listener(address).is_some()) {
            Fate::Answered
        } else if group.holds_requests {
            Fate::Held
        } else {
            Fate::Refused
        };
        let mut fates = self.fates.borrow_mut();
        let own = fates.entry(group.arn.clone()).or_default();
        if own.last() != Some(&fate) {
            own.push(fate);
        }
    }

    /// Returns the container that accepts connections at an address.
    pub(super) fn listener(&self, address: &str) -> Option<Container> {
        let port = i32::from(address.parse::<SocketAddr>().ok()?.port());
        self.agent.containers(None).into_iter().find_map(|(container, bindings)| {
            let binding = bindings.iter().find(|binding| binding.host_port() == port)?;
            container.is_listening(binding.container_port().try_into().ok()?).then_some(container)
        })
    }

    /// Sends the requests of one second to the targets of a group that pass the proxy's check.
    pub(super) fn send(&self, group: &pb::TargetGroup) -> pb::TargetGroupReport {
        self.probe(group);
        let mut report = pb::TargetGroupReport { arn: group.arn.clone(), ..Default::default() };
        for address in group.targets.iter().filter(|address| !group.withheld.contains(address)) {
            let Some(container) = self.listener(address) else { continue };
            let entry = (group.arn.clone(), container.version);
            if !self.reached.borrow().contains(&entry) {
                self.reached.borrow_mut().push(entry);
            }
            let errors = if container.status() == 500 { REQUESTS } else { 0 };
            let counted = pb::TargetResponses { address: address.clone(), responses: REQUESTS, errors };
            report.requests += REQUESTS;
            report.targets.extend(group.verifies_targets.then_some(counted));
        }
        report
    }
}
