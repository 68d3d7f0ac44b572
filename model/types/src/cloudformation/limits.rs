//! Limits on stacks. The limits on a template are in `berth_stack::limits`.
//!
//! Manual section: CloudFormation.

/// The maximum number of stacks in a region. Further stacks are rejected.
pub const STACKS: usize = 500;
/// The maximum number of change sets of a stack. At the limit, a new change set replaces the oldest failed change set.
/// It is rejected if no change set has failed.
pub const CHANGE_SETS: usize = 20;
/// The maximum total size of the templates and parameters of a region's stacks and change sets. Requests that would
/// exceed it are rejected.
///
/// Every controller holds them in memory.
pub const STORED_BYTES: usize = 64 << 20;
/// The number of deleted stacks that can still be described. The oldest is dropped first.
pub const DELETED_STACKS: usize = 50;
/// The number of events that a stack retains, before the additional allowance for each resource. The oldest is dropped
/// first.
pub const EVENTS: usize = 200;
/// The additional events that a stack retains per resource, so that all events of one operation fit.
pub const EVENTS_PER_RESOURCE: usize = 6;
/// The maximum length of a status reason. A longer reason is truncated.
pub const REASON_BYTES: usize = 4096;
/// The maximum size of the property values that a change set shows. Further changes are listed without their values.
pub const CHANGE_VALUE_BYTES: usize = 256 << 10;
/// The maximum size of the parameters that a deleted stack retains. A stack with more retains none.
pub const DELETED_PARAMETER_BYTES: usize = 32 << 10;
