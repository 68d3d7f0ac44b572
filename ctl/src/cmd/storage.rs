//! The commands that `berth --help` lists as "Storage commands".

pub(crate) mod image;
pub(crate) mod parameter;
pub(crate) mod secret;
pub(crate) mod volume;
