//! The services of the API, one module each.

pub mod acm;
mod admin;
mod application_autoscaling;
pub mod cloudwatch;
mod codedeploy;
mod ec2;
pub mod ecr;
pub(crate) mod ecs;
mod elbv2;
mod iam;
mod logs;
mod scheduling;
mod secretsmanager;
mod servicediscovery;
mod ssm;
mod sts;
mod task_endpoint;
pub(crate) mod volume;

#[cfg(test)]
mod tests;
