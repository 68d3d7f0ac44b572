//! The infrastructure that every long-running Berth process needs: configuration, telemetry, shutdown, TLS, networking,
//! identity and the reconcile driver.
//!
//! This crate is independent of ECS: it never refers to ECS tasks, services or cluster state. Time, randomness and the
//! network enter a process only through this crate, each behind a type that a simulation can replace:
//!
//! | Input | Type | Replacement in a simulation |
//! |---|---|---|
//! | wall clock | [`clock::Clock`] | `Clock::simulated`, `Clock::manual` |
//! | monotonic time | `tokio::time` | paused or simulated tokio time |
//! | randomness | [`entropy::Entropy`] | `Entropy::seeded` |
//! | incoming connections | [`net::Listen`] | a custom listener |
//! | outgoing connections | [`net::Connector`] | `Connector::custom` |
//!
//! Nothing is fire-and-forget: every async task is spawned through [`shutdown::Shutdown`], which records the task's
//! name and how its failure is handled.
#![forbid(unsafe_code)]

pub mod backoff;
pub mod backup;
pub mod boot;
pub mod checked_json;
pub mod clock;
pub mod compute;
pub mod config;
pub mod credential;
pub mod crypto;
pub mod entropy;
pub mod files;
pub mod footprint;
pub mod identity;
pub mod jwt;
pub mod net;
pub mod oidc;
pub mod ops;
pub mod own_address;
#[cfg(target_os = "linux")]
pub mod presence;
pub mod reconcile;
pub mod region;
pub mod shutdown;
pub mod signing_key;
pub mod sled_snapshot;
pub mod start_failure;
pub mod telemetry;
pub mod tls;
pub mod token;
pub mod token_bucket;
pub mod version;
pub mod volume_archive;
pub mod watchdog;
