//! Publishes the addresses of the controllers, from this controller's view of the Raft membership.

use std::sync::Arc;

use tokio::sync::watch;

use crate::leadership::ServerMetrics;

/// The addresses of all Raft members, as `host:port`, sorted by controller id.
pub type PeerAddresses = Arc<[String]>;

/// Keeps the list of controller addresses in `directory` up to date until openraft stops.
pub(super) async fn follow(
    mut metrics: watch::Receiver<ServerMetrics>,
    directory: watch::Sender<PeerAddresses>,
) {
    loop {
        {
            let metrics = metrics.borrow_and_update();
            let now = || metrics.membership_config.nodes().map(|(_id, place)| &place.addr);
            directory.send_if_modified(|before| {
                let has_changed = !now().eq(before.iter());
                if has_changed {
                    *before = now().cloned().collect();
                }
                has_changed
            });
        }
        // Cancel-safe. An error means that openraft has stopped.
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
