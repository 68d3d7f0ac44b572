//! The HTTP handlers of the task endpoint, which serves metadata, stats and credentials to containers. Its API is that
//! of the ECS agent.
//!
//! ```text
//!  container ► 169.254.170.2 ► throttle ► path ► engine, runtime (metadata, stats)
//!                                              └► controller (credentials, protection, tags)
//! ```

mod credentials;
mod fault;
mod json;
mod metadata;
mod protection;
mod server;
mod stats;
mod throttle;
mod v2;

pub(crate) use server::{Parts, Server};
