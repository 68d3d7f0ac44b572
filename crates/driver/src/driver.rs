//! A configured machine driver. Applies a timeout to every call and validates every result.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;

use crate::backend::Backend;
use crate::contract::{Code, Create, Description, Error, Machine, State};
use crate::validate;

/// A machine driver, configured by one table of the configuration file. Dropping the future of a call kills the
/// processes that the call is running.
#[derive(Clone)]
pub struct Driver {
    pub(crate) name: String,
    pub(crate) kind: &'static str,
    pub(crate) is_default: bool,
    pub(crate) instance_types: BTreeMap<String, String>,
    pub(crate) timeouts: BTreeMap<Verb, Duration>,
    pub(crate) backend: Arc<dyn Backend>,
}

/// The operations of a machine driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    Describe,
    Create,
    List,
    Get,
    Delete,
    Console,
}

// === impl Driver ===

impl Driver {
    /// Returns the name of the driver's table in the configuration file.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the kind of driver: `local`, `libvirt`, `ssh` or `exec`.
    pub fn kind(&self) -> &'static str {
        self.kind
    }

    /// Returns whether this driver is used by Auto Scaling groups that do not name a driver.
    pub fn is_default(&self) -> bool {
        self.is_default
    }

    /// Returns the map from EC2 instance types to the names of the driver's machine types.
    pub fn instance_types(&self) -> &BTreeMap<String, String> {
        &self.instance_types
    }

    /// Returns the time after which a call of `verb` fails with [`Code::Unknown`].
    pub fn timeout(&self, verb: Verb) -> Duration {
        self.timeouts.get(&verb).copied().unwrap_or(match verb {
            Verb::Create | Verb::Delete => Duration::from_secs(300),
            Verb::Describe | Verb::List | Verb::Get | Verb::Console => Duration::from_secs(60),
        })
    }

    /// Returns the driver's machine types, images and features.
    pub async fn describe(&self) -> Result<Description, Error> {
        let check = |description| validate::description(&description).map(|()| description);
        self.call(Verb::Describe, self.backend.describe(), check).await
    }

    /// Creates a machine, or returns the existing machine that was created with the request's idempotency token.
    pub async fn create(&self, request: &Create) -> Result<Machine, Error> {
        validate::token(&request.token)?;
        let check = |mut machine: Machine| {
            if machine.token.is_empty() {
                machine.token.clone_from(&request.token);
            }
            validate::machine(&mut machine)?;
            let other = format!("it has the token {}, not {}", machine.token, request.token);
            (machine.token == request.token).then_some(machine).ok_or(other)
        };
        let created = self.call(Verb::Create, self.backend.create(request), check).await;
        // Redact the join token from the error, because a failing driver may print its request.
        created.map_err(|error| match request.join.token.as_str() {
            "" => error,
            secret => Error { message: error.message.replace(secret, "***"), ..error },
        })
    }

    /// Returns the machines that belong to the installation with the id `cluster`.
    pub async fn list(&self, cluster: &str) -> Result<Vec<Machine>, Error> {
        self.call(Verb::List, self.backend.list(cluster), |all| validate::machines(all, cluster)).await
    }

    /// Returns the machine with this id. If it does not exist, its state is [`State::Gone`].
    pub async fn get(&self, id: &str) -> Result<Machine, Error> {
        let check = |mut machine: Machine| {
            validate::machine(&mut machine)?;
            let other = format!("it has the id {}, not {id}", machine.id);
            (machine.id == id).then_some(machine).ok_or(other)
        };
        self.call(Verb::Get, self.backend.get(id), check).await
    }

    /// Deletes a machine, or anything that an interrupted `create` left behind. Call it repeatedly until it returns
    /// [`State::Gone`].
    pub async fn delete(&self, id: Option<&str>, token: &str) -> Result<State, Error> {
        validate::token(token)?;
        self.call(Verb::Delete, self.backend.delete(id, token), Ok).await
    }

    /// Returns the end of a machine's boot log, or an empty string if the driver has no log.
    pub async fn console(&self, id: Option<&str>, token: &str) -> Result<String, Error> {
        validate::token(token)?;
        self.call(Verb::Console, self.backend.console(id, token), |text| Ok(validate::console(&text))).await
    }

    async fn call<T>(
        &self,
        verb: Verb,
        call: impl Future<Output = Result<T, Error>>,
        check: impl FnOnce(T) -> Result<T, String>,
    ) -> Result<T, Error> {
        let timeout = self.timeout(verb);
        let invalid = |problem| Error::unknown(format!("the result of {verb} is invalid: {problem}"));
        let result = match tokio::time::timeout(timeout, call).await {
            Ok(result) => result.and_then(|value| check(value).map_err(invalid)),
            Err(_) => Err(Error::new(Code::Unknown, format!("{verb} timed out after {timeout:?}"))),
        };
        result.map_err(validate::error)
    }
}

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Driver({}, {})", self.name, self.kind)
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}
