//! Typed access to a manifest that collects all errors, and remembers which fields were read.
//!
//! Every scalar is text, as Copilot reads `1.10` into a string field unchanged.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};

use crate::cmd::deployment::apply::compose::load::{duration, entries};

/// The maximum number of errors, and of notes, to report. Later ones are dropped.
const MAX_MESSAGES: usize = 100;

/// The errors and notes collected while reading a manifest, and which of its fields were read.
#[derive(Default)]
pub(super) struct Report {
    errors: RefCell<Vec<String>>,
    notes: RefCell<Vec<String>>,
    /// The memory addresses of the values that were read (`visited`), and of the values that were read with all their
    /// children (`consumed`).
    visited: RefCell<BTreeSet<usize>>,
    consumed: RefCell<BTreeSet<usize>>,
}

/// A value in a manifest, which may be absent.
#[derive(Clone)]
pub(super) struct Node<'a> {
    value: &'a Value,
    path: String,
    report: &'a Report,
}

// === impl Report ===

impl Report {
    /// Returns the errors, if there are any. Otherwise returns the notes for the user, including one for each field of
    /// the document that was never read.
    pub(super) fn finish(&self, document: &Value) -> Result<Vec<String>, Vec<String>> {
        self.note_unread(document, "");
        let errors = self.errors.take();
        if errors.is_empty() { Ok(self.notes.take()) } else { Err(errors) }
    }

    fn note_unread(&self, value: &Value, path: &str) {
        if self.consumed.borrow().contains(&address(value)) {
            return;
        }
        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            self.note_unread(item, &format!("{path}[{index}]"));
        }
        for (key, value) in entries(value) {
            let path = child(path, key);
            if self.visited.borrow().contains(&address(value)) {
                self.note_unread(value, &path);
            } else if !value.is_null() && value != "false" {
                add(&self.notes, format!("`{path}` has no effect"));
            }
        }
    }
}

// === impl Node ===

impl<'a> Node<'a> {
    pub(super) fn root(value: &'a Value, report: &'a Report) -> Self {
        Self { value, path: String::new(), report }
    }

    pub(super) fn get(&self, key: &str) -> Self {
        if self.is_set() && !self.is_map() {
            self.error("must be a map");
        }
        self.visit(&self.value[key], child(&self.path, key))
    }

    /// Returns a field of this value. Unlike `get`, it reports no error if this value is a scalar.
    pub(super) fn field(&self, key: &str) -> Self {
        self.visit(&self.value[key], child(&self.path, key))
    }

    pub(super) fn items(&self) -> Vec<Self> {
        if self.is_set() && !self.is_list() {
            self.error("must be a list");
        }
        let items = self.value.as_array().into_iter().flatten().enumerate();
        items.map(|(index, item)| self.visit(item, format!("{}[{index}]", self.path))).collect()
    }

    pub(super) fn entries(&self) -> Vec<(&'a str, Self)> {
        if self.is_set() && !self.is_map() {
            self.error("must be a map");
        }
        entries(self.value)
            .map(|(key, value)| (key.as_str(), self.visit(value, child(&self.path, key))))
            .collect()
    }

    pub(super) fn is_set(&self) -> bool {
        !self.value.is_null()
    }

    pub(super) fn is_map(&self) -> bool {
        self.value.is_object()
    }

    pub(super) fn is_list(&self) -> bool {
        self.value.is_array()
    }

    /// Returns the raw value, and marks it and all its children as read.
    pub(super) fn raw(&self) -> &'a Value {
        self.report.consumed.borrow_mut().insert(address(self.value));
        self.value
    }

    pub(super) fn text(&self) -> Option<&'a str> {
        if self.is_map() || self.is_list() {
            self.error("must be a single value");
        }
        self.value.as_str()
    }

    pub(super) fn required_text(&self) -> &'a str {
        if !self.is_set() {
            self.error("is missing");
        }
        self.text().unwrap_or_default()
    }

    pub(super) fn texts(&self) -> Vec<String> {
        self.items().iter().map(|item| item.required_text().to_owned()).collect()
    }

    /// Returns the value as text, or as an import of the CloudFormation export that `from_cfn` names.
    pub(super) fn text_or_import(&self) -> Value {
        if self.is_map() {
            return json!({"Fn::ImportValue": self.get("from_cfn").required_text()});
        }
        self.text().unwrap_or_default().into()
    }

    /// Returns the entry of `choices` that the value matches, ignoring case.
    pub(super) fn one_of(&self, choices: &[&'static str]) -> Option<&'static str> {
        let expected = format!("one of {}", choices.join(", "));
        self.parse(&expected, |text| choices.iter().copied().find(|choice| choice.eq_ignore_ascii_case(text)))
    }

    pub(super) fn integer(&self) -> Option<i64> {
        self.parse("a whole number that is not negative", |text| {
            text.parse::<i32>().ok().filter(|it| *it >= 0)
        })
        .map(i64::from)
    }

    pub(super) fn port(&self) -> Option<i64> {
        self.parse("a port number", port)
    }

    pub(super) fn number(&self) -> Option<f64> {
        self.parse("a positive number", |text| {
            text.parse::<f64>().ok().filter(|it| it.is_finite() && *it > 0.0)
        })
    }

    pub(super) fn boolean(&self) -> Option<bool> {
        self.parse("true or false", |text| match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "y" => Some(true),
            "false" | "no" | "off" | "n" => Some(false),
            _ => None,
        })
    }

    pub(super) fn is_true(&self) -> bool {
        self.boolean() == Some(true)
    }

    /// Returns whether a feature is enabled, for a field that is either a boolean or a map of settings.
    pub(super) fn is_enabled(&self) -> bool {
        self.is_map() || self.is_true()
    }

    pub(super) fn duration(&self) -> Option<Duration> {
        if let Some(seconds) = self.text()?.parse::<u32>().ok().filter(|seconds| *seconds > 0) {
            self.note("has no unit, and is read as seconds");
            return Some(Duration::from_secs(seconds.into()));
        }
        self.parse("a duration such as 30s or 1h30m", |text| duration(text).ok())
    }

    pub(super) fn seconds(&self) -> Option<u64> {
        self.duration().map(|duration| duration.as_secs())
    }

    pub(super) fn parse<T>(&self, expected: &str, parse: impl FnOnce(&'a str) -> Option<T>) -> Option<T> {
        let parsed = parse(self.text()?);
        if parsed.is_none() {
            self.error(&format!("must be {expected}"));
        }
        parsed
    }

    pub(super) fn error(&self, problem: &str) {
        self.raw();
        add(&self.report.errors, format!("`{}` {problem}", self.path));
    }

    /// Records an error if the field is set.
    pub(super) fn reject(&self, problem: &str) {
        if self.is_set() {
            self.error(problem);
        }
    }

    pub(super) fn note(&self, remark: &str) {
        add(&self.report.notes, format!("`{}` {remark}", self.path));
    }

    fn visit(&self, value: &'a Value, path: String) -> Self {
        self.report.visited.borrow_mut().insert(address(value));
        Self { value, path, report: self.report }
    }
}

pub(super) fn port(text: &str) -> Option<i64> {
    text.parse::<u16>().ok().filter(|port| *port > 0).map(i64::from)
}

fn child(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}

fn address(value: &Value) -> usize {
    std::ptr::from_ref(value).addr()
}

fn add(messages: &RefCell<Vec<String>>, message: String) {
    let mut messages = messages.borrow_mut();
    if messages.len() < MAX_MESSAGES && !messages.contains(&message) {
        messages.push(message);
    }
}
