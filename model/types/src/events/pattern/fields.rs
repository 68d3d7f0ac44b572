//! An event prepared for pattern matching: arrays are flattened, and the key `a.b` becomes the field `b` within `a`.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::events::limits::PATTERN_DEPTH;

/// The fields of an event, or of an object nested in it.
#[derive(Debug, Default)]
pub struct Fields<'a>(BTreeMap<&'a str, Node<'a>>);

/// All values that an event has under one key, with arrays flattened.
#[derive(Debug, Default)]
pub(super) struct Node<'a> {
    /// The scalar values: strings, numbers, booleans and nulls.
    pub(super) leaves: Vec<&'a Value>,
    pub(super) objects: Vec<Fields<'a>>,
}

// === impl Fields ===

impl<'a> Fields<'a> {
    /// Returns the fields of an event. A JSON value that is not an object has no fields.
    pub fn of(event: &'a Value) -> Self {
        event.as_object().map(|object| Self::of_object(object, 1)).unwrap_or_default()
    }

    pub(super) fn get(&self, name: &str) -> Option<&Node<'a>> {
        self.0.get(name)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&'a str, &Node<'a>)> {
        self.0.iter().map(|(name, node)| (*name, node))
    }

    fn of_object(object: &'a Map<String, Value>, depth: usize) -> Self {
        let mut fields = Self::default();
        for (key, value) in object {
            fields.add(key, value, depth);
        }
        fields
    }

    /// Adds a field. Values that are nested deeper than the maximum depth of a pattern are ignored.
    fn add(&mut self, key: &'a str, value: &'a Value, depth: usize) {
        if depth > PATTERN_DEPTH {
            return;
        }
        let Some((name, rest)) = key.split_once('.') else {
            return self.0.entry(key).or_default().add(value, depth);
        };
        let objects = &mut self.0.entry(name).or_default().objects;
        if objects.is_empty() {
            objects.push(Self::default());
        }
        objects[0].add(rest, value, depth + 1);
    }
}

// === impl Node ===

impl<'a> Node<'a> {
    fn add(&mut self, value: &'a Value, depth: usize) {
        match value {
            Value::Array(items) => items.iter().for_each(|item| self.add(item, depth)),
            Value::Object(object) => self.objects.push(Fields::of_object(object, depth + 1)),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => self.leaves.push(value),
        }
    }
}
