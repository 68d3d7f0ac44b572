//! Retains DNS names and the task network from one session to the next, so that the controller need not resend them.

use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::controller_message::Message as Down;
use berth_types::task_network::update::merge_digests;

/// The state that is carried over to the next session. It is in memory only, so a restarted agent receives everything
/// again.
#[derive(Default)]
pub(super) struct RetainedState {
    /// The digests of the retained DNS names and task network, to send in the hello message of the next session.
    pub(super) digests: wire::Resume,
    /// The task network, with all updates applied.
    pub(super) network: wire::FleetNetwork,
    pub(super) overdue: super::stream::disk::OverdueWrite,
}

// === impl RetainedState ===

impl RetainedState {
    /// Records the digests of DNS names and of the task network from a controller's message. A controller too old to
    /// support digests sends the full data instead, which clears the stored digests.
    pub(super) fn record_digests(&mut self, message: &wire::ControllerMessage) {
        match &message.message {
            Some(Down::Network(whole)) => self.digests.network.clone_from(&whole.digests),
            Some(Down::NetworkDelta(delta)) => merge_digests(&mut self.digests.network, &delta.digests),
            Some(Down::Names(_)) => self.digests.names.clear(),
            Some(Down::NamesUpdate(update)) => merge_digests(&mut self.digests.names, &update.digests),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_with_an_older_controller_leaves_no_digests() {
        let mut retained = RetainedState::default();
        let mut note = |message| {
            retained.record_digests(&wire::ControllerMessage { message: Some(message) });
            (retained.digests.names.len(), retained.digests.network.len())
        };
        let names = |digests: &[(u32, u64)]| {
            Down::NamesUpdate(wire::NamesUpdate {
                digests: digests.iter().copied().collect(),
                ..Default::default()
            })
        };
        let digests = [("own".to_owned(), 7)].into();
        assert_eq!(note(Down::Network(wire::FleetNetwork { digests, ..Default::default() })), (0, 1));
        assert_eq!(note(names(&[(1, 5), (2, 6)])), (2, 1));
        assert_eq!(note(names(&[(1, 0)])), (1, 1));
        assert_eq!(note(Down::Network(wire::FleetNetwork::default())), (1, 0));
        assert_eq!(note(Down::Names(wire::Names::default())), (0, 0));
    }
}
