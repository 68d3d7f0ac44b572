//! The commands that `berth --help` lists as "Deployment commands", and the flags that they share.

pub(crate) mod application_login;
pub(crate) mod apply;
pub(crate) mod config;
pub(crate) mod conflict;
pub(crate) mod explain;
pub(crate) mod placement;
pub(crate) mod run;
pub(crate) mod schedule;
pub(crate) mod service;
pub(crate) mod sleep;
pub(crate) mod stack;
pub(crate) mod task;
pub(crate) mod task_definition;
pub(crate) mod up;
