//! ECS as pure functions: the state, the commands that change it, and the planners that decide which commands
//! to issue.
//!
//! **Architecture invariant:** nothing here does IO, reads a clock, draws a random number or iterates a map whose
//! order differs between runs. "Now" and identifiers are arguments. Two controllers that apply the same log
//! therefore hold the same state, byte for byte.
#![forbid(unsafe_code)]
#![cfg_attr(not(test), warn(clippy::wildcard_enum_match_arm))]

#[cfg(test)]
extern crate self as berth_model;

#[cfg(test)]
mod fixture;

pub mod access;
pub mod acm;
pub mod application_autoscaling;
pub mod apply;
pub mod archive;
pub mod autoscaling;
pub mod backup;
pub mod blob;
pub mod change;
pub mod cloudformation;
pub mod cloudwatch;
pub mod codedeploy;
pub mod command;
pub mod condition;
pub mod core;
mod dispatch;
pub mod ec2;
pub mod ecr;
pub mod ecs;
pub mod elbv2;
pub mod events;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub mod guardduty;
pub mod host;
pub mod iam;
pub mod ingress;
pub mod level;
pub mod logs;
pub mod placeholder;
pub mod plan;
pub mod reboot;
pub mod retention;
pub mod route53;
pub mod s3;
pub mod schedules;
pub mod scheduling;
pub mod secretsmanager;
pub mod servicediscovery;
pub mod sns;
pub mod ssm;
pub mod state;
pub mod task_network;
pub mod validate;
pub mod volume;
pub mod watch;
