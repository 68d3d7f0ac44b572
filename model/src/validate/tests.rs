//! Requests as ECS takes and refuses them. Requests are written as AWS JSON, because that is what people send.

mod acm;
mod cluster;
mod connect;
mod container_instance;
mod discovery;
mod elb;
mod elb_network;
mod elb_rules;
mod express;
mod fixtures;
mod gateway;
mod json;
mod name;
mod random;
mod report;
mod secret;
mod service;
mod task;
mod task_definition;
mod volume;
mod world;
