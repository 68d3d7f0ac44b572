//! The client library of Berth, on which the `berth` CLI is built. See docs/reference/api.md.
//!
//! [`Context::connect`] returns a [`Session`], whose [`Client`] sends any request of [`proto`]. It signs tokens, fails over
//! between controllers, and retries what is safe to retry. [`api`] pages through lists, [`wait`] waits for services and tasks,
//! [`watch`], [`events`] and [`logs`] follow streams, and [`deploy`] deploys a Compose project.
//!
//! The library prints nothing, and reports its progress to an [`Observer`]. Items that this documentation hides serve
//! the CLI, and can change in any release.
#![forbid(unsafe_code)]

pub mod api;
pub mod autoscale;
pub mod client;
mod context;
#[doc(hidden)]
pub mod credentials;
pub mod deploy;
pub mod domain;
pub mod events;
#[doc(hidden)]
pub mod express;
pub mod failure;
pub mod image;
#[doc(hidden)]
pub mod input;
pub mod json;
pub mod logs;
#[doc(hidden)]
pub mod names;
#[doc(hidden)]
pub mod owner;
#[doc(hidden)]
pub mod placement;
pub mod profile;
#[doc(hidden)]
pub mod release;
mod report;
#[doc(hidden)]
pub mod service_tasks;
#[doc(hidden)]
pub mod stack;
#[doc(hidden)]
pub mod syntax;
#[doc(hidden)]
pub mod time;
#[doc(hidden)]
pub mod traffic_shift;
pub mod wait;
pub mod watch;

pub use berth_proto as proto;

pub use self::client::Client;
pub use self::context::{Context, Session};
pub use self::failure::Failure;
pub use self::report::{Event, Observer, Reporter};
