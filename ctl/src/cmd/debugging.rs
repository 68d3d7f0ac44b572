//! The commands that `berth --help` lists as "Debugging commands".

pub(crate) mod cp;
pub(crate) mod doctor;
pub(crate) mod exec;
pub(crate) mod logs;
pub(crate) mod port_forward;
pub(crate) mod ps;
pub(crate) mod top;
