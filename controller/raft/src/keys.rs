//! The part of key rotation that concerns peer controllers: listing their keys, and choosing the key that signs calls
//! to them.

use std::time::Duration;

use berth_process::identity::AccessKey;
use berth_process::token::Key;
use berth_proto::host::v1::{ControllerKeys, DescribeKeyRotationRequest};
use futures::future::join_all;
use tokio::time::timeout;

use crate::consensus::Consensus;

const TIMEOUT: Duration = Duration::from_secs(3);

// === impl Consensus ===

impl Consensus {
    /// Returns the keys of every controller: `own` for this one, and the queried keys of the others.
    pub async fn describe_keys(&self, own: ControllerKeys) -> Vec<ControllerKeys> {
        let own = &own;
        let calls = self.members().into_iter().map(|member| async move {
            let failed =
                |error: &str| ControllerKeys { error: error.to_owned(), ..ControllerKeys::default() };
            let keys = if member.id == self.id() {
                own.clone()
            } else {
                let mut peer = self.peer_at(&self.peers().address_of(member.id, &member.address));
                match timeout(TIMEOUT, peer.describe_keys(DescribeKeyRotationRequest {})).await {
                    Ok(Ok(response)) => response.into_inner(),
                    Ok(Err(status)) => failed(&format!("{:?}: {}", status.code(), status.message())),
                    Err(_) => failed("timeout"),
                }
            };
            ControllerKeys { controller_id: member.id.to_string(), address: member.address, ..keys }
        });
        join_all(calls).await
    }

    /// Switches to `key` for signing calls to other controllers.
    pub fn use_peer_key(&self, key: &AccessKey) {
        self.peers().signer().replace(key.access_key_id.clone(), Key::Secret(key.secret_access_key.clone()));
    }
}
