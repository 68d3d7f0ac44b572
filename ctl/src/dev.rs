//! The dev cluster: controllers and agents that run as local child processes on loopback, with their state in one
//! directory. Every operation is idempotent, so it can be repeated after a partial start or removal.

mod containers;
mod layout;
mod machines;
pub(crate) mod process;
mod state;
mod stop;
mod up;

pub(crate) use layout::DevOptions;
pub(crate) use state::{Kind, Member, State};
pub(crate) use stop::{down, stop_processes};
pub(crate) use up::{first_exited, up};
