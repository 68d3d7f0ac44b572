//! Prints the container logs that the client library streams.

mod lines;

pub(crate) use berth_client::logs::{LogStream, Source, Start, open};
pub(crate) use lines::{LinePrinter, Prefix};
