//! The AWS services that Berth implements, under botocore's names. `schedules` is EventBridge Scheduler.

pub mod acm;
pub(crate) mod application_autoscaling;
pub(crate) mod autoscaling;
pub(crate) mod cloudformation;
pub(crate) mod cloudtrail;
pub mod cloudwatch;
pub(crate) mod codedeploy;
pub(crate) mod ec2;
pub mod ecr;
pub(crate) mod ecs;
pub(crate) mod elb;
pub(crate) mod elbv2;
pub(crate) mod events;
pub(crate) mod guardduty;
pub(crate) mod iam;
pub(crate) mod kms;
pub(crate) mod logs;
pub(crate) mod rds;
pub(crate) mod route53;
pub(crate) mod s3;
pub(crate) mod schedules;
pub(crate) mod secretsmanager;
pub(crate) mod servicediscovery;
pub(crate) mod sns;
pub(crate) mod ssm;
pub(crate) mod sts;
