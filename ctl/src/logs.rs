//! Merges and prints the container logs that the client library streams.

mod lines;
mod merge;
mod reader;

pub(crate) use berth_client::logs::{LogStream, Source, Start, open, open_forgotten};
pub(crate) use lines::{LinePrinter, Prefix};
pub(crate) use merge::Merge;
pub(crate) use reader::{Event, Position, Problem, Reader};
