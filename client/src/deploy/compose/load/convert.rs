//! Converts an interpolated Compose document to long syntax, with typed values and absolute paths.
//!
//! Afterwards, every value that the schema lists either has the type that the schema specifies or is null. An invalid
//! value is reported and dropped.

use std::path::Path;

use serde_json::{Map, Value, json};

use super::reader::{Reader, clean};
use super::schema::{EXTENSION, Kind, Shape};
use super::tree::{self, items, set_default, text};
use super::{shell_split, short_syntax, units};
use crate::json::nearest::nearest;

pub(super) struct Converter<'a, 'h> {
    pub dir: &'a Path,
    pub reader: &'a mut Reader<'h>,
}

/// Removes the empty, zero and false values that `docker compose config` omits. Call this only after all files are
/// merged, because such values can override others.
pub(super) fn omit_defaults(value: &mut Value, shape: &Shape) {
    match (shape, value) {
        (Shape::KeepZero(inner) | Shape::Special(_, inner), value) => omit_defaults(value, inner),
        (Shape::List(item_shape), Value::Array(list)) => {
            for item in list {
                omit_defaults(item, item_shape);
            }
        }
        (Shape::Map(item_shape), Value::Object(map)) => {
            for item in map.values_mut() {
                omit_defaults(item, item_shape);
            }
        }
        (Shape::Ulimit, Value::Object(map)) => map.retain(|_, limit| *limit != 0),
        (Shape::Ulimit, limit) if *limit == 0 => *limit = json!({}),
        (Shape::Record(_), Value::Object(map)) => map.retain(|key, value| {
            omit_defaults(value, shape.child(key));
            !is_default(value, shape.child(key))
        }),
        _ => {}
    }
}

fn is_default(value: &Value, shape: &Shape) -> bool {
    match (shape, value) {
        (Shape::Special(_, inner), _) => is_default(value, inner),
        (Shape::Any | Shape::Command, _) => false,
        (_, Value::Null) => true,
        (Shape::KeepZero(_) | Shape::Record(_), _) => false,
        (Shape::Size, _) => value == "0",
        (_, Value::Bool(flag)) => !flag,
        (_, Value::Number(_)) => value == 0,
        (_, Value::String(text)) => text.is_empty(),
        (_, Value::Array(list)) => list.is_empty(),
        (_, Value::Object(map)) => map.is_empty(),
    }
}

// === impl Converter ===

impl Converter<'_, '_> {
    /// Converts a value. An invalid one is reported, and becomes null.
    pub(super) fn value(&mut self, value: Value, shape: &Shape, path: &str) -> Value {
        let converted = self.convert(value, shape, path);
        self.reader.record(path, converted).unwrap_or(Value::Null)
    }

    fn convert(&mut self, value: Value, shape: &Shape, path: &str) -> Result<Value, String> {
        Ok(match shape {
            _ if value.is_null() => value,
            Shape::Any => value,
            Shape::Text => string(&value)?.into(),
            Shape::Bool => boolean(&value)?.into(),
            Shape::Integer => integer(&value)?.into(),
            Shape::Float => float(&value)?,
            Shape::Size => units::size(&string(&value)?)?.to_string().into(),
            Shape::Duration => units::duration_text(units::duration(&string(&value)?)?).into(),
            Shape::Mode => {
                let bits = value.as_u64().or_else(|| u64::from_str_radix(text(&value), 8).ok());
                format!("0{:o}", bits.ok_or("expected an octal mode such as 0440")?).into()
            }
            Shape::Path => self.reader.absolute(self.dir, &string(&value)?)?.into(),
            Shape::Command | Shape::Test if value.is_array() => strings(&value)?.into(),
            Shape::Command => self.command(&string(&value)?, path)?,
            Shape::Test => json!(["CMD-SHELL", string(&value)?]),
            Shape::Pairs => pairs(&value, &"".into())?,
            Shape::Environment => pairs(&value, &Value::Null)?,
            Shape::Hosts => hosts(&value)?,
            Shape::Ulimit if value.is_object() => self.mapping(value, &Shape::Map(&Shape::Integer), path)?,
            Shape::Ulimit => integer(&value)?.into(),
            Shape::List(item) => self.list(value, item, path)?,
            Shape::Map(_) | Shape::Record(_) => self.mapping(value, shape, path)?,
            Shape::KeepZero(inner) => self.convert(value, inner, path)?,
            Shape::Special(kind, inner) => {
                let long = self.long_syntax(value, *kind)?;
                let mut value = self.convert(long, inner, path)?;
                let written = text(&value["source"]).to_owned();
                self.complete(&mut value, *kind)?;
                if matches!(kind, Kind::Volume) && value["type"] == "bind" && !written.starts_with('/') {
                    self.reader.relative_binds.insert(text(&value["source"]).into(), written);
                }
                value
            }
        })
    }

    fn mapping(&mut self, value: Value, shape: &Shape, path: &str) -> Result<Value, String> {
        let Value::Object(mut map) = value else { return Err("expected a mapping".to_owned()) };
        let is_record = matches!(shape, Shape::Record(_));
        if is_record {
            for key in map.keys().filter(|key| matches!(shape.child(key), Shape::Any)) {
                self.check_spelling(key, shape, path);
            }
            // Extensions are dropped, except those that the schema lists.
            map.retain(|key, _| !key.starts_with("x-") || !matches!(shape.child(key), Shape::Any));
        }
        for (key, value) in map.iter_mut().filter(|(key, _)| !is_record || *key != EXTENSION) {
            *value = self.value(value.take(), shape.child(key), &tree::child(path, key));
        }
        Ok(map.into())
    }

    /// Looks at a key that the schema lacks.
    fn check_spelling(&mut self, key: &str, record: &Shape, path: &str) {
        let path = tree::child(path, key);
        if !key.starts_with("x-") {
            self.reader.note_unknown_key(&path, key, record.keys());
            return;
        }
        // Any extension is valid, so this only warns. The first letter tells a typo from a name such as `x-certs`.
        let own = record.keys().filter(|known| *known == EXTENSION);
        if key.get(..3).is_some_and(|start| start.eq_ignore_ascii_case("x-b")) && nearest(key, own).is_some()
        {
            self.reader.warn(format!("`{path}` has no effect; did you mean `{EXTENSION}`?"));
        }
    }

    fn list(&mut self, value: Value, shape: &Shape, path: &str) -> Result<Value, String> {
        let written = match value {
            Value::Array(list) => list,
            Value::String(_) => vec![value],
            _ => return Err("expected a list".to_owned()),
        };

        let mut list = Vec::new();
        for item in written.into_iter().filter(|item| !item.is_null()) {
            let expanded = if matches!(shape, Shape::Special(Kind::Port, _)) && !item.is_object() {
                let ports = string(&item).and_then(|spec| short_syntax::ports(&spec, self.reader));
                self.reader.record(path, ports).unwrap_or_default()
            } else {
                vec![item]
            };
            list.extend(expanded.into_iter().map(|item| self.value(item, shape, path)));
        }
        list.retain(|item| !item.is_null());
        Ok(list.into())
    }

    fn command(&mut self, line: &str, path: &str) -> Result<Value, String> {
        let (words, operator) = shell_split::split(line)?;
        if let Some(operator) = operator {
            self.reader.warn(format!(
                "{path}: everything from `{operator}` on is ignored, as in Docker Compose. Use `sh -c` to run a shell."
            ));
        }
        Ok(words.into())
    }

    fn long_syntax(&mut self, mut value: Value, kind: Kind) -> Result<Value, String> {
        let named = |each: Value| {
            strings(&value).map(|names| names.into_iter().map(|name| (name, each.clone())).collect())
        };
        Ok(match (kind, &value) {
            (Kind::ShortFor(key), Value::String(_)) => json!({key: value}),
            (Kind::Build, Value::String(_)) => json!({"context": value}),
            (Kind::Secret | Kind::Config, Value::String(_)) => json!({"source": value}),
            (Kind::Volume, Value::String(spec)) => short_syntax::volume(spec, self.reader)?,
            (Kind::Device, Value::String(spec)) => short_syntax::device(spec)?,
            (Kind::Networks, Value::Array(_)) => named(Value::Null)?,
            (Kind::Dependencies, Value::Array(_)) => {
                named(json!({"condition": "service_started", "required": true}))?
            }
            (Kind::DeviceRequest, _) if value == "all" => json!({}),
            (Kind::DeviceRequest, _) if value["count"] == "all" => {
                value["count"] = (-1).into();
                value
            }
            (Kind::Resource, _) if value["external"].is_object() => {
                let name = value["external"]["name"].take();
                set_default(&mut value, "name", name.clone());
                if !name.is_null() && value["name"] != name {
                    return Err("`name` and `external.name` differ".to_owned());
                }
                value["external"] = true.into();
                value
            }
            _ => value,
        })
    }

    /// Fills in the defaults and paths that do not depend on other files.
    fn complete(&self, value: &mut Value, kind: Kind) -> Result<(), String> {
        let resolve = |path: &mut Value| -> Result<(), String> {
            *path = self.reader.absolute(self.dir, text(path))?.into();
            Ok(())
        };
        match kind {
            Kind::Port => {
                set_default(value, "protocol", "tcp");
                set_default(value, "mode", "ingress");
            }
            Kind::Secret => set_default(value, "target", format!("/run/secrets/{}", text(&value["source"]))),
            Kind::DeviceRequest if value["device_ids"].is_null() => set_default(value, "count", -1),
            Kind::Build => {
                let is_local =
                    |context: &Value| context.as_str().is_some_and(|context| !context.contains(':'));
                if let Some(context) = value.get_mut("context")
                    && is_local(context)
                {
                    resolve(context)?;
                }
                for (_, context) in tree::entries_mut(value, "additional_contexts") {
                    if is_local(context) {
                        resolve(context)?;
                    }
                }
            }
            Kind::Resource if value["driver"] == "local" && value["driver_opts"]["o"] == "bind" => {
                if let Some(device) = value["driver_opts"].get_mut("device") {
                    resolve(device)?;
                }
            }
            Kind::Volume => {
                if text(&value["type"]).is_empty() || text(&value["target"]).is_empty() {
                    return Err("a volume needs `type` and `target`".to_owned());
                }
                value["target"] = clean(Path::new(text(&value["target"]))).to_string_lossy().into();
                if value["type"] == "bind" {
                    if text(&value["source"]).is_empty() {
                        return Err("a bind mount needs a `source`".to_owned());
                    }
                    resolve(&mut value["source"])?;
                }
                if value["bind"]["create_host_path"] == true {
                    tree::remove(&mut value["bind"], "create_host_path");
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn string(value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(number) if number.is_f64() => {
            Ok(units::float_text(number.as_f64().unwrap_or_default()))
        }
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        Value::Null => Err("expected a string, found no value".to_owned()),
        Value::Array(_) => Err("expected a string, found a list".to_owned()),
        Value::Object(_) => {
            Err("expected a string, found a mapping; quote a value that contains `: `".to_owned())
        }
    }
}

fn strings(value: &Value) -> Result<Vec<String>, String> {
    if value.is_array() { items(value).map(string).collect() } else { Ok(vec![string(value)?]) }
}

fn boolean(value: &Value) -> Result<bool, String> {
    match string(value).unwrap_or_default().to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Ok(true),
        "false" | "no" | "n" | "off" => Ok(false),
        _ => Err(format!("expected true or false, found {value}")),
    }
}

fn integer(value: &Value) -> Result<i64, String> {
    string(value).unwrap_or_default().parse().map_err(|_| format!("expected an integer, found {value}"))
}

fn float(value: &Value) -> Result<Value, String> {
    // Compose keeps these numbers with 32 bits, and prints them with that precision.
    let number = string(value).unwrap_or_default().parse::<f32>();
    let number = number.ok().and_then(|number| number.to_string().parse().ok());
    number.map(Value::Number).ok_or_else(|| format!("expected a number, found {value}"))
}

/// Converts a mapping or a list of `KEY=VALUE` to a mapping of strings. A key without a value gets `missing`.
fn pairs(value: &Value, missing: &Value) -> Result<Value, String> {
    if !value.is_object() && !value.is_array() {
        return Err("expected a mapping, or a list of KEY=VALUE".to_owned());
    }

    let mut map = Map::new();
    for (key, value) in tree::entries(value) {
        let given = match value {
            Value::Null => missing.clone(),
            _ => string(value).map_err(|error| format!("{key}: {error}"))?.into(),
        };
        map.insert(key.clone(), given);
    }
    for item in items(value).filter(|item| !item.is_null()) {
        let item = string(item)?;
        match item.split_once('=') {
            Some((key, value)) => map.insert(key.to_owned(), value.into()),
            None => map.insert(item, missing.clone()),
        };
    }
    Ok(map.into())
}

/// Converts `extra_hosts` to a list of `HOST=ADDRESS` strings.
fn hosts(value: &Value) -> Result<Value, String> {
    /// The maximum length of a DNS name.
    const NAME_BYTES: usize = 253;
    let lines = match value {
        Value::Object(map) => map
            .iter()
            .map(|(host, addresses)| Ok(format!("{host}={}", strings(addresses)?.join(","))))
            .collect::<Result<_, String>>()?,
        _ => strings(value)?,
    };

    let mut list = Vec::new();
    for line in lines {
        let (host, addresses) = line
            .split_once('=')
            .or_else(|| line.split_once(':'))
            .filter(|(host, _)| (1..=NAME_BYTES).contains(&host.len()) && !host.contains(':'))
            .ok_or_else(|| format!("expected HOST=ADDRESS, found `{line}`"))?;
        let addresses: std::collections::BTreeSet<&str> = addresses.split(',').collect();
        list.extend(addresses.iter().map(|address| format!("{host}={}", address.trim_matches(['[', ']']))));
    }
    Ok(list.into())
}
