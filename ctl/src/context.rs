//! The context that every command receives: its output, its connection settings and a clock.

use std::path::PathBuf;

use berth_process::clock::Clock;

use crate::client::Client;
use crate::failure::Failure;
use crate::output::Output;
use crate::profile::{Overrides, Profiles};

/// The environment of one CLI invocation.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) output: Output,
    pub(crate) clock: Clock,
    /// Berth's home directory.
    pub(crate) home: PathBuf,
    pub(crate) overrides: Overrides,
}

/// An API client and the default ECS cluster of its requests.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) cluster: String,
}

// === impl Context ===

impl Context {
    /// Creates a session from the profile. The connection is opened lazily, by the first call.
    pub(crate) fn connect(&self) -> Result<Session, Failure> {
        self.connect_with(&self.overrides)
    }

    /// Like [`Self::connect`], for a region other than the selected one.
    pub(crate) fn connect_in(&self, region: &str) -> Result<Session, Failure> {
        self.connect_with(&Overrides { region: Some(region.to_owned()), ..self.overrides.clone() })
    }

    fn connect_with(&self, overrides: &Overrides) -> Result<Session, Failure> {
        let connection = Profiles::load(&self.home)?.connection(overrides, &self.home)?;
        Ok(Session { client: Client::new(&connection, &self.clock), cluster: connection.cluster })
    }

    /// Returns the current time in milliseconds since the Unix epoch.
    pub(crate) fn now_unix_ms(&self) -> i64 {
        self.clock.unix_ms()
    }
}

// === impl Session ===

impl Session {
    /// Returns the session's cluster as the value of a request's `cluster` field.
    pub(crate) fn cluster(&self) -> Option<String> {
        Some(self.cluster.clone())
    }

    /// Returns a copy of the session for the cluster `name`. An empty name keeps the current cluster.
    pub(crate) fn in_cluster(&self, name: &str) -> Self {
        let cluster = if name.is_empty() { self.cluster.clone() } else { name.to_owned() };
        Self { client: self.client.clone(), cluster }
    }

    /// Returns a copy of the session for long waits. Its calls are retried while the controllers are briefly
    /// unreachable.
    pub(crate) fn for_waits(&self) -> Self {
        Self { client: self.client.for_waits(), cluster: self.cluster.clone() }
    }
}
