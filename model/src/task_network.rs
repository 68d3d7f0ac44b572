//! The task network as agents hear of it. It combines VPCs and security groups with load balancers and Service Connect.

pub mod view;
