//! Limits of a template. A template that exceeds any of them is rejected before anything is created.
//!
//! Manual section: CloudFormation.

/// The maximum size of a template in a request. Source for this and the next five limits: CloudFormation's quotas.
pub const BODY_BYTES: usize = 51_200;
/// The maximum size of a template in S3.
pub const TEMPLATE_BYTES: usize = 1_000_000;
/// The maximum number of resources in a template, after `Fn::ForEach` is expanded.
pub const RESOURCES: usize = 500;
/// The maximum number of entries in each of a template's parameters, mappings and outputs sections.
pub const ENTRIES: usize = 200;
/// The maximum size of a parameter's value.
pub const PARAMETER_BYTES: usize = 4096;
/// The maximum length of a logical id.
pub const NAME_BYTES: usize = 255;
/// The maximum nesting depth of values, functions and conditions.
///
/// It bounds the recursion of evaluation.
pub const DEPTH: usize = 64;
/// The bytes that one evaluation of a template may produce, intermediate results included.
pub const EVALUATION_BYTES: usize = 16 << 20;
/// The maximum size of one resource's properties as JSON.
///
/// The properties are stored with each step of a stack operation.
pub const PROPERTY_BYTES: usize = 256 << 10;
/// The maximum size of an output's value.
pub const OUTPUT_BYTES: usize = 4096;
/// The maximum number of distinct exports and outputs of other stacks that a template may use.
pub const LOOKUPS: usize = 200;
/// The maximum number of distinct dynamic references in a resource. Source: CloudFormation's quota for a template.
pub const DYNAMIC_REFERENCES: usize = 60;
/// The maximum depth of nested stacks.
pub const NESTING: usize = 5;
