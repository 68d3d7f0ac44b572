//! Limits of stacks. Those of a template are in `berth_stack::limits`.

/// Stacks in a region. More are rejected.
pub const STACKS: usize = 500;
/// Change sets of a stack. One more replaces the oldest that failed, or is rejected.
pub const CHANGE_SETS: usize = 20;
/// The templates and parameters of all stacks and change sets in a region, which every controller has in memory. More is rejected.
pub const STORED_BYTES: usize = 64 << 20;
/// Deleted stacks that can still be described. The oldest makes room.
pub const DELETED_STACKS: usize = 50;
/// The events that every stack retains. The oldest makes room.
pub const EVENTS: usize = 200;
/// The events that a stack retains in addition for each resource, so that those of one operation are complete.
pub const EVENTS_PER_RESOURCE: usize = 6;
/// The reason of a status. A longer one is cut.
pub const REASON_BYTES: usize = 4096;
