//! Validates ECR requests, and turns each into a command or a response.

use berth_state::ecr::view;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::page::{self, Bounds};
use berth_types::ecr::Repository;
use berth_types::ecr::limits::{BATCH, PAGE};

pub mod cache;
pub mod image;
pub mod layer;
pub mod lifecycle;
pub mod repository;

/// Rejects a `registryId` that is not this account's.
pub fn check_registry(id: &str, region: &State) -> Result<(), ApiError> {
    if id.is_empty() || id == region.scope().account {
        return Ok(());
    }
    Err(ApiError::invalid(format!("The registry with id '{id}' does not exist")))
}

/// The repository that a request names.
pub fn find<'a>(registry_id: &str, name: &str, region: &'a State) -> Result<&'a Repository, ApiError> {
    check_registry(registry_id, region)?;
    view::repository(name, region)
}

/// Returns the `registryId` for a response, which is the account id.
pub fn registry_id(region: &State) -> Option<String> {
    Some(region.scope().account.clone())
}

fn bounds(next_token: Option<&str>, max_results: Option<i32>) -> Result<Bounds, ApiError> {
    page::parse_up_to(PAGE, next_token, max_results, page::DEFAULT_RESULTS)
}

fn check_batch<T>(name: &str, items: &[T]) -> Result<(), ApiError> {
    if (1..=BATCH).contains(&items.len()) {
        return Ok(());
    }
    Err(ApiError::invalid(format!("{name} must have 1 to {BATCH} elements.")))
}

fn signed(number: impl TryInto<i64>) -> Option<i64> {
    Some(number.try_into().unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests;
