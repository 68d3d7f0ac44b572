//! EC2: task addresses, subnets and security groups.

pub(crate) mod apply;
pub mod limits;
pub mod network;
pub mod security_group;
pub mod subnet;
pub mod validate;
pub mod view;
