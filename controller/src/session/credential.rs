//! Checks the claims in an agent's hello against the agent's credential.

use berth_proto::agent::v1 as pb;
use berth_raft::keyring::HostCredential;
use berth_state::state::{Installation, State};
use berth_types::core::id::InstanceId;
use berth_validation::host as validate;
use tonic::Status;

use super::{Sessions, proposal_status};

// === impl Sessions ===

impl Sessions {
    /// Checks that the credential may act for the instance in the agent's `Hello` message. A host that joined with a
    /// token becomes the instance's owner, and registers under its own name.
    pub(super) async fn admit(
        &self,
        credential: &HostCredential,
        hello: &mut pb::Hello,
    ) -> Result<(), Status> {
        let denied = |error: berth_types::core::error::ApiError| Status::permission_denied(error.message);
        let instance = hello.container_instance_id.parse();
        let instance = instance.map_err(|_| Status::invalid_argument("invalid container instance id"))?;

        let view = self.consensus.view();
        hello.host_name = credential.host_name(&hello.host_name, &view)?;
        let Some(host) = credential.host() else {
            return credential.check_instance(instance, &view).map_err(denied);
        };
        if let Some(bind) = validate::bind(host, instance, &hello.cluster, &view).map_err(denied)? {
            self.proposer.propose(bind).await.map_err(proposal_status)?;
        }
        Ok(())
    }
}

/// Filters the volume copies that an agent reports down to those that it may claim. A host that joined with its own
/// credential cannot take a volume from another host. This rule is lifted after a restore from a backup, because the
/// restored state may be outdated.
pub(super) fn credible_copies(
    instance: InstanceId,
    copies: &[pb::PersistentVolume],
    region: &State,
    installation: &Installation,
) -> Vec<pb::PersistentVolume> {
    let is_of_another = |copy: &pb::PersistentVolume| {
        let holder = region.volume(&copy.cluster.as_str().into(), &copy.name).and_then(|volume| volume.host);
        let is_joined = |id| installation.hosts().owner(id).is_some();
        holder.is_some_and(|holder| holder != instance && (is_joined(holder) || is_joined(instance)))
    };
    copies.iter().filter(|copy| installation.was_restored() || !is_of_another(copy)).cloned().collect()
}
