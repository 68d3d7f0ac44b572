//! Berth's own services. `admin` defines the administration API, and the handlers of its subjects are beside it.

pub(crate) mod access;
pub(crate) mod admin;
pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod capacity;
pub(crate) mod conditions;
pub(crate) mod disks;
pub(crate) mod domains;
pub(crate) mod dry_run;
pub(crate) mod federation;
pub(crate) mod host;
pub(crate) mod ingress;
pub(crate) mod jobs;
pub(crate) mod login;
pub(crate) mod placement;
pub(crate) mod preflight;
pub(crate) mod projects;
pub(crate) mod quarantine;
pub(crate) mod reboots;
pub(crate) mod setup;
pub(crate) mod task_endpoint;
pub(crate) mod volume;
pub(crate) mod watch;
