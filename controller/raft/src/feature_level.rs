//! Raises the feature level of the log ([`berth_state::level`]) as soon as every controller supports the higher level.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_state::command::Command;
use berth_state::level;
use tracing::{debug, info};

use crate::ControllerId;
use crate::consensus::Consensus;
use crate::greeting::greet;

/// The interval between polls of the other controllers' feature levels.
const PERIOD: Duration = Duration::from_secs(5);

// === impl Consensus ===

impl Consensus {
    /// Polls the other controllers while this one is the leader, until the log's feature level is the highest that this
    /// build supports.
    pub(super) async fn raise_level(self) {
        let mut leadership = self.leadership();
        // An error means that this controller is stopping.
        while leadership.wait_for(|now| now.is_leader).await.is_ok() {
            // A new leader may not have applied the entry that raised the feature level yet, so read linearizably.
            if self.linearize().await.is_ok() {
                if self.view().level() >= level::SUPPORTED {
                    return;
                }
                self.raise_if_supported().await;
            }
            tokio::time::sleep(PERIOD).await;
        }
    }

    async fn raise_if_supported(&self) {
        // Hold the lock so that no controller joins while the feature level is being raised.
        let _alone = self.membership_lock().lock().await;
        let others: BTreeMap<ControllerId, String> = self
            .members()
            .into_iter()
            .filter(|member| member.id != self.id())
            .map(|member| (member.id, self.peers().address_of(member.id, &member.address)))
            .collect();
        let heard = greet(self.peers(), &self.greeting(), others.values().cloned().collect()).await;
        let able = heard.into_iter().filter(|one| one.response.level >= level::SUPPORTED);
        let able: BTreeSet<ControllerId> = able.map(|one| one.response.controller_id.into()).collect();
        let unable: Vec<_> = others.keys().filter(|id| !able.contains(id)).map(ToString::to_string).collect();
        if !unable.is_empty() {
            debug!(
                controllers = unable.join(", "),
                "new features stay disabled until these controllers are upgraded or removed"
            );
            return;
        }
        match self.proposer().propose(Command::RaiseLevel(level::SUPPORTED)).await {
            Ok(_) => {
                info!(
                    level = level::SUPPORTED,
                    "all controllers support this version; raised the feature level"
                )
            }
            Err(error) => debug!(%error, "cannot raise the feature level yet"),
        }
    }
}
