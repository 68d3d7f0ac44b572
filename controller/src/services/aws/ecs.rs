//! The handlers of ECS, with one module per resource.

mod account_setting;
mod capacity_provider;
mod cluster;
mod container_instance;
mod daemon;
pub(crate) mod definition;
pub(crate) mod diagnosis;
pub(crate) mod execute_command;
mod express_gateway_service;
mod gateway;
mod hook;
mod permissions;
mod reconcile;
pub(crate) mod render;
mod service;
pub(crate) mod service_deployment;
mod state_change;
mod tag;
mod task;
mod task_definition;
mod task_protection;
mod task_set;
