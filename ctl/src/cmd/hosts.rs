//! The commands that `berth --help` lists as "Host commands".

pub(crate) mod attribute;
pub(crate) mod capacity;
pub(crate) mod disk;
pub(crate) mod driver;
pub(crate) mod host;
pub(crate) mod instance;
pub(crate) mod join;
pub(crate) mod join_token;
pub(crate) mod reboot;
