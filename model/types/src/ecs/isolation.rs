//! The attributes with which an agent reports how it can isolate tasks.

/// The attribute that marks an agent as able to isolate tasks from their host and from each other. Early agent versions
/// cannot do this.
pub const SHARED: &str = "berth.isolation.shared";
/// The attribute of an agent that can also isolate tasks from the host's kernel, in a gVisor sandbox.
pub const SANDBOX: &str = "berth.isolation.sandbox";
