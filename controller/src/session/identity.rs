//! Lets only one machine act for a host. `berth_validation::host::identity` has the rules.

use berth_proto::agent::v1 as pb;
use berth_state::command::Command;
use berth_state::state::{State, View};
use berth_types::core::id::{InstanceId, Region};
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::identity::LEVEL;
use berth_validation::host::identity::{self, BOOT_ID_BYTES, Verdict};
use tonic::Status;

use super::{Sessions, proposal_status};

/// The machine on which a session's agent runs.
#[derive(Default)]
pub(super) struct Machine {
    claim: pb::IdentityClaim,
    /// `Identity::admitted` at the start of the session.
    admitted: u64,
    sent: Option<pb::IdentityCheck>,
    /// Whether the claim is to be compared with the state, which happens once for each heartbeat.
    pub(super) is_due: bool,
}

// === impl Sessions ===

impl Sessions {
    /// Returns what the agent gets in place of a session, if its machine may not act for the host now.
    pub(super) async fn identify(
        &self,
        region: Option<&Region>,
        hello: &pb::Hello,
    ) -> Result<Option<pb::IdentityCheck>, Status> {
        let claim = hello.identity.clone().unwrap_or_default();
        if claim.boot_id.len() > BOOT_ID_BYTES {
            return Err(Status::invalid_argument("the boot id is too long"));
        }

        let judge = |whole: &View| {
            let view = whole.in_region(region);
            let host = hello.container_instance_id.parse().ok().and_then(|id| view.instance(id));
            match host.filter(|host| whole.level() >= LEVEL && host.status != InstanceStatus::Inactive) {
                Some(host) => identity::judge(host, &claim, self.proposer.now()),
                None => Verdict {
                    refusal: claim.is_copy.then(|| pb::IdentityCheck { is_copy: true, ..Default::default() }),
                    command: None,
                },
            }
        };

        // A reconnect needs no read from the leader. If this view is stale, the session ends when it catches up.
        if matches!(judge(&self.consensus.view()), Verdict { refusal: None, command: None })
            && hello.volumes.is_empty()
        {
            return Ok(None);
        }

        let whole =
            self.consensus.linearize().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let Verdict { refusal, command } = judge(&whole);
        if let Some(command) = command {
            self.proposer
                .propose(whole.in_region(region).addressed(command))
                .await
                .map_err(proposal_status)?;
        }
        if refusal.is_some() && claim.boot_id.is_empty() {
            return Err(Status::failed_precondition("another machine acts for this container instance"));
        }
        Ok(refusal)
    }
}

// === impl Machine ===

impl Machine {
    pub(super) fn new(hello: &pb::Hello, view: &State, id: InstanceId) -> Self {
        let boot_id = hello.identity.as_ref().map(|claim| claim.boot_id.clone()).unwrap_or_default();
        let admitted = view.instance(id).map_or(0, |host| host.identity.admitted);
        Self { claim: pb::IdentityClaim { boot_id, ..Default::default() }, admitted, ..Self::default() }
    }

    pub(super) fn set(&mut self, claim: &pb::IdentityClaim) {
        self.claim.counter = claim.counter;
        self.claim.challenge = claim.challenge;
    }

    /// Returns whether another machine has been admitted. One that was resumed from a snapshot has the same boot id.
    pub(super) fn is_replaced(&self, host: &ContainerInstance) -> bool {
        host.identity.admitted != self.admitted || host.identity.excludes(&self.claim.boot_id)
    }

    /// Returns the message that the agent should get with a heartbeat.
    pub(super) fn next_check(&mut self, host: &ContainerInstance) -> Option<pb::IdentityCheck> {
        self.is_due = !self.claim.boot_id.is_empty();
        if !self.is_due {
            return None;
        }

        let check = identity::check(&host.identity);
        if self.sent == Some(check) {
            return None;
        }
        self.sent = Some(check);
        Some(check)
    }

    pub(super) fn command(&self, host: &ContainerInstance, level: u32, now: Timestamp) -> Option<Command> {
        if level < LEVEL || self.is_replaced(host) {
            return None;
        }
        identity::record(host, &self.claim, now)
    }
}
