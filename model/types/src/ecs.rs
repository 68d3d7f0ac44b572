//! ECS: clusters, container instances, task definitions, tasks, services and gateways.

pub mod account_setting;
pub mod attribute;
pub mod boot;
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
pub mod quarantine;
pub mod quota;
pub mod resource;
pub mod room;
pub mod service;
pub mod service_group;
pub mod task;
pub mod task_definition;
