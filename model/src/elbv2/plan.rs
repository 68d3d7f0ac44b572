//! The planners of Elastic Load Balancing.

pub mod address;
pub mod target_health;
