//! The registry of this controller's agent sessions. Each instance has at most one, and a new session replaces the old
//! one.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::agent::v1 as pb;
use berth_types::core::id::InstanceId;
use berth_types::ec2::network::Block;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

use super::witnesses::{self, SilenceReports};

/// This controller's agent sessions, by instance. Cheap to clone; clones share the sessions.
#[derive(Clone, Debug, Default)]
pub struct Registry(Arc<Mutex<BTreeMap<InstanceId, Entry>>>);

/// The handles through which other tasks control a session and send messages to its agent.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// Cancelling this token ends the session.
    pub(super) end: CancellationToken,
    /// Notified when the instance's manifest has changed.
    pub(super) manifest_changed: Arc<Notify>,
    /// The queue of messages to the agent. A full queue means that the agent is not reading, and senders of optional
    /// messages then drop them.
    pub(super) outbound: mpsc::Sender<pb::ControllerMessage>,
    /// The blocks of the neighbouring hosts that the agent reports as silent.
    pub(super) silent_peers: Vec<Block>,
}

// === impl Registry ===

impl Registry {
    /// Adds a session, and ends the instance's previous session.
    pub(super) fn insert(&self, instance: InstanceId, entry: Entry) {
        if let Some(before) = self.0.lock().insert(instance, entry) {
            before.end.cancel();
        }
    }

    /// Removes a session, unless a newer session has replaced it.
    pub(super) fn remove(&self, instance: InstanceId, end: &CancellationToken) {
        let mut sessions = self.0.lock();
        if sessions.get(&instance).is_some_and(|entry| entry.end == *end) {
            sessions.remove(&instance);
        }
    }

    pub(super) fn get(&self, instance: InstanceId) -> Option<Entry> {
        self.0.lock().get(&instance).cloned()
    }

    /// Returns the instances whose agents are connected to this controller.
    pub fn live(&self) -> Vec<InstanceId> {
        self.0.lock().keys().copied().collect()
    }

    pub(super) fn set_silent_peers(&self, instance: InstanceId, peers: &pb::SilentPeers) {
        if let Some(entry) = self.0.lock().get_mut(&instance) {
            entry.silent_peers = witnesses::from_message(peers);
        }
    }

    pub(super) fn silence_reports(&self) -> SilenceReports {
        let sessions = self.0.lock();
        let reporting = sessions.iter().filter(|(_, entry)| !entry.silent_peers.is_empty());
        reporting.map(|(id, entry)| (*id, entry.silent_peers.clone())).collect()
    }

    /// Returns the number of sessions.
    pub fn len(&self) -> usize {
        self.0.lock().len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub(super) fn wake(&self, instance: InstanceId) {
        if let Some(entry) = self.0.lock().get(&instance) {
            entry.manifest_changed.notify_one();
        }
    }

    pub(super) fn wake_all(&self) {
        for entry in self.0.lock().values() {
            entry.manifest_changed.notify_one();
        }
    }

    /// Ends every session, so that the agents reconnect to other controllers.
    pub(super) fn end_all(&self) {
        for entry in self.0.lock().values() {
            entry.end.cancel();
        }
    }
}
