//! The commands that `berth --help` lists as "Project and service commands".

pub(crate) mod verbs;
