//! Identifiers. Each kind has a separate type, so that a task cannot be looked up with an instance's id.

use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;
use uuid::fmt::Hyphenated;

/// The index of a Raft log entry, which is also the version of the whole state after that entry.
pub type Revision = u64;

/// A counter of the changes to one object's desired state. A planner's command carries the generation that the planner
/// read, so that a stale command can be rejected.
pub type Generation = u64;

/// The error for a string that is not a valid identifier of the expected type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not {expected}")]
pub struct ParseIdError {
    text: String,
    expected: &'static str,
}

macro_rules! name_type {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Wraps a name without checking it. The caller must have validated it.
            pub fn new(name: &str) -> Self {
                Self(Arc::from(name))
            }

            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, formatter)
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl From<&str> for $name {
            fn from(name: &str) -> Self {
                Self::new(name)
            }
        }
    };
}

name_type! {
    /// The name of a region. Resources in one region are not visible in another.
    Region
}
name_type! {
    /// Name of a cluster.
    ClusterName
}
name_type! {
    /// Name of a service within its cluster.
    ServiceName
}
name_type! {
    /// The name of a task definition family, which all its revisions share.
    Family
}

/// The prefix of the service names and task definition families that belong to managed daemons. Users cannot create
/// names with this prefix, because a name in a request cannot contain a dot.
const DAEMON_PREFIX: &str = "daemon.";

macro_rules! daemon_names {
    ($($name:ident),*) => {$(
        impl $name {
            /// Returns the reserved name under which a managed daemon, or its task definition family, is stored.
            pub fn of_daemon(name: &str) -> Self {
                Self::new(&format!("{DAEMON_PREFIX}{name}"))
            }

            /// Returns the daemon's user-visible name, or `None` if this name does not belong to a managed daemon.
            pub fn daemon(&self) -> Option<&str> {
                self.0.strip_prefix(DAEMON_PREFIX)
            }
        }
    )*};
}

daemon_names!(ServiceName, Family);

macro_rules! hex_id {
    ($(#[$doc:meta])* $name:ident, $expected:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(#[serde(with = "hex_bytes")] u128);

        impl $name {
            /// Creates an id from a random number.
            pub const fn new(number: u128) -> Self {
                Self(number)
            }

            /// Returns the id as a number.
            pub const fn number(self) -> u128 {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(formatter, "{:032x}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, formatter)
            }
        }

        impl FromStr for $name {
            type Err = ParseIdError;

            fn from_str(text: &str) -> Result<Self, ParseIdError> {
                let fail = || ParseIdError { text: text.to_owned(), expected: $expected };
                if text.len() != 32 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                    return Err(fail());
                }
                u128::from_str_radix(text, 16).map(Self).map_err(|_| fail())
            }
        }
    };
}

hex_id! {
    /// The id of a task, written as 32 hexadecimal digits.
    TaskId, "a task id of 32 hexadecimal digits"
}
hex_id! {
    /// The id of a container instance, written as 32 hexadecimal digits.
    InstanceId, "a container instance id of 32 hexadecimal digits"
}

// === impl InstanceId ===

impl InstanceId {
    /// The placeholder instance of a task that is waiting to be placed, or was never placed.
    pub const UNPLACED: Self = Self(0);
}

/// MessagePack has no 128-bit integers: ids are stored as 16 big-endian bytes.
mod hex_bytes {
    use serde::{Deserializer, Serializer, de};

    pub(super) fn serialize<S: Serializer>(number: &u128, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&number.to_be_bytes())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u128, D::Error> {
        deserializer.deserialize_bytes(Visitor)
    }

    struct Visitor;

    impl de::Visitor<'_> for Visitor {
        type Value = u128;

        fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            formatter.write_str("16 bytes")
        }

        fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<u128, E> {
            let bytes: [u8; 16] = bytes.try_into().map_err(|_| E::invalid_length(bytes.len(), &self))?;
            Ok(u128::from_be_bytes(bytes))
        }
    }
}

/// A deterministic generator of identifiers. The caller supplies the seed, because the model has no source of
/// randomness.
#[derive(Clone, Debug)]
pub struct Ids(u128);

// === impl Ids ===

impl Ids {
    /// Creates a generator. The seed should be random and used only once.
    pub const fn from_seed(seed: u128) -> Self {
        Self(seed)
    }

    /// Returns the next 128 pseudo-random bits.
    pub fn number(&mut self) -> u128 {
        // A Weyl sequence, with the SplitMix64 finaliser applied to each half. The ids of one seed never repeat,
        // because the step is odd and the mixing of both halves is invertible.
        const STEP: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
        self.0 = self.0.wrapping_add(STEP);
        let (high, low) = (mix(high_half(self.0)), low_half(self.0));
        let low = mix(low ^ high);
        u128::from(high) << 64 | u128::from(low)
    }

    /// Returns the next 64 pseudo-random bits.
    pub fn short(&mut self) -> u64 {
        low_half(self.number())
    }

    /// Generates a task id.
    pub fn task(&mut self) -> TaskId {
        TaskId::new(self.number())
    }

    /// Generates a deployment id.
    pub fn deployment(&mut self) -> DeploymentId {
        DeploymentId::new(self.short())
    }

    /// Generates a service deployment id.
    pub fn service_deployment(&mut self) -> ServiceDeploymentId {
        ServiceDeploymentId::new(self.number())
    }

    /// Generates a hook id.
    pub fn hook(&mut self) -> HookId {
        HookId::new(self.number())
    }
}

fn high_half(number: u128) -> u64 {
    u64::try_from(number >> 64).expect("the shifted value fits in 64 bits")
}

fn low_half(number: u128) -> u64 {
    u64::try_from(number & u128::from(u64::MAX)).expect("the masked value fits in 64 bits")
}

fn mix(mut number: u64) -> u64 {
    number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// The id of a service deployment, written as 21 letters and digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ServiceDeploymentId(#[serde(with = "hex_bytes")] u128);

/// The id of a lifecycle hook's run at one stage of one service deployment, written as a UUID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HookId(#[serde(with = "hex_bytes")] u128);

// === impl ServiceDeploymentId ===

impl ServiceDeploymentId {
    const DIGITS: &'static [u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    const LENGTH: u32 = 21;

    /// Creates an id from a random number, reduced to the range of 21 base-62 digits.
    pub const fn new(number: u128) -> Self {
        Self(number % 62_u128.pow(Self::LENGTH))
    }
}

impl fmt::Display for ServiceDeploymentId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        use std::fmt::Write as _;
        for place in (0..Self::LENGTH).rev() {
            let digit =
                usize::try_from(self.0 / 62_u128.pow(place) % 62).expect("a base-62 digit fits in usize");
            formatter.write_char(char::from(Self::DIGITS[digit]))?;
        }
        Ok(())
    }
}

impl FromStr for ServiceDeploymentId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        let fail = || ParseIdError {
            text: text.to_owned(),
            expected: "a service deployment id of 21 letters and digits",
        };
        if text.len() != 21 {
            return Err(fail());
        }
        let digit = |byte: u8| Self::DIGITS.iter().position(|known| *known == byte);
        let number = text.bytes().try_fold(0_u128, |number, byte| {
            Some(number * 62 + u128::try_from(digit(byte)?).expect("a base-62 digit fits in u128"))
        });
        number.map(Self).ok_or_else(fail)
    }
}

// === impl HookId ===

impl HookId {
    /// Creates an id from a random number.
    pub const fn new(number: u128) -> Self {
        Self(number)
    }
}

impl fmt::Display for HookId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", Uuid::from_u128(self.0))
    }
}

impl FromStr for HookId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        let fail = || ParseIdError { text: text.to_owned(), expected: "a hook id written as a UUID" };
        text.parse().map(|id: Hyphenated| Self(id.into_uuid().as_u128())).map_err(|_| fail())
    }
}

/// Identifies a service by its cluster and its name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ServiceKey {
    pub cluster: ClusterName,
    /// The service name, which is unique among the cluster's ACTIVE and DRAINING services.
    pub name: ServiceName,
}

impl fmt::Display for ServiceKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.cluster, self.name)
    }
}

/// One revision of a task definition, written `family:revision`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TaskDefinitionKey {
    pub family: Family,
    /// The revision number. It starts at 1 in each family and is never reused.
    pub revision: u32,
}

impl fmt::Display for TaskDefinitionKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.family, self.revision)
    }
}

impl FromStr for TaskDefinitionKey {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        let fail =
            || ParseIdError { text: text.to_owned(), expected: "a task definition written family:revision" };
        let (family, revision) = text.rsplit_once(':').ok_or_else(fail)?;
        let revision = revision.parse().ok().filter(|revision| *revision > 0).ok_or_else(fail)?;
        Ok(Self { family: Family::new(family), revision })
    }
}

/// The id of a deployment of a service, written as `ecs-svc/` and 19 digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DeploymentId(u64);

// === impl DeploymentId ===

impl DeploymentId {
    /// Creates an id from a random number, reduced to the 19 digits that ECS uses.
    pub const fn new(number: u64) -> Self {
        const LOWEST: u64 = 1_000_000_000_000_000_000;
        Self(LOWEST + number % (9 * LOWEST - 1))
    }

    /// Returns the numeric part of the id.
    pub const fn number(self) -> u64 {
        self.0
    }
}

impl fmt::Display for DeploymentId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ecs-svc/{}", self.0)
    }
}

impl FromStr for DeploymentId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        text.strip_prefix("ecs-svc/").and_then(|digits| digits.parse().ok()).map(Self).ok_or_else(|| {
            ParseIdError { text: text.to_owned(), expected: "a deployment id written ecs-svc/ and digits" }
        })
    }
}
