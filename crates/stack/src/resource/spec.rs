//! The declarative description of a resource type. [`super::lifecycle`] executes it.
//!
//! Most properties are fields of the create call, so a `Spec` mostly lists the exceptions. Lists of names are separated
//! by spaces. Functions that build a request must not fail: they also run on incomplete properties, to check field
//! names.

use futures::future::BoxFuture;
use serde_json::Value;

use super::step::Step;
use super::{PhysicalResource, Progress, Properties};
use crate::api::Failure;

/// The declarative description of a resource type: its properties, and the API calls that manage it.
#[derive(Clone, Copy)]
pub(super) struct Spec {
    pub(super) name: &'static str,
    /// The AWS service that is called to manage resources of this type.
    pub(super) service: &'static str,
    pub(super) naming: Option<Naming>,
    /// Properties that are updated in place.
    pub(super) mutable: &'static str,
    /// Properties whose change replaces the resource. A change of name does so too.
    pub(super) immutable: &'static str,
    /// Properties that are accepted but not sent to the API. `*` accepts every property.
    pub(super) no_effect: &'static str,
    pub(super) required: &'static str,
    /// Whether a change of an immutable property, from the first value to the second, can be made without replacing the
    /// resource.
    pub(super) updates_in_place: fn(&str, &Value, &Value) -> bool,
    /// Returns an error message if the properties are invalid. A value that is not known yet is null.
    pub(super) check: fn(Step<'_>) -> Option<String>,
    pub(super) note: fn(&Properties) -> Option<&'static str>,
    /// Whether a resource with these properties is skipped, so that no API call is made for it.
    pub(super) is_skipped: fn(Step<'_>) -> bool,
    pub(super) find: Find,
    /// The call that creates the resource. It returns the resource's description, in the same form as `find` does.
    pub(super) create: Option<Read>,
    /// An API call whose field names are validated when the change set is created. It is needed if the resource type
    /// builds its requests in custom functions, because those requests cannot be inspected.
    pub(super) validated_call: Option<Call>,
    pub(super) id: Source,
    pub(super) attributes: &'static [(&'static str, Source)],
    pub(super) tags: Option<Tagging>,
    /// The settings that are applied after the create call and in updates, in this order.
    pub(super) parts: &'static [Part],
    pub(super) wait: Option<Hook>,
    pub(super) delete: Delete,
}

/// The property that holds a resource's name, and the form of the name that is generated if the property is absent.
#[derive(Clone, Copy)]
pub(super) struct Naming {
    pub(super) property: &'static str,
    pub(super) length: usize,
    pub(super) is_lowercase: bool,
    /// Whether names must be unique, so that a replacement needs a different name.
    pub(super) is_unique: bool,
}

/// An API operation, and the function that builds its request.
#[derive(Clone, Copy)]
pub(super) struct Call(pub(super) &'static str, pub(super) fn(Step<'_>) -> Value);

/// An API operation, and the function that builds its request for one item.
#[derive(Clone, Copy)]
pub(super) struct Edit(pub(super) &'static str, pub(super) fn(Step<'_>, &Value) -> Value);

/// A custom step that makes several calls, and that may change the resource's id and attributes.
pub(super) type Hook =
    for<'a> fn(Step<'a>, &'a mut PhysicalResource) -> BoxFuture<'a, Result<Progress, Failure>>;

/// A way to read a value through API calls. A null result means that nothing was found.
#[derive(Clone, Copy)]
pub(super) enum Read {
    /// Makes the call, and returns the part of the response at this path.
    At(Call, &'static str),
    /// Makes the call, and returns the value that the function selects from the response.
    Select(Call, fn(Step<'_>, &Value) -> Value),
    With(for<'a> fn(Step<'a>) -> BoxFuture<'a, Result<Value, Failure>>),
}

/// How to check whether a resource already exists before creating it.
#[derive(Clone, Copy)]
pub(super) enum Find {
    /// No lookup is needed, because the creation is idempotent.
    Unneeded,
    /// Looks the resource up by its name or other properties. Unless the name was generated, the result may not belong
    /// to this stack.
    ByName(Read),
    /// Looks the resource up by the idempotency token of this step, so only a resource that an earlier attempt created
    /// is found.
    ByToken(Read),
}

/// The source of a resource's id or of one of its attributes.
#[derive(Clone, Copy)]
pub(super) enum Source {
    Id,
    /// The custom or generated name.
    Name,
    /// The value at this path in the API's description of the resource.
    Path(&'static str),
    /// The value of the named template property. It is read again on every update.
    Property(&'static str),
    /// A value that is computed from the API's description of the resource.
    Derived(fn(Step<'_>, &Value) -> Value),
}

/// The API calls that read, add and remove a resource's tags.
#[derive(Clone, Copy)]
pub(super) struct Tagging {
    /// Reads the tags, as a list of pairs or a map.
    pub(super) read: Read,
    /// The API call that adds or overwrites tags. Its request is built from a list of objects with `Key` and `Value`.
    pub(super) put: Edit,
    /// The API call that removes tags. Its request is built from a list of tag keys.
    pub(super) remove: Edit,
}

/// A group of settings that is applied after the create call and in updates. Each is safe to repeat.
#[derive(Clone, Copy)]
pub(super) enum Part {
    /// An API call that is made when one of these properties changes. It is skipped on creation, because the create
    /// call already sets these properties.
    Update(&'static str, Call),
    /// An API call that sets properties which the create call cannot set. It is made after creation, and whenever one
    /// of these properties changes.
    Setting(&'static str, Call),
    /// A property that the create call does not set, with one call to set it and one to remove it.
    Optional(&'static str, Call, Call),
    Items(Set),
    /// A function that runs when one of these properties changes or is first set.
    When(&'static str, Hook),
    Always(Hook),
}

/// A collection of items, such as rules or policies, that are added to and removed from a resource one by one.
#[derive(Clone, Copy)]
pub(super) struct Set {
    pub(super) items: fn(Step<'_>) -> Vec<Value>,
    /// The fields that form an item's key, for APIs in which `add` overwrites the item with the same key. If this is
    /// empty, a changed item is removed and then added again.
    pub(super) key: &'static str,
    pub(super) add: Edit,
    pub(super) remove: Edit,
    /// Whether the items are removed when the resource is deleted, because they would block the deletion or be left
    /// behind.
    pub(super) is_removed_on_delete: bool,
}

/// How a resource is deleted, after its separately managed list items (each `Set`) have been removed.
#[derive(Clone, Copy)]
pub(super) enum Delete {
    Nothing,
    Once(Call),
    /// Makes the call, and then waits until `find` returns nothing.
    CallAndWait(Call),
    Steps(for<'a> fn(Step<'a>) -> BoxFuture<'a, Result<Progress, Failure>>),
}

/// The default `Spec`, which has no properties or API calls. Each resource type starts from it and overrides fields.
pub(super) const BASE: Spec = Spec {
    name: "",
    service: "",
    naming: None,
    mutable: "",
    immutable: "",
    no_effect: "",
    required: "",
    updates_in_place: |_, _, _| false,
    check: |_| None,
    note: |_| None,
    is_skipped: |_| false,
    find: Find::Unneeded,
    create: None,
    validated_call: None,
    id: Source::Name,
    attributes: &[],
    tags: None,
    parts: &[],
    wait: None,
    delete: Delete::Nothing,
};

/// Returns the naming rule for a unique name of at most `length` characters.
pub(super) const fn named(property: &'static str, length: usize) -> Option<Naming> {
    Some(Naming { property, length, is_lowercase: false, is_unique: true })
}

/// Like [`named`], but generated names are in lower case.
pub(super) const fn named_in_lowercase(property: &'static str, length: usize) -> Option<Naming> {
    Some(Naming { property, length, is_lowercase: true, is_unique: true })
}

/// Returns the naming rule for a resource whose replacement can have the same name. That applies if the name identifies
/// a family of revisions, or is unique only within a parent resource.
pub(super) const fn reusable_name(property: &'static str, length: usize) -> Option<Naming> {
    Some(Naming { property, length, is_lowercase: false, is_unique: false })
}

/// Whether the space-separated list `names` contains `name`.
pub(super) fn has(names: &str, name: &str) -> bool {
    names.split_whitespace().any(|one| one == name)
}

// === impl Spec ===

impl Spec {
    /// Whether the property has an effect.
    pub(super) fn has_effect(&self, property: &str) -> bool {
        has(self.mutable, property) || self.is_immutable(property)
    }

    pub(super) fn is_immutable(&self, property: &str) -> bool {
        has(self.immutable, property) || self.naming.is_some_and(|naming| naming.property == property)
    }
}
