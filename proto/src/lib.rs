//! The schema of Berth: one set of messages for both wires.
//!
//! Generated from `proto/berth`. Written by hand are only the AWS spelling of enum values, which the
//! schema itself carries as an option, and what numbers in it stand for ([`latency`]). Fields that are secrets say so in the schema, and are never printed. This crate may use no other crate of the workspace.
#![forbid(unsafe_code)]
#![allow(clippy::allow_attributes_without_reason, reason = "attributes of the generated code")]
#![cfg_attr(test, allow(dead_code, reason = "what the generated code calls"))]

/// A file that the build has written. It is large, and left out where this crate is compiled once more for its lints: tests
/// that need it are outside.
macro_rules! generated {
    ($name:literal) => {
        #[cfg(not(test))]
        include!(concat!(env!("OUT_DIR"), "/", $name, ".rs"));
    };
}

/// A package of the schema.
macro_rules! version {
    ($module:ident, $package:literal) => {
        #[allow(unreachable_pub, clippy::all, reason = "generated code")]
        pub mod $module {
            generated!($package);
        }
    };
}

pub mod latency;
mod printed;
pub mod routes;
pub mod rpc;

/// The ECS API: messages, members and operations named as AWS names them.
pub mod ecs {
    version!(v1, "berth.ecs.v1");
}

/// The part of the STS API that says who a caller is.
pub mod sts {
    version!(v1, "berth.sts.v1");
}

/// The part of the EC2 API that tells networks.
pub mod ec2 {
    version!(v1, "berth.ec2.v1");
}

/// The part of the IAM API that keeps roles.
pub mod iam {
    version!(v1, "berth.iam.v1");
}

/// The part of the Elastic Load Balancing API that is served.
pub mod elb {
    version!(v2, "berth.elb.v2");
}

/// Classic Load Balancers: version 2012-06-01 of the Elastic Load Balancing API.
pub mod classic {
    version!(v1, "berth.classic.v1");
}

/// The part of the CloudFormation API that is served.
pub mod cloudformation {
    version!(v1, "berth.cloudformation.v1");
}

/// The part of the CodeDeploy API that is about services of ECS.
pub mod codedeploy {
    version!(v1, "berth.codedeploy.v1");
}

/// The part of the Certificate Manager API that is served.
pub mod acm {
    version!(v1, "berth.acm.v1");
}

/// The part of the Route 53 API that is served.
pub mod route53 {
    version!(v1, "berth.route53.v1");
}

/// The part of the Cloud Map API that names services.
pub mod discovery {
    version!(v1, "berth.discovery.v1");
}

/// What controllers and proxies say to each other.
pub mod traffic {
    version!(v1, "berth.traffic.v1");
}

/// The part of the Application Auto Scaling API that tells what scales.
pub mod autoscaling {
    version!(v1, "berth.autoscaling.v1");
}

/// The part of the CloudWatch API that is served: metrics and alarms.
pub mod cloudwatch {
    version!(v1, "berth.cloudwatch.v1");
}

/// The part of the CloudTrail API that reads the audit trail.
pub mod cloudtrail {
    version!(v1, "berth.cloudtrail.v1");
}

/// What users and roles have called.
pub mod audit {
    version!(v1, "berth.audit.v1");
}

/// The image registry: the part of the ECR API that is served.
pub mod ecr {
    version!(v1, "berth.ecr.v1");
}

/// Buckets and objects: the part of S3 that deployment tools need.
pub mod s3 {
    version!(v1, "berth.s3.v1");
}

/// Blob replication between controllers.
pub mod blob {
    version!(v1, "berth.blob.v1");
}

/// Parameters: the part of the Systems Manager API that task definitions refer to.
pub mod ssm {
    version!(v1, "berth.ssm.v1");
}

/// Secrets: the part of the Secrets Manager API that task definitions refer to.
pub mod secretsmanager {
    version!(v1, "berth.secretsmanager.v1");
}

/// Logs: the part of the CloudWatch Logs API that the output of containers is read with.
pub mod logs {
    version!(v1, "berth.logs.v1");
}

/// What controllers and agents say to each other.
pub mod agent {
    version!(v1, "berth.agent.v1");
}

/// What controllers say among themselves.
pub mod peer {
    version!(v1, "berth.peer.v1");
}

/// What the command line asks for beyond the ECS API.
pub mod admin {
    version!(v1, "berth.admin.v1");
}

/// What the scheduler can say and do beyond the ECS API.
pub mod scheduler {
    version!(v1, "berth.scheduler.v1");
}

/// Join tokens, host credentials and key rotation.
pub mod host {
    version!(v1, "berth.host.v1");
}

/// The EC2 Auto Scaling API.
pub mod asg {
    version!(v1, "berth.asg.v1");
}

/// Groups, machines and drivers, as Berth shows them.
pub mod capacity {
    version!(v1, "berth.capacity.v1");
}

/// The part of the EventBridge API that is served.
pub mod events {
    version!(v1, "berth.events.v1");
}

/// The EventBridge Scheduler API.
pub mod schedules {
    version!(v1, "berth.schedules.v1");
}

/// Schedules and scheduled rules, with their runs.
pub mod jobs {
    version!(v1, "berth.jobs.v1");
}

/// The part of the SNS API that is served.
pub mod sns {
    version!(v1, "berth.sns.v1");
}

/// Persistent volumes.
pub mod volume {
    version!(v1, "berth.volume.v1");
}

/// The encoded descriptor set of the whole schema, for reflection and for walking messages by name.
pub const DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptor_set.bin"));

/// The spelling that the AWS API uses for an enum value.
pub trait AwsName: Copy + Sized + 'static {
    /// Every value that has a spelling, in the order of the schema.
    const ALL: &'static [Self];

    /// The spelling, such as `essential` or `RUNNING`; empty for the unspecified value.
    fn aws_name(self) -> &'static str;

    /// The value with this spelling.
    fn from_aws_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|value| value.aws_name() == name)
    }
}

generated!("aws_names");
