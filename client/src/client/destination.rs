//! Tells the observer where a change goes before it is sent, so that no command has to.

use std::any::Any;

use berth_proto::admin::v1::{
    AddDomainsRequest, DeployProjectRequest, ExposeServiceRequest, RollBackProjectRequest,
};
use berth_proto::ecs::v1::{CreateClusterRequest, DeleteClusterRequest, UpdateClusterRequest};
use berth_proto::scheduler::v1::RebalanceRequest;

use super::Client;
use crate::names::short;
use crate::report::Event;

/// How the names of operations begin that only read or log in. A test compares them with the schema.
const READS: [&str; 21] = [
    "AssumeRole",
    "BatchCheck",
    "BatchGet",
    "Check",
    "CompleteLogin",
    "Describe",
    "Discover",
    "Explain",
    "Filter",
    "Get",
    "Head",
    "List",
    "Logout",
    "Lookup",
    "Read",
    "Simulate",
    "StartLogin",
    "Test",
    "Validate",
    "WhatIf",
    "WhoAmI",
];

/// Where a client's requests go.
#[derive(Clone, Debug)]
pub(crate) struct Destination {
    /// The profile, and what overrides it, in words.
    pub(crate) installation: String,
    pub(crate) cluster: String,
}

// === impl Client ===

impl Client {
    /// Returns a client that reports each change with [`Event::Change`].
    pub(crate) fn announcing(self, destination: Destination) -> Self {
        Self { destination: Some(destination), ..self }
    }

    pub(crate) fn in_cluster(&self, cluster: &str) -> Self {
        let mut client = self.clone();
        if let Some(destination) = &mut client.destination {
            cluster.clone_into(&mut destination.cluster);
        }
        client
    }

    pub(super) fn announce_if_change(&self, path: &str, request: &dyn Any) {
        if !is_read(path) && !is_preview(request) {
            self.announce(named_cluster(request));
        }
    }

    pub(super) fn announce(&self, cluster: Option<&str>) {
        if let Some(destination) = self.destination.as_ref().filter(|_| self.dry_run.is_none()) {
            let cluster = short(cluster.unwrap_or(&destination.cluster));
            self.reporter.send(Event::Change { installation: &destination.installation, cluster });
        }
    }
}

fn is_read(path: &str) -> bool {
    READS.iter().any(|start| short(path).starts_with(start))
}

fn is_preview(request: &dyn Any) -> bool {
    request.downcast_ref::<DeployProjectRequest>().is_some_and(|deploy| deploy.dry_run || deploy.plan_only)
        || request.downcast_ref::<RollBackProjectRequest>().is_some_and(|rollback| rollback.dry_run)
        || request.downcast_ref::<RebalanceRequest>().is_some_and(|rebalance| rebalance.dry_run)
        || request.downcast_ref::<AddDomainsRequest>().is_some_and(|add| add.prepare_only)
        || request.downcast_ref::<ExposeServiceRequest>().is_some_and(|expose| expose.prepare_only)
}

/// Returns the cluster that a request is about, if that need not be the session's.
fn named_cluster(request: &dyn Any) -> Option<&str> {
    let created = request.downcast_ref().map(CreateClusterRequest::cluster_name);
    created
        .or_else(|| request.downcast_ref().map(UpdateClusterRequest::cluster))
        .or_else(|| request.downcast_ref().map(DeleteClusterRequest::cluster))
}

#[cfg(test)]
mod tests {
    use berth_proto::schema::METHODS;

    use super::*;

    #[test]
    fn what_the_audit_trail_takes_for_a_read_is_not_announced() {
        let unary = METHODS.iter().filter(|method| !method.is_server_streaming);
        let reads =
            unary.filter(|method| method.options.get("audit").is_some_and(|kind| kind.ends_with("read")));
        let announced: Vec<&str> =
            reads.filter(|method| !is_read(method.path)).map(|method| method.name).collect();
        // CloudTrail calls it a read, but it is the first step of a push.
        assert_eq!(announced, ["InitiateLayerUpload"]);
    }
}
