//! The limits of EC2, and what happens when each is reached.

/// Rules of a security group in either direction; more are refused. Source: VPC quotas.
pub const RULES_PER_GROUP: usize = 60;
