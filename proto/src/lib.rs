//! Berth's API schema: one set of messages for both gRPC and the AWS protocols.
//!
//! The messages are generated from `proto/berth`. Options in the schema give the AWS spelling of enum values, and mark
//! secret fields, which are never printed. The RPC runtime ([`rpc`]) and the meaning of some numeric fields
//! ([`latency`], [`routes`]) are written by hand. This crate must not depend on any other crate of the workspace.
#![forbid(unsafe_code)]
#![allow(clippy::allow_attributes_without_reason, reason = "attributes of the generated code")]
#![cfg_attr(test, allow(dead_code, reason = "what the generated code calls"))]

/// Includes a file that the build script generated. These files are large, so they are left out when the crate is
/// compiled again with `cfg(test)` for linting. Tests that need them are integration tests.
macro_rules! generated {
    ($name:literal) => {
        #[cfg(not(test))]
        include!(concat!(env!("OUT_DIR"), "/", $name, ".rs"));
    };
}

/// Declares the module of one protobuf package.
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

/// The ECS API. Messages, fields and operations have AWS's names.
pub mod ecs {
    version!(v1, "berth.ecs.v1");
}

/// The subset of the STS API for caller identity and temporary credentials.
pub mod sts {
    version!(v1, "berth.sts.v1");
}

/// The subset of the EC2 API for VPC networking.
pub mod ec2 {
    version!(v1, "berth.ec2.v1");
}

/// The supported subset of the IAM API.
pub mod iam {
    version!(v1, "berth.iam.v1");
}

/// The supported subset of the Elastic Load Balancing API.
pub mod elb {
    version!(v2, "berth.elb.v2");
}

/// Classic Load Balancers: version 2012-06-01 of the Elastic Load Balancing API.
pub mod classic {
    version!(v1, "berth.classic.v1");
}

/// The supported subset of the CloudFormation API.
pub mod cloudformation {
    version!(v1, "berth.cloudformation.v1");
}

/// The subset of the CodeDeploy API for ECS services.
pub mod codedeploy {
    version!(v1, "berth.codedeploy.v1");
}

/// The supported subset of the Certificate Manager API.
pub mod acm {
    version!(v1, "berth.acm.v1");
}

/// The supported subset of the Route 53 API.
pub mod route53 {
    version!(v1, "berth.route53.v1");
}

/// The subset of the Cloud Map API for service discovery.
pub mod discovery {
    version!(v1, "berth.discovery.v1");
}

/// The protocol between controllers and proxies.
pub mod traffic {
    version!(v1, "berth.traffic.v1");
}

/// The supported subset of the Application Auto Scaling API.
pub mod autoscaling {
    version!(v1, "berth.autoscaling.v1");
}

/// The supported subset of the CloudWatch API: metrics and alarms.
pub mod cloudwatch {
    version!(v1, "berth.cloudwatch.v1");
}

/// The part of the CloudTrail API that reads the audit trail.
pub mod cloudtrail {
    version!(v1, "berth.cloudtrail.v1");
}

/// The audit trail: the API calls that users and roles have made.
pub mod audit {
    version!(v1, "berth.audit.v1");
}

/// The image registry: the supported subset of the ECR API.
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

/// The subset of the CloudWatch Logs API for reading container output.
pub mod logs {
    version!(v1, "berth.logs.v1");
}

/// The protocol between controllers and agents.
pub mod agent {
    version!(v1, "berth.agent.v1");
}

/// The protocol between controllers.
pub mod peer {
    version!(v1, "berth.peer.v1");
}

/// Administrative operations that the CLI needs beyond the ECS API.
pub mod admin {
    version!(v1, "berth.admin.v1");
}

/// Scheduler operations that the ECS API lacks: placement explanations, drains and rebalancing.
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

/// Berth's read-only API for Auto Scaling groups, their machines and machine drivers.
pub mod capacity {
    version!(v1, "berth.capacity.v1");
}

/// The supported subset of the EventBridge API.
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

/// The supported subset of the SNS API.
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
    /// Every enum value that has an AWS spelling, in schema order.
    const ALL: &'static [Self];

    /// Returns the AWS spelling, such as `essential` or `RUNNING`. It is empty for the unspecified value.
    fn aws_name(self) -> &'static str;

    /// Returns the enum value with this AWS spelling.
    fn from_aws_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|value| value.aws_name() == name)
    }
}

generated!("aws_names");
