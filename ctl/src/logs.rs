//! Container logs: streams chunks from the controllers, resumes after broken connections, and splits the chunks into
//! lines.

mod lines;
mod stream;

pub(crate) use lines::{LinePrinter, Prefix};
pub(crate) use stream::{LogStream, Source, Start, open};
