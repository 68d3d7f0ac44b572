//! Merges converted documents, for several files, `extends` and `include`.

use std::collections::BTreeMap;

use serde_json::Value;

use super::schema::{Kind, Shape};
use super::tree::{self, text};

/// Merges `over` into `base`. Mappings are merged key by key, lists are appended, and any other value is replaced.
pub(super) fn merge(base: &mut Value, over: Value, shape: &Shape) {
    if matches!(shape, Shape::Special(Kind::Logging, _))
        && let Some(old) = base["driver"].as_str()
        && let Some(new) = over["driver"].as_str()
        && old != new
    {
        // The logging driver changes, so discard the old driver's options.
        *base = Value::Null;
    }

    match (shape, over) {
        (Shape::Command | Shape::Test, over) => *base = over,
        (_, Value::Null) => {}
        (_, Value::Object(over)) => {
            let mut map = if let Value::Object(map) = base.take() { map } else { serde_json::Map::new() };
            for (key, value) in over {
                if matches!(shape, Shape::Environment) {
                    map.insert(key, value);
                } else {
                    let child = shape.child(&key);
                    merge(map.entry(key).or_insert(Value::Null), value, child);
                }
            }
            *base = map.into();
        }
        (_, Value::Array(over)) => {
            let list = if let Value::Array(list) = base.take() { list } else { Vec::new() };
            *base = unique(list.into_iter().chain(over), shape.child("")).into();
        }
        (_, over) => *base = over,
    }
}

/// Removes the value at a path that a later document tags `!reset` or `!override`.
pub(super) fn reset(base: &mut Value, path: &[String]) {
    if let Some((last, parents)) = path.split_last()
        && let Some(parent) = parents.iter().try_fold(base, |value, key| value.get_mut(key))
    {
        tree::remove(parent, last);
    }
}

/// Removes duplicates from a list. A later item replaces an earlier one with the same identity, at the earlier
/// position.
fn unique(items: impl Iterator<Item = Value>, shape: &Shape) -> Vec<Value> {
    let mut list = Vec::new();
    let mut positions = BTreeMap::new();
    for item in items {
        let position = *positions.entry(identity(&item, shape)).or_insert(list.len());
        match list.get_mut(position) {
            Some(earlier) if matches!(shape, Shape::Special(Kind::Pool, _)) => merge(earlier, item, shape),
            Some(earlier) => *earlier = item,
            None => list.push(item),
        }
    }
    list
}

fn identity(item: &Value, shape: &Shape) -> String {
    match shape {
        Shape::Special(Kind::Volume | Kind::Device | Kind::Secret | Kind::Config, _) => {
            item["target"].as_str().map_or_else(|| format!("/{}", text(&item["source"])), str::to_owned)
        }
        Shape::Special(Kind::Port, _) => {
            let address = item["host_ip"].as_str().filter(|address| !address.is_empty()).unwrap_or("0.0.0.0");
            format!("{address} {} {} {}", item["published"], item["target"], item["protocol"])
        }
        Shape::Special(Kind::Pool, _) => item["subnet"].to_string(),
        Shape::Special(Kind::Tmpfs, _) => text(item).split('=').next().unwrap_or_default().to_owned(),
        Shape::Special(Kind::ShortFor(key), _) => item[key].to_string(),
        _ => item.to_string(),
    }
}
