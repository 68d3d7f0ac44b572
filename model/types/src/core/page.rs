//! Pagination of lists with `maxResults` and `nextToken`.
//!
//! A token holds the sort key of the last entry of its page, so entries that are added or removed between requests do
//! not cause other entries to be repeated or skipped.

use std::cmp::Ordering;
use std::str::FromStr;

use crate::core::error::ApiError;

/// One page of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    pub items: Vec<T>,
    /// The token for the next page; `None` on the last page.
    pub next_token: Option<String>,
}

/// The requested page: the key after which it starts, and its maximum size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bounds {
    after: Option<String>,
    limit: usize,
}

/// The order of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Smallest key first.
    Ascending,
    /// Largest key first.
    Descending,
}

/// The maximum page size. Source: ECS API, every List operation.
pub const MAX_RESULTS: i32 = 100;

/// The default page size of all ECS List operations except ListServices.
pub const DEFAULT_RESULTS: usize = 100;

/// Parses a request's pagination fields. `default` is the page size if the request has none.
pub fn parse(next_token: Option<&str>, max_results: Option<i32>, default: usize) -> Result<Bounds, ApiError> {
    parse_up_to(MAX_RESULTS, next_token, max_results, default)
}

/// Parses a request's pagination fields like [`parse`], but allows page sizes up to `most`.
pub fn parse_up_to(
    most: i32,
    next_token: Option<&str>,
    max_results: Option<i32>,
    default: usize,
) -> Result<Bounds, ApiError> {
    let limit = match max_results {
        None => default,
        Some(requested) if (1..=most).contains(&requested) => usize::try_from(requested).unwrap_or(default),
        Some(requested) => {
            let message = format!("maxResults must be between 1 and {most}, is {requested}.");
            return Err(ApiError::invalid(message));
        }
    };
    let after = match next_token.filter(|token| !token.is_empty()) {
        None => None,
        Some(token) => Some(key_of(token).ok_or_else(invalid_token)?),
    };
    Ok(Bounds { after, limit })
}

fn invalid_token() -> ApiError {
    ApiError::invalid("Invalid token. Use the nextToken from the previous page, unchanged.")
}

// === impl Bounds ===

impl Bounds {
    /// Parses the key of the previous page's last entry. Returns `None` for the first page.
    pub fn after<K: FromStr>(&self) -> Result<Option<K>, ApiError> {
        self.after.as_deref().map(|key| key.parse().map_err(|_| invalid_token())).transpose()
    }

    /// Returns the key of the previous page's last entry, for lists whose keys are names.
    pub fn after_name<K: for<'a> From<&'a str>>(&self) -> Option<K> {
        self.after.as_deref().map(K::from)
    }

    /// Takes the page from `items`, which must start after [`Self::after`] and be sorted by key. Consumes at most one
    /// item more than the page holds.
    pub fn take<T>(self, items: impl IntoIterator<Item = T>, key: impl Fn(&T) -> String) -> Page<T> {
        let mut left = items.into_iter();
        let items: Vec<T> = left.by_ref().take(self.limit).collect();
        let more = left.next().is_some();
        let next_token = items.last().filter(|_| more).map(|last| token_of(&key(last)));
        Page { items, next_token }
    }

    /// Extracts the page from a complete list, which this function sorts by `key`. Keys must be unique.
    pub fn paginate<T>(
        self,
        items: impl IntoIterator<Item = T>,
        order: Order,
        key: impl Fn(&T) -> String,
    ) -> Page<T> {
        let mut items: Vec<Option<T>> = items.into_iter().map(Some).collect();
        let Page { items: places, next_token } =
            self.page_indexes(&mut items.iter().flatten().map(key), order);
        Page { items: places.into_iter().filter_map(|place| items[place].take()).collect(), next_token }
    }

    /// Returns the indexes in `keys` of the page's entries. It is not generic, so that the sorting code is compiled
    /// once for all lists.
    fn page_indexes(self, keys: &mut dyn Iterator<Item = String>, order: Order) -> Page<usize> {
        let compare = |a: &str, b: &str| match order {
            Order::Ascending => a.cmp(b),
            Order::Descending => b.cmp(a),
        };
        let is_left =
            |key: &str| self.after.as_deref().is_none_or(|after| compare(key, after) == Ordering::Greater);
        let mut left: Vec<(String, usize)> = keys.zip(0..).filter(|(key, _)| is_left(key)).collect();
        let more = left.len() > self.limit;
        if more {
            // Only the entries of this page have to be sorted, however many entries follow them.
            left.select_nth_unstable_by(self.limit, |(a, _), (b, _)| compare(a, b));
            left.truncate(self.limit);
        }
        left.sort_unstable_by(|(a, _), (b, _)| compare(a, b));
        let next_token = left.last().filter(|_| more).map(|(key, _)| token_of(key));
        Page { items: left.into_iter().map(|(_, place)| place).collect(), next_token }
    }
}

/// Encodes a sort key as a token. Tokens are hexadecimal, because clients pass them through shells and URLs.
fn token_of(key: &str) -> String {
    hex::encode(key)
}

fn key_of(token: &str) -> Option<String> {
    String::from_utf8(hex::decode(token).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_concatenate_to_the_whole_list_in_either_order() {
        let words: Vec<String> = ["d", "a", "c", "e", "b"].map(str::to_owned).to_vec();
        for (order, expected) in [(Order::Ascending, "abcde"), (Order::Descending, "edcba")] {
            let (mut token, mut seen) = (None::<String>, String::new());
            loop {
                let bounds =
                    parse(token.as_deref(), Some(2), 100).expect("the pagination parameters are valid");
                let page = bounds.paginate(words.clone(), order, String::clone);
                seen.extend(page.items);
                token = page.next_token;
                if token.is_none() {
                    break;
                }
            }
            assert_eq!(seen, expected);
        }
    }

    #[test]
    fn a_token_stays_valid_after_its_entry_is_deleted() {
        let first = parse(None, Some(2), 100).expect("the pagination parameters are valid").paginate(
            ["a", "b", "c", "d"],
            Order::Ascending,
            |word| (*word).to_owned(),
        );
        let next = parse(first.next_token.as_deref(), None, 100).expect("the first page's token is valid");
        let page = next.paginate(["a", "c", "d"], Order::Ascending, |word| (*word).to_owned());
        assert_eq!(page, Page { items: vec!["c", "d"], next_token: None });
    }

    #[test]
    fn take_reads_at_most_one_entry_beyond_the_page() {
        let words = ["a", "b", "c", "d", "e"];
        let looked_at = std::cell::Cell::new(0);
        let after = |last: Option<String>| {
            let left = words.iter().filter(move |word| last.as_deref().is_none_or(|last| **word > last));
            left.inspect(|_| looked_at.set(looked_at.get() + 1)).map(ToString::to_string)
        };
        let (mut token, mut pages) = (None::<String>, Vec::new());
        loop {
            let bounds = parse(token.as_deref(), Some(2), 100).expect("the pagination parameters are valid");
            let page = bounds
                .clone()
                .take(after(bounds.after().expect("any key parses as a string")), String::clone);
            pages.push((page.items.concat(), looked_at.take()));
            token = page.next_token;
            if token.is_none() {
                break;
            }
        }
        assert_eq!(pages, [("ab".to_owned(), 3), ("cd".to_owned(), 3), ("e".to_owned(), 1)]);
        let foreign = parse(Some("7a"), None, 100)
            .expect("the token is valid hexadecimal")
            .after::<crate::core::id::TaskId>();
        assert_eq!(
            foreign.expect_err("the token's key is not a task id").exception.name(),
            "InvalidParameterException"
        );
    }

    #[test]
    fn rejects_invalid_page_sizes_and_tokens() {
        let rows =
            [(None, Some(0)), (None, Some(101)), (None, Some(-1)), (Some("xyz"), None), (Some("abc"), None)];
        for (token, max_results) in rows {
            let error = parse(token, max_results, 100).expect_err("the page size or token is invalid");
            assert_eq!(error.exception.name(), "InvalidParameterException", "{token:?} {max_results:?}");
        }
        assert!(parse(Some(""), None, 100).is_ok(), "an empty token is none");
    }
}
