//! The commands that `berth --help` lists as "Setup commands".

pub(crate) mod check;
pub(crate) mod completion;
pub(crate) mod console;
pub(crate) mod dev;
pub(crate) mod env;
pub(crate) mod import;
pub(crate) mod init;
pub(crate) mod install;
pub(crate) mod profile;
pub(crate) mod uninstall;
pub(crate) mod upgrade;
