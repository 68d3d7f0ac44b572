//! The YAML reader for all formats: Compose, Copilot, CloudFormation, AppSpec, cloud-config and the CLI's input files.
//!
//! [`parse`] returns trees of [`Node`]s, and limits their depth and the expansion of aliases. Nodes retain tags, quoting
//! and duplicate keys, because the formats disagree on what those mean: `0440` is octal in Compose and text in
//! CloudFormation. Formats without rules of their own convert nodes with [`core_schema`].
//!
//! The model depends on this crate, so it must be deterministic and do no I/O.
#![forbid(unsafe_code)]

pub mod core_schema;
mod error;
mod node;
mod reader;

pub use error::Error;
pub use node::{Content, Node};
pub use reader::{parse, parse_single};
