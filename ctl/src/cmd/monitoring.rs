//! The commands that `berth --help` lists as "Monitoring commands".

pub(crate) mod alarm;
pub(crate) mod events;
pub(crate) mod finding;
pub(crate) mod metric;
pub(crate) mod monitor;
pub(crate) mod notify;
pub(crate) mod reservations;
pub(crate) mod rule;
pub(crate) mod status;
pub(crate) mod what_if;
