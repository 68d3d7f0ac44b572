//! EC2: VPCs, task addresses, security groups and launch templates.

pub mod image;
pub mod instance_type;
pub mod ipv6;
pub mod launch_template;
pub mod limits;
pub mod network;
pub mod security_group;
pub mod subnet;
pub mod user_data;
pub mod vpc;
pub mod zone;
