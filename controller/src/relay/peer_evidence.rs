//! The conclusion from agents' reports about their neighbours. Sessions draw it, and a reconciler acts on it
//! (docs/design/host-failures.md).

use berth_types::core::id::InstanceId;

/// What the probes between hosts say about a region's instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerEvidence {
    /// No agent reports a silent neighbour.
    None,
    /// Some do, but that proves nothing yet.
    Incomplete,
    /// Neither the controllers nor its neighbours can reach this instance, and all others are live.
    Unreachable(InstanceId),
}
