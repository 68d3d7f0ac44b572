//! The IAM handlers, with one module for each type of entity. The `api` module enforces the policies that they store.

mod access_key;
pub(crate) mod definition;
mod federation;
mod group;
mod instance_profile;
mod macros;
mod managed_policy;
mod permissions;
mod provider;
mod render;
mod role;
mod simulation;
mod user;
