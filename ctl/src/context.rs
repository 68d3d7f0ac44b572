//! The context that every command receives: the library's context, and the output.

use std::ops::Deref;

pub(crate) use berth_client::Session;

use crate::output::Output;

/// The environment of one CLI invocation.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) output: Output,
    pub(crate) library: berth_client::Context,
}

impl Deref for Context {
    type Target = berth_client::Context;

    fn deref(&self) -> &Self::Target {
        &self.library
    }
}
