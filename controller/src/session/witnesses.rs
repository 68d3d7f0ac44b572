//! What agents report about neighbouring hosts that have stopped answering their probes (docs/design/host-failures.md).

use std::collections::BTreeMap;

use berth_proto::agent::v1::SilentPeers;
use berth_types::core::id::InstanceId;
use berth_types::ec2::network::Block;

/// The number of hosts that watch each host, and that each host watches.
pub(super) const WITNESSES: usize = 2;

/// The blocks of the silent hosts, by the instance that reports them. An instance that reports none is absent.
pub type SilenceReports = BTreeMap<InstanceId, Vec<Block>>;

/// Reads an agent's report. A list that is longer than any agent sends is cut short.
pub fn from_message(peers: &SilentPeers) -> Vec<Block> {
    peers.blocks.iter().take(WITNESSES).filter_map(|block| block.parse().ok()).collect()
}

pub(super) fn to_message(blocks: &[Block]) -> SilentPeers {
    SilentPeers { blocks: blocks.iter().map(Block::to_string).collect() }
}
