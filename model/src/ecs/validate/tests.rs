//! Tests the validation of ECS requests.

mod capacity_provider;
mod cluster;
mod container_instance;
mod express;
mod gateway;
mod name;
mod report;
mod service;
mod task;
mod task_definition;
