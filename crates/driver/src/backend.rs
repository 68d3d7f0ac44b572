//! The interface that each kind of machine driver implements.
//!
//! Each kind has a `Settings` type, which is its table in the configuration file without the common keys, and a
//! constructor `new(Settings, &Context) -> Result<Self, String>` that starts and creates nothing.
//! [`Driver`](crate::Driver) adds the timeouts and validates tokens and results. Any call may be dropped at any
//! `await`.

use std::path::{Path, PathBuf};

use async_trait::async_trait;

use crate::contract::{Create, Description, Error, Machine, State};

/// The operations that every machine driver implements.
#[async_trait]
pub trait Backend: Send + Sync {
    /// Returns the machine types, images and features that the driver offers.
    async fn describe(&self) -> Result<Description, Error>;

    /// Creates a machine. Calls with the same machine token must create only one machine, even if they overlap or an
    /// earlier call was interrupted.
    async fn create(&self, request: &Create) -> Result<Machine, Error>;

    /// Returns every machine that belongs to the installation `cluster`. Must return an error rather than a partial
    /// list.
    async fn list(&self, cluster: &str) -> Result<Vec<Machine>, Error>;

    /// Returns the machine with this id, or [`Machine::gone`] if it does not exist. `id` may be arbitrary text.
    async fn get(&self, id: &str) -> Result<Machine, Error>;

    /// Deletes a machine, idempotently. Without `id`, removes anything that an interrupted `create` left behind.
    async fn delete(&self, id: Option<&str>, token: &str) -> Result<State, Error>;

    /// Returns the end of the machine's boot log, or an empty string if there is none.
    async fn console(&self, id: Option<&str>, token: &str) -> Result<String, Error>;
}

/// The name of a driver and the location of the file that configures it.
#[derive(Clone, Debug)]
pub(crate) struct Context {
    /// The name of the driver's table in the configuration file.
    pub(crate) name: String,
    /// The absolute directory of the configuration file.
    pub(crate) base: PathBuf,
}

impl Context {
    /// Resolves a path from the configuration file relative to that file's directory.
    pub(crate) fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        self.base.join(path)
    }
}
