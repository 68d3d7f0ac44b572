//! The replicated state, the commands that change it, and the queries that read it.
//!
//! Each service has `apply`, which checks and records its commands, and `view`, its read-only queries. `apply` depends
//! only on the state and the command, so two controllers that apply the same log hold the same state, byte for byte.
#![forbid(unsafe_code)]
#![cfg_attr(not(test), warn(clippy::wildcard_enum_match_arm))]

pub mod apply;
pub mod change;
pub mod command;
mod dispatch;
pub mod fixture;
pub mod level;
pub mod state;

pub mod access {
    pub(crate) mod apply;
    pub mod view;
}
pub mod acm {
    pub(crate) mod apply;
    pub mod view;
}
pub mod application_autoscaling {
    pub(crate) mod apply;
    pub mod view;
}
pub mod archive {
    pub(crate) mod apply;
    pub mod view;
}
pub mod autoscaling {
    pub(crate) mod apply;
    pub mod view;
}
pub mod backup {
    pub(crate) mod apply;
    pub mod view;
}
pub mod blob {
    pub mod view;
}
pub mod cloudformation {
    pub(crate) mod apply;
    pub mod view;
}
pub mod cloudwatch {
    pub(crate) mod apply;
    pub mod view;
}
pub mod codedeploy {
    pub(crate) mod apply;
    pub mod view;
}
pub mod condition {
    pub(crate) mod apply;
    pub mod view;
}
pub mod ec2 {
    pub(crate) mod apply;
    pub mod view;
}
pub mod ecr {
    pub(crate) mod apply;
    pub mod view;
}
pub mod ecs {
    pub(crate) mod apply;
    pub mod view;
}
pub mod elbv2 {
    pub(crate) mod apply;
    pub mod view;
}
pub mod events {
    pub(crate) mod apply;
    pub mod view;
}
pub mod guardduty {
    pub(crate) mod apply;
    pub mod view;
}
pub mod host {
    pub(crate) mod apply;
    pub mod view;
}
pub mod iam {
    pub(crate) mod apply;
    pub mod view;
}
pub mod ingress {
    pub(crate) mod apply;
    pub mod view;
}
pub mod logs {
    pub(crate) mod apply;
    pub mod view;
}
mod placeholder {
    pub(crate) mod apply;
}
pub mod project {
    pub(crate) mod apply;
    pub mod view;
}
pub mod reboot {
    pub(crate) mod apply;
    pub mod view;
}
pub mod retention {
    pub mod view;
}
pub mod route53 {
    pub(crate) mod apply;
    pub mod view;
}
pub mod s3 {
    pub(crate) mod apply;
    pub mod view;
}
pub mod schedules {
    pub(crate) mod apply;
    pub mod view;
}
pub mod secretsmanager {
    pub(crate) mod apply;
    pub mod view;
}
pub mod servicediscovery {
    pub(crate) mod apply;
    pub mod view;
}
pub mod sns {
    pub(crate) mod apply;
    pub mod view;
}
pub mod ssm {
    pub(crate) mod apply;
    pub mod view;
}
pub mod task_network {
    pub mod view;
}
pub mod volume {
    pub(crate) mod apply;
    pub mod view;
}
pub mod watch {
    pub mod view;
}

#[cfg(test)]
#[allow(dead_code, reason = "the tests of several crates include this file")]
#[path = "../../tests/json.rs"]
mod json;
