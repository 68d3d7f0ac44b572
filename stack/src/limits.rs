//! Limits of a template. One that exceeds any of them is rejected before anything is created.

/// A template in a request. Source: CloudFormation's quotas, as are the next five.
pub const BODY_BYTES: usize = 51_200;
/// A template in S3.
pub const TEMPLATE_BYTES: usize = 1_000_000;
/// Resources in a template, after `Fn::ForEach`.
pub const RESOURCES: usize = 500;
/// Parameters, mappings and outputs in a template, each.
pub const ENTRIES: usize = 200;
/// The value of a parameter.
pub const PARAMETER_BYTES: usize = 4096;
/// A logical id.
pub const NAME_BYTES: usize = 255;
/// Nesting of values, functions and conditions. Evaluation is recursive.
pub const DEPTH: usize = 64;
/// The bytes that one evaluation of a template may produce, intermediate results included.
pub const EVALUATION_BYTES: usize = 16 << 20;
/// The properties of one resource as JSON. They are stored with each step.
pub const PROPERTY_BYTES: usize = 256 << 10;
/// The value of an output.
pub const OUTPUT_BYTES: usize = 4096;
/// Different exports and outputs of other stacks that a template uses.
pub const LOOKUPS: usize = 200;
/// Different dynamic references in a resource. Source: CloudFormation's quota for a template.
pub const DYNAMIC_REFERENCES: usize = 60;
/// Levels of nested stacks.
pub const NESTING: usize = 5;
