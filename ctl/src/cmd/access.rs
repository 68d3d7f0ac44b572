//! The commands that `berth --help` lists as "Access commands".

pub(crate) mod audit;
pub(crate) mod federation;
pub(crate) mod iam;
pub(crate) mod key;
pub(crate) mod login;
pub(crate) mod sso;
pub(crate) mod token;
pub(crate) mod whoami;
