//! The commands that `berth --help` lists as "Networking commands".

pub(crate) mod acme;
pub(crate) mod domain;
pub(crate) mod ingress;
pub(crate) mod load_balancer;
pub(crate) mod name;
pub(crate) mod security_group;
