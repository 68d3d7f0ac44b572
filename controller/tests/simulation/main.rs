//! Whole controllers in a deterministic simulation, with simulated agents, proxies and outside servers.
//!
//! [`seeded`] injects random faults into a mixed workload. The other tests each play one scenario. All of them reach the
//! controllers only through gRPC, and use the default timeouts, because simulated time costs little.
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

mod agent;
mod api;
mod clocks;
mod divergence;
mod elections;
mod external;
mod failover;
mod full_disks;
mod guardduty;
mod host_loss;
mod isolation;
mod jobs;
mod outages;
mod pass_role;
mod projects;
mod proxy;
mod reboots;
mod seeded;
mod services;
mod sessions;
mod sleeping;
mod slow_links;
mod stacks;
mod trace;
mod watches;
mod workload;
mod world;
