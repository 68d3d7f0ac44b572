//! The planners of Elastic Load Balancing.

pub mod address;
pub mod checkers;
pub mod responses;
pub mod target_health;
pub mod votes;
