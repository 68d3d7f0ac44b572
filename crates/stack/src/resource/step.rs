//! One resource during one step of a stack operation: access to its properties and names, and API calls on its behalf.

use std::ops::Index;
use std::sync::LazyLock;

use serde_json::{Map, Value, json};

use super::json::{self, NULL, at, list, text};
use super::spec::{Call, Edit, Read, Spec, has};
use super::{Context, PhysicalResource, Properties, limits, tag};
use crate::api::{Failure, Refusal};

/// The maximum length of a generated name for a resource type without a name property. Such a name serves only as the
/// resource's id.
const ID_LENGTH: usize = 128;

static NO_PROPERTIES: LazyLock<Properties> = LazyLock::new(Properties::new);

/// A resource during one step of a stack operation. Indexing by name returns a property, or null.
#[derive(Clone, Copy)]
pub(super) struct Step<'a> {
    pub(super) spec: &'a Spec,
    pub(super) context: Context<'a>,
    pub(super) properties: &'a Properties,
    /// The properties before an update.
    pub(super) old: Option<&'a Properties>,
    /// The resource's id and attributes. Empty before the resource is created.
    pub(super) physical: &'a PhysicalResource,
}

/// Whether a call failed because its resource does not exist. Several services report that only in the message.
pub(super) fn is_missing(failure: &Failure) -> bool {
    const CODES: [&str; 5] = ["NotFound", "NoSuch", "DoesNotExist", "NotAttached", "NotActive"];
    const VAGUE: &str = "ValidationError ClientException InvalidParameterException InvalidChangeBatch";
    CODES.iter().any(|code| failure.code.contains(code))
        || (has(VAGUE, &failure.code) && failure.is(Refusal::Missing))
}

/// Converts a "not found" failure into null.
pub(super) fn or_missing(result: Result<Value, Failure>) -> Result<Value, Failure> {
    match result {
        Err(failure) if is_missing(&failure) => Ok(Value::Null),
        other => other,
    }
}

// === impl Step ===

impl<'a> Step<'a> {
    pub(super) fn id(self) -> &'a str {
        &self.physical.id
    }

    pub(super) fn token(self) -> &'a str {
        self.context.token
    }

    pub(super) fn attribute(self, name: &str) -> &'a Value {
        self.physical.attributes.get(name).unwrap_or(&NULL)
    }

    /// Returns the resource's ARN from its attribute `_Arn` or `Arn`, or its id if it has neither.
    pub(super) fn arn(self) -> &'a str {
        self.attribute("_Arn")
            .as_str()
            .or_else(|| self.attribute("Arn").as_str())
            .unwrap_or_else(|| self.id())
    }

    /// Builds the ARN of a resource in the stack's account and region.
    pub(super) fn arn_of(self, service: &str, resource: &str) -> Value {
        let Context { partition, region, account, .. } = self.context;
        json!(format!("arn:{partition}:{service}:{region}:{account}:{resource}"))
    }

    pub(super) fn custom_name(self) -> Option<String> {
        self.spec.naming.map(|naming| text(&self[naming.property])).filter(|name| !name.is_empty())
    }

    /// Returns the custom name, or else `STACK-LOGICALID-TOKEN` with the first two parts shortened to fit.
    pub(super) fn name(self) -> String {
        self.custom_name().unwrap_or_else(|| {
            let Context { stack_name, logical_id, token, .. } = self.context;
            let room =
                self.spec.naming.map_or(ID_LENGTH, |naming| naming.length).saturating_sub(token.len() + 2);
            let stack: String = stack_name.chars().take(room - logical_id.len().min(room / 2)).collect();
            let logical: String = logical_id.chars().take(room.saturating_sub(stack.len())).collect();
            let name = format!("{}-{logical}-{token}", stack.trim_end_matches('-'));
            if self.spec.naming.is_some_and(|naming| naming.is_lowercase) {
                name.to_lowercase()
            } else {
                name
            }
        })
    }

    /// Returns a property, or `default` if the template does not set it.
    pub(super) fn or(self, property: &str, default: impl Into<Value>) -> Value {
        if self[property].is_null() { default.into() } else { self[property].clone() }
    }

    /// Returns the items of a list property.
    pub(super) fn items(self, property: &str) -> Vec<Value> {
        list(&self[property]).to_vec()
    }

    /// Builds a request from the properties in `names` and the fields of `more`.
    pub(super) fn only(self, names: &str, more: Value) -> Value {
        self.request(|name| has(names, name), &more)
    }

    /// Builds a request from the fields of `more` and the resource's properties. Omits the properties listed in
    /// `names`, and those that Berth ignores.
    pub(super) fn except(self, names: &str, more: Value) -> Value {
        self.request(|name| self.spec.has_effect(name) && !has(names, name), &more)
    }

    /// Returns the resource as it was before the update. During creation, that state has no properties and no stack
    /// tags.
    pub(super) fn before(self) -> Self {
        let context = Context { tags: self.context.old_tags, ..self.context };
        Self { context, properties: self.old.unwrap_or_else(|| &NO_PROPERTIES), old: None, ..self }
    }

    /// Whether the step changes one of these properties. `*` matches any property that has an effect, except the tags.
    pub(super) fn changes(self, names: &str) -> bool {
        let before = self.before();
        let differs = |name: &str| !json::is_same(&before[name], &self[name]);
        match names {
            "*" => self.spec.mutable.split_whitespace().filter(|name| *name != "Tags").any(differs),
            names => names.split_whitespace().any(differs),
        }
    }

    /// If this step changes the property, returns its new value, or `default` if it was removed. Otherwise returns
    /// null, so that the property is not sent to the API.
    pub(super) fn changed(self, property: &str, default: impl Into<Value>) -> Value {
        if self.changes(property) { self.or(property, default) } else { Value::Null }
    }

    /// Returns all tags that the resource should have, as a list of `Key` and `Value` objects.
    pub(super) fn tags(self) -> Value {
        tag::pairs(&tag::desired(self))
    }

    /// Returns all tags that the resource should have, as a map.
    pub(super) fn tag_map(self) -> Value {
        json!(tag::desired(self))
    }

    /// Calls an operation of the type's service.
    pub(super) async fn call(self, operation: &str, input: Value) -> Result<Value, Failure> {
        self.context.api.call(self.spec.service, operation, input).await
    }

    pub(super) async fn send(self, call: Call) -> Result<Value, Failure> {
        self.call(call.0, call.1(self)).await
    }

    pub(super) async fn edit(self, edit: Edit, item: &Value) -> Result<Value, Failure> {
        self.call(edit.0, edit.1(self, item)).await
    }

    pub(super) async fn read(self, read: Read) -> Result<Value, Failure> {
        match read {
            Read::At(call, path) => Ok(at(&self.send(call).await?, path).clone()),
            Read::Select(call, select) => Ok(select(self, &self.send(call).await?)),
            Read::With(function) => function(self).await,
        }
    }

    /// Calls an operation that is paginated with `NextToken`, and returns the items at `path` from all pages.
    pub(super) async fn all(self, operation: &str, input: Value, path: &str) -> Result<Value, Failure> {
        let (mut items, mut token) = (Vec::new(), Value::Null);
        for _ in 0..limits::PAGES {
            let page =
                self.call(operation, json::merged(input.clone(), &json!({"NextToken": token}))).await?;
            items.extend_from_slice(list(at(&page, path)));
            token = at(&page, "NextToken").clone();
            if json::is_blank(&token) {
                return Ok(Value::Array(items));
            }
        }
        Err(Failure::new(format!("{operation} returned more than {} pages.", limits::PAGES)))
    }

    fn request(self, is_sent: impl Fn(&str) -> bool, more: &Value) -> Value {
        let sent = self.properties.iter().filter(|(name, _)| is_sent(name));
        let sent: Map<String, Value> = sent.map(|(name, value)| (name.clone(), value.clone())).collect();
        json::merged(Value::Object(sent), more)
    }
}

impl Index<&str> for Step<'_> {
    type Output = Value;

    fn index(&self, property: &str) -> &Value {
        self.properties.get(property).unwrap_or(&NULL)
    }
}
