//! Builds a target's input from an event. Source: EventBridge user guide, "Input transformation".
//!
//! A value is always inserted as JSON, or escaped within a string, so an event cannot change the structure of a
//! template.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::limits::{BATCH_BYTES, INPUT_PATHS};
use crate::core::time::Timestamp;

mod json;

pub use json::Json;

/// Specifies how the input that a target receives is built from an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Input {
    /// The whole event, unchanged.
    Event,
    /// A fixed text, whatever the event.
    Constant(String),
    /// The part of the event at this JSON path.
    Path(String),
    /// An input transformer: a template that is filled in with values from the event.
    Template {
        /// The JSON path that selects each template variable's value from the event.
        paths: BTreeMap<String, String>,
        /// The template: JSON, or several JSON strings, with `<variable>` placeholders.
        template: String,
    },
}

/// The values of the variables that EventBridge predefines for input transformers.
#[derive(Clone, Copy, Debug, Default)]
pub struct PredefinedVariables<'a> {
    /// The value of `aws.events.rule-arn`.
    pub rule_arn: &'a str,
    /// The value of `aws.events.rule-name`.
    pub rule_name: &'a str,
    /// The value of `aws.events.event.ingestion-time`.
    pub ingested_at: Timestamp,
}

/// One step of a JSON path.
enum Step<'a> {
    Key(&'a str),
    Index(usize),
    All,
}

// === impl Input ===

impl Input {
    /// Validates the input settings of a rule's target.
    pub fn check(&self) -> Result<(), String> {
        match self {
            Self::Event => Ok(()),
            Self::Constant(text) => serde_json::from_str(text)
                .map(|IgnoredAny| ())
                .map_err(|error| format!("Input is not JSON: {error}")),
            Self::Path(path) => steps(path).map(drop),
            Self::Template { paths, .. } => {
                if paths.len() > INPUT_PATHS {
                    return Err(format!("InputPathsMap can have at most {INPUT_PATHS} entries"));
                }
                if let Some(name) = paths.keys().find(|name| !is_name(name)) {
                    return Err(format!("The variable {name:?} may have only letters, digits, _ and -"));
                }
                paths.values().try_for_each(|path| steps(path).map(drop))?;
                let sample = self.render("{}", PredefinedVariables::default())?;
                let values = serde_json::Deserializer::from_str(&sample).into_iter::<IgnoredAny>();
                match values.collect::<Result<Vec<_>, _>>() {
                    Ok(values) if !values.is_empty() => Ok(()),
                    _ => Err("InputTemplate must be JSON, or text in double quotes".to_owned()),
                }
            }
        }
    }

    /// Builds the target's input from an event. A path that the event lacks yields `null`, or an empty text within a
    /// string.
    pub fn render<'a>(
        &'a self,
        event: &'a str,
        predefined_variables: PredefinedVariables<'_>,
    ) -> Result<Cow<'a, str>, String> {
        let parsed = || Json::parse(event).map_err(|error| format!("The event is not JSON: {error}"));
        match self {
            Self::Event => Ok(event.into()),
            Self::Constant(text) => Ok(text.as_str().into()),
            Self::Path(path) => Ok(select(path, &parsed()?)?.to_string().into()),
            Self::Template { paths, template } => {
                let event = parsed()?;
                fill(template, |name| match paths.get(name) {
                    Some(path) => select(path, &event).map(Some),
                    None if is_name(name) => {
                        Err(format!("InputTemplate contains the unknown variable <{name}>"))
                    }
                    None => Ok(predefined_variables.get(name, &event)),
                })
                .map(Cow::Owned)
            }
        }
    }
}

// === impl PredefinedVariables ===

impl PredefinedVariables<'_> {
    fn get<'a>(&self, name: &str, event: &Json<'a>) -> Option<Json<'a>> {
        Some(match name {
            "aws.events.rule-arn" => Json::String(self.rule_arn.into()),
            "aws.events.rule-name" => Json::String(self.rule_name.into()),
            "aws.events.event.ingestion-time" => Json::String(self.ingested_at.to_message().to_string()),
            "aws.events.event.json" => event.clone(),
            "aws.events.event" => {
                let fields = event.fields().into_iter().flatten().filter(|(name, _)| *name != "detail");
                Json::Object(fields.map(|(name, value)| (name.clone(), value.clone())).collect())
            }
            _ => return None,
        })
    }
}

/// Returns the value of an HTTP parameter: the value that `text` selects from the event if it is a JSON path, and
/// otherwise `text` itself.
pub fn parameter(text: &str, event: &Json<'_>) -> String {
    let selected = text.starts_with("$.").then(|| select(text, event).ok()).flatten();
    selected.map_or_else(|| text.to_owned(), |value| plain(&value))
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || matches!(it, b'_' | b'-'))
}

fn plain(value: &Json<'_>) -> String {
    match value {
        Json::String(text) => text.clone(),
        Json::Null => String::new(),
        Json::Literal(_) | Json::Array(_) | Json::Object(_) => value.to_string(),
    }
}

fn steps(path: &str) -> Result<Vec<Step<'_>>, String> {
    let wrong = || format!("{path:?} is not a JSON path such as $.detail.containers[0].name");
    let (mut rest, mut steps) = (path.strip_prefix('$').ok_or_else(wrong)?, Vec::new());
    while !rest.is_empty() {
        let (step, after) = if let Some(inner) = rest.strip_prefix('[') {
            let (index, after) = inner.split_once(']').ok_or_else(wrong)?;
            (if index == "*" { Step::All } else { Step::Index(index.parse().map_err(|_| wrong())?) }, after)
        } else {
            let inner = rest.strip_prefix('.').ok_or_else(wrong)?;
            match inner.split_at(inner.find(['.', '[']).unwrap_or(inner.len())) {
                ("", _) => return Err(wrong()),
                ("*", after) => (Step::All, after),
                (key, after) => (Step::Key(key), after),
            }
        };
        steps.push(step);
        rest = after;
    }
    Ok(steps)
}

/// Returns the value at a JSON path in the event. A path with a wildcard selects an array.
fn select<'a>(path: &str, event: &Json<'a>) -> Result<Json<'a>, String> {
    let steps = steps(path)?;
    let mut found = vec![event];
    for step in &steps {
        let above = found.into_iter();
        found = match step {
            Step::Key(key) => above.filter_map(|it| it.fields()?.get(*key)).collect(),
            Step::Index(index) => above.filter_map(|it| it.items().get(*index)).collect(),
            Step::All => above
                .flat_map(|it| {
                    let fields = it.fields().into_iter().flat_map(|object| object.values());
                    it.items().iter().chain(fields)
                })
                .collect(),
        };
    }
    let mut found = found.into_iter().cloned();
    let is_list = steps.iter().any(|step| matches!(step, Step::All));
    Ok(if is_list { Json::Array(found.collect()) } else { found.next().unwrap_or_default() })
}

/// Replaces the `<variable>` placeholders of a template. `lookup` returns `None` for text in angle brackets that is not
/// a variable.
fn fill<'a>(
    template: &str,
    lookup: impl Fn(&str) -> Result<Option<Json<'a>>, String>,
) -> Result<String, String> {
    let (mut out, mut rest) = (String::new(), template);
    let (mut is_in_string, mut is_escaped) = (false, false);
    while let Some(letter) = rest.chars().next() {
        rest = &rest[letter.len_utf8()..];
        if letter == '<'
            && !is_escaped
            && let Some((name, after)) = rest.split_once('>')
            && let Some(value) = lookup(name)?
        {
            let json = if is_in_string { Json::String(plain(&value)) } else { value }.to_string();
            out.push_str(if is_in_string { &json[1..json.len() - 1] } else { &json });
            if out.len() > BATCH_BYTES {
                return Err(format!("The transformed input exceeds {BATCH_BYTES} bytes"));
            }
            rest = after;
            continue;
        }
        is_in_string ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        out.push(letter);
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn template(text: &str) -> Input {
        let paths = [
            ("a", "$.detail.a"),
            ("all", "$.detail.list[*].n"),
            ("one", "$.detail.list[1]"),
            ("no", "$.x.y"),
        ];
        let paths = paths.map(|(name, path)| (name.to_owned(), path.to_owned())).into();
        Input::Template { paths, template: text.to_owned() }
    }

    #[test]
    fn values_are_inserted_as_json_or_as_escaped_text() {
        let event = r#"{"id":"7","detail":{"a":"x\"y","list":[{"n":1},{"n":2}]}}"#;
        let rows = [
            (Input::Path("$.detail.list[0]".into()), r#"{"n":1}"#),
            (template(r#"{"a":<a>,"b":<all>,"c":<no>}"#), r#"{"a":"x\"y","b":[1,2],"c":null}"#),
            (template("\"<a> \\\"<no><one>\"\n\"1 < <all>\""), "\"x\\\"y \\\"{\\\"n\\\":2}\"\n\"1 < [1,2]\""),
            (template(r#"[<aws.events.rule-name>,<aws.events.event>]"#), r#"["r",{"id":"7"}]"#),
            (template(r#""<http://h/<all>|link>""#), r#""<http://h/[1,2]|link>""#),
        ];
        for (input, expected) in rows {
            assert_eq!(input.check(), Ok(()));
            assert_eq!(
                input.render(event, PredefinedVariables { rule_name: "r", ..Default::default() }).unwrap(),
                expected
            );
        }
    }

    #[test]
    fn invalid_inputs_are_rejected_and_the_output_size_is_bounded() {
        let paths = ["detail", "$..a", "$[x]", "$[1"].map(|path| Input::Path(path.into()));
        let others =
            [template(r#""<typo>""#), template("no quotes"), template(""), Input::Constant("{".into())];
        for input in paths.into_iter().chain(others) {
            assert!(input.check().is_err(), "{input:?}");
        }
        let event = json!({"detail": {"a": "x".repeat(200_000)}}).to_string();
        assert!(template(&"<a>".repeat(2000)).render(&event, PredefinedVariables::default()).is_err());
    }

    #[test]
    fn numbers_keep_their_digits() {
        let event = r#"{"detail": {"a": [12345678901234567890123, 1.10]}}"#;
        for input in [Input::Path("$.detail.a".into()), template("<a>")] {
            assert_eq!(
                input.render(event, PredefinedVariables::default()).unwrap(),
                "[12345678901234567890123,1.10]"
            );
        }
        assert_eq!(parameter("$.detail.a[1]", &Json::parse(event).unwrap()), "1.10");
    }

    proptest! {
        #[test]
        fn no_event_value_changes_the_structure_of_a_template(value in r#"["\\<>a,{}\n é]{0,12}"#) {
            let (input, event) = (template(r#"{"bare":<a>,"quoted":"(<a>)"}"#), json!({"detail": {"a": value}}).to_string());
            let made: Value = serde_json::from_str(&input.render(&event, PredefinedVariables::default()).unwrap()).unwrap();
            prop_assert_eq!(made, json!({"bare": value, "quoted": format!("({value})")}));
        }
    }
}
