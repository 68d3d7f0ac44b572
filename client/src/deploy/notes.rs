//! The notes of an apply, and how they are shortened so that repeated ones do not hide the others.

use std::borrow::Borrow;
use std::ops::Deref;

/// The number of names that an abridged list shows.
const NAMES_SHOWN: usize = 8;

/// A line for the user. It dereferences to its text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    line: String,
    /// The parts of the line, if it is a remark that several services may share.
    remark: Option<Remark>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Remark {
    service: String,
    text: String,
}

/// Returns the lines to show. Services with the same remark share a line, at the place of the first.
pub(super) fn merge(notes: &[Note]) -> Vec<String> {
    let mut merged: Vec<(&Note, Vec<&str>)> = Vec::new();
    for note in notes {
        let Some(Remark { service, text }) = &note.remark else {
            merged.push((note, Vec::new()));
            continue;
        };
        let is_same = |earlier: &Note| earlier.remark.as_ref().is_some_and(|remark| remark.text == *text);
        match merged.iter_mut().find(|(earlier, _)| is_same(earlier)) {
            Some((_, services)) => services.push(service),
            None => merged.push((note, vec![service])),
        }
    }

    let lines = merged.into_iter().map(|(note, services)| match &note.remark {
        Some(remark) if services.len() > 1 => format!("services {}: {}", services.join(", "), remark.text),
        _ => note.line.clone(),
    });
    lines.collect()
}

/// Joins the first few names, and counts the rest.
pub(super) fn abridged(names: &[&str]) -> String {
    match names.split_at_checked(NAMES_SHOWN) {
        Some((shown, rest)) if !rest.is_empty() => format!("{} and {} more", shown.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

// === impl Note ===

impl Note {
    pub(super) fn general(line: String) -> Self {
        Self { line, remark: None }
    }

    pub(super) fn of_service(service: &str, text: impl Into<String>) -> Self {
        let text = text.into();
        Self {
            line: format!("service {service}: {text}"),
            remark: Some(Remark { service: service.to_owned(), text }),
        }
    }
}

impl Deref for Note {
    type Target = str;

    fn deref(&self) -> &str {
        &self.line
    }
}

/// Lets a list of notes be joined like one of strings.
impl Borrow<str> for Note {
    fn borrow(&self) -> &str {
        &self.line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_that_services_share_appears_once() {
        let notes = [
            Note::of_service("a", "x"),
            Note::general("project p: x".to_owned()),
            Note::of_service("b", "y"),
            Note::of_service("c", "x"),
        ];
        assert_eq!(merge(&notes), ["services a, c: x", "project p: x", "service b: y"]);
        assert!(abridged(&["a"; 400]).ends_with("a and 392 more"));
    }
}
