//! What each kind of driver implements.
//!
//! A kind has a `Settings` type, which is its table of the configuration file without the common keys, and a constructor
//! `new(Settings, &Context) -> Result<Self, String>` that starts and creates nothing. [`Driver`](crate::Driver) adds the
//! timeouts and validates tokens and results. Any call may be dropped at any `await`.

use std::path::{Path, PathBuf};

use async_trait::async_trait;

use crate::contract::{Create, Description, Error, Machine, State};

/// The calls of the contract.
#[async_trait]
pub trait Backend: Send + Sync {
    /// The shapes, images and features that the driver offers.
    async fn describe(&self) -> Result<Description, Error>;

    /// Idempotent by token, also if calls overlap or an earlier one was interrupted.
    async fn create(&self, request: &Create) -> Result<Machine, Error>;

    /// Every machine that belongs to `cluster`. A partial list must be an error.
    async fn list(&self, cluster: &str) -> Result<Vec<Machine>, Error>;

    /// [`Machine::gone`] if there is no such machine. `id` is any text.
    async fn get(&self, id: &str) -> Result<Machine, Error>;

    /// Idempotent. Without `id`, it removes what an interrupted `create` left.
    async fn delete(&self, id: Option<&str>, token: &str) -> Result<State, Error>;

    /// The end of the machine's boot log, or nothing.
    async fn console(&self, id: Option<&str>, token: &str) -> Result<String, Error>;
}

/// Where a driver is configured.
#[derive(Clone, Debug)]
pub(crate) struct Context {
    /// The name of its table.
    pub(crate) name: String,
    /// The absolute directory of the configuration file.
    pub(crate) base: PathBuf,
}

impl Context {
    /// A path of the configuration file, made absolute.
    pub(crate) fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        self.base.join(path)
    }
}
