//! The task network configuration that agents receive. It combines VPCs and security groups with load balancers and
//! Service Connect.

pub mod update;
pub mod view;
