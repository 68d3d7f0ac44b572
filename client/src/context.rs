//! Where a program finds its installation, and where its progress goes.

use std::path::PathBuf;

use berth_process::clock::Clock;

use crate::client::{Client, Destination};
use crate::credentials::OwnCredentials;
use crate::failure::Failure;
use crate::profile::{Overrides, Profiles};
use crate::report::Reporter;

/// The settings that all work of a program shares.
#[derive(Clone)]
pub struct Context {
    pub reporter: Reporter,
    pub clock: Clock,
    /// Berth's home directory.
    pub home: PathBuf,
    pub overrides: Overrides,
}

/// An API client and the default ECS cluster of its requests.
#[derive(Clone)]
pub struct Session {
    pub client: Client,
    pub cluster: String,
}

// === impl Context ===

impl Context {
    /// Uses the profiles and the `BERTH_` variables that the CLI uses. Nothing is reported until `reporter` is set.
    pub fn from_environment() -> Result<Self, Failure> {
        let (home, overrides) = (crate::profile::home()?, Overrides::from_environment());
        Ok(Self { reporter: Reporter::default(), clock: Clock::system(), home, overrides })
    }

    /// Creates a session from the profile. The connection is opened lazily, by the first call.
    pub fn connect(&self) -> Result<Session, Failure> {
        self.connect_with(&self.overrides)
    }

    /// Like [`Self::connect`], for a region other than the selected one.
    pub fn connect_in(&self, region: &str) -> Result<Session, Failure> {
        self.connect_with(&Overrides { region: Some(region.to_owned()), ..self.overrides.clone() })
    }

    fn connect_with(&self, overrides: &Overrides) -> Result<Session, Failure> {
        let profiles = Profiles::load(&self.home)?;
        let connection = profiles.connection(overrides, &self.home)?;
        let installation = profiles.describe(overrides, &connection)?;
        Ok(Session {
            client: Client::new(&connection, &self.clock)
                .reporting_to(self.reporter.clone())
                .announcing(Destination { installation, cluster: connection.cluster.clone() })
                .guarding(self.credentials()),
            cluster: connection.cluster,
        })
    }

    /// Reads the credentials that no deployment may contain.
    #[doc(hidden)]
    pub fn credentials(&self) -> OwnCredentials {
        OwnCredentials::read(&self.home, &self.overrides)
    }

    /// Returns the current time in milliseconds since the Unix epoch.
    pub fn now_unix_ms(&self) -> i64 {
        self.clock.unix_ms()
    }
}

// === impl Session ===

impl Session {
    /// Returns the session's cluster as the value of a request's `cluster` field.
    pub fn cluster(&self) -> Option<String> {
        Some(self.cluster.clone())
    }

    /// Returns a copy of the session for the cluster `name`. An empty name keeps the current cluster.
    pub fn in_cluster(&self, name: &str) -> Self {
        let cluster = if name.is_empty() { self.cluster.clone() } else { name.to_owned() };
        Self { client: self.client.in_cluster(&cluster), cluster }
    }

    /// Returns a copy of the session for long waits. Its calls are retried while the controllers are briefly
    /// unreachable.
    pub fn for_waits(&self) -> Self {
        Self { client: self.client.for_waits(), cluster: self.cluster.clone() }
    }
}
