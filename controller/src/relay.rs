//! What controllers pass between agents, clients and each other without storing it in the Raft log.

pub(crate) mod exec_stream;
pub mod peer_evidence;
pub mod samples;
