//! ECS: clusters, container instances, task definitions, tasks, services and gateways.

pub mod account_setting;
pub(crate) mod apply;
pub mod attribute;
pub mod capacity_provider;
pub mod cluster;
pub mod command;
pub mod container_instance;
pub mod daemon;
pub mod domain;
pub mod environment_file;
pub mod gateway;
pub mod host_port;
pub mod instance_health;
pub mod interruption;
pub mod isolation;
pub mod lease;
pub mod limits;
pub mod placement;
pub mod plan;
pub mod quota;
pub mod resource;
pub mod service;
pub mod task;
pub mod task_definition;
pub mod validate;
pub mod view;
