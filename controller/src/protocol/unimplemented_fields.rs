//! Request fields that AWS has and the schema lacks. `members.txt` lists whether each is rejected or ignored.

use std::collections::BTreeMap;

use berth_proto::schema::METHODS;
use serde_json::Value;

const TABLE: &str = include_str!("members.txt");

/// A request field that AWS has and Berth does not implement.
#[derive(Clone, Debug)]
pub(super) struct UnimplementedField {
    pub(super) name: &'static str,
    /// The values that are accepted because Berth already behaves as they request. With `None`, any value is accepted
    /// and ignored.
    defaults: Option<Vec<&'static str>>,
}

/// Returns the unimplemented fields of each request message, by the message's full name. Operations that share a
/// message share these fields.
pub(super) fn by_message() -> BTreeMap<String, Vec<UnimplementedField>> {
    let rows: Vec<_> = TABLE.lines().filter(|line| !line.starts_with('#')).filter_map(row).collect();
    let mut absent = BTreeMap::<String, Vec<UnimplementedField>>::new();
    for method in METHODS {
        let package = method.short_package();
        for (.., member) in rows
            .iter()
            .filter(|(listed, operations, _)| *listed == package && operations.contains(&method.name))
        {
            absent.entry(method.input.full_name.to_owned()).or_default().push(member.clone());
        }
    }
    absent
}

/// Parses a line of `members.txt` into its package, operations and field.
fn row(line: &'static str) -> Option<(&'static str, Vec<&'static str>, UnimplementedField)> {
    let mut words = line.split_ascii_whitespace();
    let (package, operations) = (words.next()?, words.next()?.split(',').collect());
    let (name, treatment) = (words.next()?, words.next()?);
    Some((
        package,
        operations,
        UnimplementedField { name, defaults: (treatment == "rejected").then(|| words.collect()) },
    ))
}

// === impl UnimplementedField ===

impl UnimplementedField {
    /// Returns whether `value` is acceptable for this unimplemented field. Any value is acceptable if the field is
    /// ignored. Otherwise, everything in the value must be empty, false or a default.
    pub(super) fn accepts(&self, value: &Value) -> bool {
        let Some(defaults) = &self.defaults else { return true };
        match value {
            Value::Null => true,
            Value::Bool(is_set) => !is_set,
            Value::Number(number) => defaults.contains(&number.to_string().as_str()),
            // In a form, every value is a string, including `false`.
            Value::String(text) => text.is_empty() || text == "false" || defaults.contains(&text.as_str()),
            Value::Array(items) => items.iter().all(|item| self.accepts(item)),
            Value::Object(members) => members.values().all(|member| self.accepts(member)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn empty_values_and_defaults_are_accepted() {
        let (.., member) = row("elb ModifyListener MutualAuthentication rejected off").unwrap();
        for value in [
            json!({}),
            json!([]),
            json!(""),
            json!({ "Mode": "off", "IgnoreClientCertificateExpiry": false }),
        ] {
            assert!(member.accepts(&value), "{value}");
        }
        for value in [json!({ "Mode": "verify" }), json!([{ "Mode": "off" }, true]), json!(1)] {
            assert!(!member.accepts(&value), "{value}");
        }
    }
}
