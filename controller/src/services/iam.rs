//! IAM: the handlers, one module for each type of entity. `api` enforces the policies that are stored here.

mod access_key;
pub(super) mod definition;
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
