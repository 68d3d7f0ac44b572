//! JSON values that keep the digits of their numbers, which `serde_json::Value` rounds to 64 bits.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

/// A JSON value. It is displayed without spaces, and with sorted keys.
#[derive(Clone, Debug, Default)]
pub enum Json<'a> {
    #[default]
    Null,
    /// A number or a boolean, as it was written.
    Literal(&'a str),
    String(String),
    Array(Vec<Self>),
    Object(BTreeMap<String, Self>),
}

// === impl Json ===

impl<'a> Json<'a> {
    /// Parses a JSON document.
    pub fn parse(mut text: &'a str) -> serde_json::Result<Self> {
        // This checks the syntax and limits the depth, so that `take` needs to do neither.
        serde_json::from_str::<Value>(text)?;
        Ok(Self::take(&mut text).unwrap_or_default())
    }

    pub(super) fn items(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { &[] }
    }

    pub(super) fn fields(&self) -> Option<&BTreeMap<String, Self>> {
        if let Self::Object(fields) = self { Some(fields) } else { None }
    }

    /// Removes the next value from `rest`. At the end of an array or object, removes that and returns `None`.
    fn take(rest: &mut &'a str) -> Option<Self> {
        let text = rest.trim_start_matches([',', ':', ' ', '\t', '\r', '\n']);
        let (first, after) = text.split_at_checked(1)?;
        *rest = after;
        Some(match first {
            "]" | "}" => return None,
            "[" => Self::Array(std::iter::from_fn(|| Self::take(rest)).collect()),
            "{" => {
                let mut fields = BTreeMap::new();
                while let Some(Self::String(name)) = Self::take(rest) {
                    fields.insert(name, Self::take(rest)?);
                }
                Self::Object(fields)
            }
            "\"" => Self::String(scalar(text, rest)?),
            "n" => scalar(text, rest).map(|()| Self::Null)?,
            _ => {
                scalar::<IgnoredAny>(text, rest)?;
                Self::Literal(&text[..text.len() - rest.len()])
            }
        })
    }
}

impl fmt::Display for Json<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separators = std::iter::once("").chain(std::iter::repeat(","));
        match self {
            Self::Null => f.write_str("null"),
            Self::Literal(text) => f.write_str(text),
            Self::String(text) => write!(f, "{}", Value::from(text.as_str())),
            Self::Array(items) => {
                f.write_str("[")?;
                separators.zip(items).try_for_each(|(separator, item)| write!(f, "{separator}{item}"))?;
                f.write_str("]")
            }
            Self::Object(fields) => {
                f.write_str("{")?;
                for (separator, (name, value)) in separators.zip(fields) {
                    write!(f, "{separator}{}:{value}", Value::from(name.as_str()))?;
                }
                f.write_str("}")
            }
        }
    }
}

/// Reads the value at the start of `text`, and sets `rest` to what follows it.
fn scalar<'a, T: DeserializeOwned>(text: &'a str, rest: &mut &'a str) -> Option<T> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<T>();
    let value = values.next()?.ok()?;
    *rest = text.get(values.byte_offset()..)?;
    Some(value)
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    fn values() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            any::<Option<bool>>().prop_map(Value::from),
            any::<f64>().prop_map(Value::from),
            ".{0,8}".prop_map(Value::from)
        ];
        leaf.prop_recursive(4, 32, 4, |inner| {
            prop_oneof![
                vec(inner.clone(), 0..4).prop_map(Value::from),
                btree_map(".{0,4}", inner, 0..4).prop_map(Value::from_iter)
            ]
        })
    }

    proptest! {
        #[test]
        fn documents_are_read_as_serde_json_reads_them(value in values()) {
            let text = format!("{value:#}");
            prop_assert_eq!(Json::parse(&text).unwrap().to_string(), value.to_string());
        }
    }
}
