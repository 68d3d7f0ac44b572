//! Validates EventBridge requests, and turns each into a command or a response.

use std::collections::BTreeMap;

use berth_proto::events::v1 as pb;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::{self, Order, Page};
use berth_types::core::tag;

pub mod bus;
pub mod connection;
pub mod destination;
pub mod event;
pub mod rule;
pub mod target;

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(Exception::Validation, message)
}

/// Converts an error from shared validation code, which returns ECS exceptions, into EventBridge's validation error.
fn as_validation(error: ApiError) -> ApiError {
    invalid(error.message)
}

fn check_name(field: &str, name: &str, length: usize) -> Result<(), ApiError> {
    let is_allowed = |it: u8| it.is_ascii_alphanumeric() || b".-_".contains(&it);
    if (1..=length).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(invalid(format!("{field} must have 1 to {length} letters, digits, dots, hyphens or underscores.")))
}

fn tags(tags: &[pb::Tag]) -> Result<BTreeMap<String, String>, ApiError> {
    tag::of_pairs(tags.iter().map(|tag| (tag.key(), tag.value()))).map_err(as_validation)
}

fn page_of<T>(
    items: impl IntoIterator<Item = T>,
    (next_token, limit): (Option<&str>, Option<i32>),
    key: impl Fn(&T) -> String,
) -> Result<Page<T>, ApiError> {
    let bounds = page::parse(next_token, limit, page::DEFAULT_RESULTS).map_err(as_validation)?;
    Ok(bounds.paginate(items, Order::Ascending, key))
}

/// Returns `text`, or `None` if it is empty. An absent field is also read as an empty string.
fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

#[cfg(test)]
mod tests;
