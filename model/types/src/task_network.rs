//! The task network configuration that agents receive. It combines VPCs and security groups with load balancers and
//! Service Connect.

pub mod update;

/// A synthetic security group whose members differ for each agent: the addresses from which its host connects to tasks.
pub const OWN_HOST_GROUP: &str = "sg-ownhost";
/// Likewise, the agent's tasks whose inbound rules do not yet apply to their own host, because they predate that check.
pub const EXEMPT_GROUP: &str = "sg-exempt";
