//! Tests the validation of ECS requests.

mod cluster;
mod container_instance;
mod express;
mod gateway;
mod name;
mod report;
mod service;
mod task_definition;
