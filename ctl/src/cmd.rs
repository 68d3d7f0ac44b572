//! The CLI's commands, with a folder for each heading of `berth --help` and a module for each command.

pub(crate) mod access;
pub(crate) mod administration;
pub(crate) mod debugging;
pub(crate) mod deployment;
pub(crate) mod hosts;
pub(crate) mod monitoring;
pub(crate) mod networking;
pub(crate) mod project;
pub(crate) mod setup;
pub(crate) mod storage;
