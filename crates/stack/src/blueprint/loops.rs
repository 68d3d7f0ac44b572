//! Expands `Fn::ForEach`, before anything else is evaluated.

use serde_json::{Map, Value};

use super::evaluate::{Evaluator, arguments, string};
use crate::template::function;

const FOR_EACH: &str = "Fn::ForEach::";

/// The identifiers of the enclosing loops, with their values.
type Bindings<'a> = &'a [(String, String)];

// === impl Evaluator ===

impl Evaluator<'_> {
    /// Returns a section of the template with its `Fn::ForEach` loops expanded.
    pub(super) fn expanded(&mut self, section: &str) -> Result<Map<String, Value>, String> {
        let mut entries = Map::new();
        self.expand_into(&mut entries, &mut self.template.section(section), &[])?;
        Ok(entries)
    }

    fn expand_into(
        &mut self,
        result: &mut Map<String, Value>,
        entries: &mut dyn Iterator<Item = (&String, &Value)>,
        bindings: Bindings<'_>,
    ) -> Result<(), String> {
        for (key, value) in entries {
            if !key.starts_with(FOR_EACH) {
                let key = self.interpolate(key, bindings)?;
                if result.insert(key.clone(), self.expand(value, bindings)?).is_some() {
                    return Err(format!("Fn::ForEach produces the key {key} twice."));
                }
                continue;
            }
            let [identifier, collection, body] = arguments(key, value)?;
            let body = body
                .as_object()
                .ok_or_else(|| format!("{key} takes an identifier, a list and an object."))?;
            let collection = self.expand(collection, bindings)?;
            for item in
                self.known_value(&collection)?.as_array().ok_or_else(|| format!("{key} needs a list."))?
            {
                let binding = (string(key, identifier)?, string(key, item)?);
                let inner: Vec<_> = [binding].into_iter().chain(bindings.iter().cloned()).collect();
                self.spend(inner.iter().map(|(name, value)| name.len() + value.len()).sum())?;
                self.nested(|this| this.expand_into(result, &mut body.iter(), &inner))?;
            }
        }
        Ok(())
    }

    fn expand(&mut self, value: &Value, bindings: Bindings<'_>) -> Result<Value, String> {
        let bound = |name: &Value| bindings.iter().find(|(identifier, _)| name == identifier);
        if let Some((_, item)) =
            function(value).filter(|(name, _)| *name == "Ref").and_then(|(_, name)| bound(name))
        {
            return self.spend(item.len()).map(|()| item.as_str().into());
        }
        self.nested(|this| match value {
            Value::String(text) => this.interpolate(text, bindings).map(Value::String),
            Value::Array(items) => items.iter().map(|item| this.expand(item, bindings)).collect(),
            Value::Object(members) => {
                let mut result = Map::new();
                this.expand_into(&mut result, &mut members.iter(), bindings).map(|()| result.into())
            }
            scalar => Ok(scalar.clone()),
        })
    }

    /// Replaces `${Identifier}` in `text` by the loop value, and `&{Identifier}` by only the letters and digits of that
    /// value.
    fn interpolate(&mut self, text: &str, bindings: Bindings<'_>) -> Result<String, String> {
        self.spend(text.len())?;
        let mut text = text.to_owned();
        for (identifier, value) in bindings {
            self.spend(text.len() + text.matches('{').count().saturating_mul(value.len()))?;
            let plain: String = value.chars().filter(char::is_ascii_alphanumeric).collect();
            text = text
                .replace(&format!("&{{{identifier}}}"), &plain)
                .replace(&format!("${{{identifier}}}"), value);
        }
        Ok(text)
    }
}
