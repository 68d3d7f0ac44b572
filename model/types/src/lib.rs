//! The stored types of each service, with their commands and limits, and the logic that needs no state.
//!
//! No crate of the model does I/O, reads a clock, draws a random number or iterates a map whose order differs between
//! runs. "Now" and identifiers are arguments.
#![forbid(unsafe_code)]
#![cfg_attr(not(test), warn(clippy::wildcard_enum_match_arm))]

pub mod access;
pub mod acm;
pub mod application_autoscaling;
pub mod archive;
pub mod autoscaling;
pub mod backup;
pub mod cloudformation;
pub mod cloudwatch;
pub mod codedeploy;
pub mod condition;
pub mod core;
pub mod ec2;
pub mod ecr;
pub mod ecs;
pub mod elbv2;
pub mod events;
pub mod fixture;
pub mod fuzz;
pub mod guardduty;
pub mod host;
pub mod iam;
pub mod ingress;
pub mod logs;
pub mod placeholder;
pub mod project;
pub mod reboot;
pub mod retention;
pub mod route53;
pub mod s3;
pub mod schedules;
pub mod secretsmanager;
pub mod servicediscovery;
pub mod sns;
pub mod ssm;
pub mod task_network;
pub mod volume;
pub mod watch;
