//! Berth's API schema: one set of messages for both gRPC and the AWS protocols.
//!
//! The messages are generated from `proto/berth`. Options in the schema give the AWS spelling of enum values, and mark
//! secret fields, which are never printed. The RPC runtime ([`rpc`]) and the meaning of some numeric fields
//! ([`convention`], [`latency`], [`routes`]) are written by hand. This crate must not depend on any other crate of the workspace.
#![forbid(unsafe_code)]
#![allow(clippy::allow_attributes_without_reason, reason = "attributes of the generated code")]
#![cfg_attr(test, allow(dead_code, reason = "only generated code calls it"))]

/// Includes a file that the build script generated. These files are large, so they are left out when the crate is
/// compiled again with `cfg(test)` for linting. Tests that need them are integration tests.
macro_rules! generated {
    ($name:literal) => {
        #[cfg(not(test))]
        include!(concat!(env!("OUT_DIR"), "/", $name, ".rs"));
    };
}

#[cfg(not(test))]
pub mod convention;
pub mod latency;
pub mod operation;
mod printed;
pub mod routes;
pub mod rpc;
pub mod schema;

// One module for each package of the schema: `berth.ecs.v1` is `ecs::v1`.
include!(concat!(env!("OUT_DIR"), "/packages.rs"));

/// The encoded descriptor set of the whole schema, for reflection and for walking messages by name.
pub const DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptor_set.bin"));

/// The part of [`DESCRIPTOR_SET`] that describes services and task definitions.
#[doc(hidden)]
pub const SERVICE_DESCRIPTOR_SET: &[u8] =
    include_bytes!(concat!(env!("OUT_DIR"), "/service_descriptor_set.bin"));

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
