//! Preserves empty lists and maps of a request. Protobuf cannot distinguish them from absent ones, but Terraform does.
//!
//! A message that has the field [`FIELD`] records them there as space-separated JSON pointers. The field never appears
//! in JSON.

use serde_json::{Map, Value};

use super::super::schema::{Cardinality, Index, Schema, Shape};

/// The protobuf field number of `empty_fields`.
pub(in crate::protocol) const FIELD: u32 = 1_099;

/// Finds the nested empty lists and maps of `document` that a response would omit, and returns space-separated JSON
/// pointers to them.
pub(super) fn find(schema: &Schema, message: Index, document: &Value) -> String {
    let mut found = Vec::new();
    collect(schema, message, document, "", &mut found);
    found.join(" ")
}

/// Inserts the empty lists and maps that `pointers` name into `document`. A gRPC client can send arbitrary pointers, so
/// a pointer that names no list or map is skipped.
pub(super) fn restore(schema: &Schema, message: Index, document: &mut Value, pointers: &str) {
    for (parent, name) in pointers.split(' ').filter_map(|pointer| pointer.rsplit_once('/')) {
        let mut steps = parent.split('/').skip(1).filter(|step| step.parse::<usize>().is_err());
        let owner = steps.try_fold(message, |index, step| match schema.at(index).by_json_name(step)?.shape {
            Shape::Message(inner) => Some(inner),
            _ => None,
        });
        let empty = match owner
            .and_then(|index| schema.at(index).by_json_name(name))
            .map(|member| member.cardinality)
        {
            Some(Cardinality::List) => Value::Array(Vec::new()),
            Some(Cardinality::Map) => Value::Object(Map::new()),
            Some(Cardinality::One | Cardinality::ShownList) | None => continue,
        };
        if let Some(Value::Object(members)) = document.pointer_mut(parent) {
            members.entry(name).or_insert(empty);
        }
    }
}

fn collect(schema: &Schema, message: Index, document: &Value, pointer: &str, found: &mut Vec<String>) {
    for (name, value) in document.as_object().into_iter().flatten() {
        let Some(member) = schema.at(message).by_json_name(name) else { continue };
        let own = || format!("{pointer}/{}", member.json_name);
        let is_empty = match (member.cardinality, value) {
            (Cardinality::List, Value::Array(items)) => items.is_empty(),
            (Cardinality::Map, Value::Object(entries)) => entries.is_empty(),
            _ => false,
        };
        if is_empty && !pointer.is_empty() {
            found.push(own());
        }
        match (&member.shape, value) {
            (Shape::Message(inner), Value::Array(items)) => {
                for (position, item) in items.iter().filter(|item| !item.is_null()).enumerate() {
                    collect(schema, *inner, item, &format!("{}/{position}", own()), found);
                }
            }
            (Shape::Message(inner), _) if member.cardinality == Cardinality::One => {
                collect(schema, *inner, value, &own(), found)
            }
            _ => {}
        }
    }
}
