//! Types and functions that all services share. Nothing here imports a service or the state.

pub mod arn;
pub mod backoff;
pub mod canonical;
pub mod checksum;
pub mod cidr;
pub mod diff;
pub mod digest;
pub mod enums;
pub mod error;
pub mod http_url;
pub mod id;
pub mod limits;
pub mod mask;
pub mod messagepack;
pub mod name_map;
pub mod opaque;
pub mod page;
pub mod pattern;
pub mod port_range;
pub mod schedule;
pub mod tag;
pub mod time;
pub mod wire;
