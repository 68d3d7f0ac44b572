//! Validates requests to ECS.

pub mod account_setting;
pub mod capacity_provider;
pub mod cluster;
pub mod container_instance;
pub mod daemon;
pub mod domain;
pub mod execute_command;
pub mod express_gateway_service;
pub mod gateway;
pub mod launch;
mod priority;
pub mod quarantine;
pub mod report;
pub mod service;
pub mod service_deployment;
pub mod state_change;
pub mod tag;
pub mod task;
pub mod task_definition;
pub mod task_endpoint;
pub mod task_protection;
pub mod task_set;

#[cfg(test)]
mod tests;
