//! Serves clients: listeners, their HTTP, TCP, UDP and tunnel connections, and forwarding to targets.

mod abandoned;
mod access_log;
mod active_request;
pub(crate) mod connection;
mod forward;
mod front;
pub(crate) mod headers;
mod listener;
mod login;
mod mutual_tls;
mod response;
mod table;
mod tap;
mod tcp;
mod tunnel;
mod udp;
