//! The handlers of ECS, with one module per resource.

mod account_setting;
mod capacity_provider;
mod cluster;
mod container_instance;
mod daemon;
pub(super) mod definition;
pub(crate) mod diagnosis;
pub(super) mod execute_command;
mod express_gateway_service;
mod gateway;
mod hook;
mod permissions;
mod reconcile;
pub(super) mod render;
mod service;
pub(super) mod service_deployment;
mod state_change;
mod tag;
mod task;
mod task_definition;
mod task_protection;
mod task_set;
