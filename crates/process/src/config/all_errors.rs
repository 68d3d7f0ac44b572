//! Finds all errors in a TOML document, although serde stops at the first.
//!
//! Each serde error has a span in the text. The value at that span is removed, so that its default applies, and the
//! rest is deserialised again until no error remains. Each pass removes at least one value, so the loop terminates. A
//! missing top-level field without a default cannot be removed: the search then ends with the errors found so far.

use std::ops::Range;

use serde::de::DeserializeOwned;
use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue, Deserializer};

type Root<'i> = Spanned<DeTable<'i>>;

pub(super) fn load<T: DeserializeOwned + Default>(text: &str) -> Result<(T, Vec<String>), Vec<String>> {
    let (mut root, syntax) = DeTable::parse_recoverable(text);
    if !syntax.is_empty() {
        return Err(format_sorted(text, &syntax));
    }
    let (mut errors, mut removed) = (Vec::new(), Vec::new());
    loop {
        let mut unknown = Vec::new();
        let error = match read::<T>(root.clone(), &mut unknown) {
            Ok(loaded) if errors.is_empty() => return Ok((loaded, unknown)),
            Ok(_with_defaults) => return Err(format_sorted(text, &errors)),
            Err(error) => error,
        };
        // The error for a missing top-level field has an empty span before the first key. Ignore that span, so that the
        // first key is not removed.
        let place = error.span().filter(|span| !span.is_empty());
        let key = place.and_then(|span| remove(root.get_mut(), &span));
        if !is_caused_by_removal(&error, &removed) {
            errors.push(error);
        }
        match key {
            Some(key) => removed.push(key),
            None => return Err(format_sorted(text, &errors)),
        }
    }
}

/// Returns whether `error` is about a required field that is missing only because this module removed its invalid
/// value. The user should not see such an error.
fn is_caused_by_removal(error: &toml::de::Error, removed: &[String]) -> bool {
    removed.iter().any(|key| error.message() == format!("missing field `{key}`"))
}

fn read<T: DeserializeOwned>(root: Root<'_>, unknown: &mut Vec<String>) -> Result<T, toml::de::Error> {
    serde_ignored::deserialize(Deserializer::from(root), |path| unknown.push(path.to_string()))
}

/// Removes the innermost TOML entry that contains the byte range `span`, and returns its key. Returns `None` if no
/// entry contains it.
fn remove(table: &mut DeTable<'_>, span: &Range<usize>) -> Option<String> {
    let holder = table.iter().find(|(key, value)| covers(&key.span(), span) || covers(&value.span(), span));
    let Some(key) = holder.map(|(key, _)| key.clone()) else {
        // The span of a table with a `[header]` covers only the header, so search inside each table.
        return table.iter_mut().find_map(|(_, value)| remove_within(value.get_mut(), span));
    };
    let within = table.get_mut(&key).and_then(|value| remove_within(value.get_mut(), span));
    within.or_else(|| table.remove(&key).map(|_| key.get_ref().to_string()))
}

fn remove_within(value: &mut DeValue<'_>, span: &Range<usize>) -> Option<String> {
    match value {
        DeValue::Table(table) => remove(table, span),
        DeValue::Array(items) => {
            let within = items.iter_mut().find_map(|item| remove_within(item.get_mut(), span));
            within.or_else(|| remove_item(items, span))
        }
        _ => None,
    }
}

/// Removes from an array the table that contains `span`, which lacks a required field. `DeArray` cannot remove items,
/// so the array is rebuilt.
fn remove_item(items: &mut DeArray<'_>, span: &Range<usize>) -> Option<String> {
    let lacking = |item: &Spanned<DeValue<'_>>| {
        matches!(item.get_ref(), DeValue::Table(_)) && covers(&item.span(), span)
    };
    let position = items.iter().position(lacking)?;
    let mut kept = DeArray::new();
    for (_, item) in items.iter().enumerate().filter(|(index, _)| *index != position) {
        kept.push(item.clone());
    }
    *items = kept;
    Some(position.to_string())
}

fn covers(outer: &Range<usize>, inner: &Range<usize>) -> bool {
    outer.start <= inner.start && inner.end <= outer.end
}

/// Formats the errors, sorted by their position in `text`.
fn format_sorted(text: &str, errors: &[toml::de::Error]) -> Vec<String> {
    let mut sorted: Vec<_> = errors.iter().collect();
    sorted.sort_by_key(|error| error.span().map(|span| span.start));
    sorted.into_iter().map(|error| describe(text, error)).collect()
}

/// Formats an error as `line 3, column 12: MESSAGE`.
fn describe(text: &str, error: &toml::de::Error) -> String {
    let message = error.message().trim().replace('\n', ", ");
    let Some(span) = error.span() else {
        return message;
    };
    let before = &text[..text.floor_char_boundary(span.start)];
    let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
    let line = before.matches('\n').count() + 1;
    let column = before[line_start..].chars().count() + 1;
    format!("line {line}, column {column}: {message}")
}
