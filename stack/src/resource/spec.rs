//! The form of a row in the table of resource types. [`super::lifecycle`] runs it.
//!
//! Most properties are members of the create call, so a row mostly names the exceptions. Lists of names are separated by
//! spaces. Functions that build a request must not fail: they also run on incomplete properties, to check member names.

use futures::future::BoxFuture;
use serde_json::Value;

use super::step::Step;
use super::{Physical, Progress, Properties};
use crate::api::Failure;

/// A resource type.
#[derive(Clone, Copy)]
pub(super) struct Spec {
    pub(super) name: &'static str,
    /// The service that its calls go to.
    pub(super) service: &'static str,
    pub(super) naming: Option<Naming>,
    /// Properties that are updated in place.
    pub(super) mutable: &'static str,
    /// Properties whose change replaces the resource, as that of its name does.
    pub(super) immutable: &'static str,
    /// Properties that are accepted and not sent. `*` accepts all.
    pub(super) no_effect: &'static str,
    pub(super) required: &'static str,
    /// Whether a change of an immutable property, from the first value to the second, needs no replacement after all.
    pub(super) survives: fn(&str, &Value, &Value) -> bool,
    /// Why these properties are rejected. A value that is not known yet is null.
    pub(super) check: fn(Step<'_>) -> Option<String>,
    pub(super) note: fn(&Properties) -> Option<&'static str>,
    /// Whether no call is made for a resource with these properties.
    pub(super) is_inert: fn(Step<'_>) -> bool,
    pub(super) find: Find,
    /// Returns a description in the same form as `find`.
    pub(super) create: Option<Read>,
    /// A call whose members are checked in the change set, where `create` or a part is a function.
    pub(super) checked: Option<Call>,
    pub(super) id: Source,
    pub(super) attributes: &'static [(&'static str, Source)],
    pub(super) tags: Option<Tagging>,
    /// In the order in which they are applied.
    pub(super) parts: &'static [Part],
    pub(super) wait: Option<Hook>,
    pub(super) delete: Delete,
}

/// The property with a resource's name, and the form of the name that is generated without it.
#[derive(Clone, Copy)]
pub(super) struct Naming {
    pub(super) property: &'static str,
    pub(super) length: usize,
    pub(super) is_lowercase: bool,
    /// Whether a replacement needs another name.
    pub(super) is_unique: bool,
}

/// An operation and its request.
#[derive(Clone, Copy)]
pub(super) struct Call(pub(super) &'static str, pub(super) fn(Step<'_>) -> Value);

/// An operation, and its request for one item.
#[derive(Clone, Copy)]
pub(super) struct Edit(pub(super) &'static str, pub(super) fn(Step<'_>, &Value) -> Value);

/// A step that is more than one call, and that may change the resource's id and attributes.
pub(super) type Hook = for<'a> fn(Step<'a>, &'a mut Physical) -> BoxFuture<'a, Result<Progress, Failure>>;

/// Calls that return a value. Null means that there is none.
#[derive(Clone, Copy)]
pub(super) enum Read {
    /// The part of the response at a path.
    At(Call, &'static str),
    /// What a function selects from the response.
    Select(Call, fn(Step<'_>, &Value) -> Value),
    With(for<'a> fn(Step<'a>) -> BoxFuture<'a, Result<Value, Failure>>),
}

/// How a resource is found before it is created.
#[derive(Clone, Copy)]
pub(super) enum Find {
    /// Creating it twice has no other effect than once.
    Unneeded,
    /// By its name or its other properties. Unless the name was generated, what is found may be somebody else's.
    ByName(Read),
    /// By the token of the step, so that only an earlier attempt is found.
    ByToken(Read),
}

/// Where the id or an attribute comes from.
#[derive(Clone, Copy)]
pub(super) enum Source {
    Id,
    /// The custom or generated name.
    Name,
    /// A path in the description.
    Path(&'static str),
    /// A property. It follows updates.
    Property(&'static str),
    /// A function of the description.
    Derived(fn(Step<'_>, &Value) -> Value),
}

/// The calls for tags.
#[derive(Clone, Copy)]
pub(super) struct Tagging {
    /// Returns a list of pairs or a map.
    pub(super) read: Read,
    /// The item is a list of `Key` and `Value`.
    pub(super) put: Edit,
    /// The item is a list of keys.
    pub(super) remove: Edit,
}

/// What is applied after the create call and in updates. Each is safe to repeat.
#[derive(Clone, Copy)]
pub(super) enum Part {
    /// A call for when one of these properties has changed. The create call has set them.
    Update(&'static str, Call),
    /// The same for properties that the create call lacks.
    Setting(&'static str, Call),
    /// A property that the create call lacks, with one call to set it and one to remove it.
    Optional(&'static str, Call, Call),
    Items(Set),
    /// A function for when one of these properties has changed, also from nothing.
    When(&'static str, Hook),
    Always(Hook),
}

/// Items that are added and removed one by one.
#[derive(Clone, Copy)]
pub(super) struct Set {
    pub(super) items: fn(Step<'_>) -> Vec<Value>,
    /// The members that identify an item, if `add` overwrites one with the same. Empty: an item that changes is removed first.
    pub(super) key: &'static str,
    pub(super) add: Edit,
    pub(super) remove: Edit,
    /// Whether the items are removed when the resource is deleted, because they would prevent or outlast that.
    pub(super) is_undone: bool,
}

/// How a resource is deleted, after the items of its sets.
#[derive(Clone, Copy)]
pub(super) enum Delete {
    Nothing,
    Once(Call),
    /// The call, and then a wait until `find` returns nothing.
    Slowly(Call),
    Steps(for<'a> fn(Step<'a>) -> BoxFuture<'a, Result<Progress, Failure>>),
}

/// A type without properties or calls.
pub(super) const BASE: Spec = Spec {
    name: "",
    service: "",
    naming: None,
    mutable: "",
    immutable: "",
    no_effect: "",
    required: "",
    survives: |_, _, _| false,
    check: |_| None,
    note: |_| None,
    is_inert: |_| false,
    find: Find::Unneeded,
    create: None,
    checked: None,
    id: Source::Name,
    attributes: &[],
    tags: None,
    parts: &[],
    wait: None,
    delete: Delete::Nothing,
};

/// A unique name of at most this length.
pub(super) const fn named(property: &'static str, length: usize) -> Option<Naming> {
    Some(Naming { property, length, is_lowercase: false, is_unique: true })
}

/// The same in lower case.
pub(super) const fn named_in_lowercase(property: &'static str, length: usize) -> Option<Naming> {
    Some(Naming { property, length, is_lowercase: true, is_unique: true })
}

/// A name that a replacement can share, because it is a family or is unique only within another resource.
pub(super) const fn labelled(property: &'static str, length: usize) -> Option<Naming> {
    Some(Naming { property, length, is_lowercase: false, is_unique: false })
}

/// Whether a list of names has this one.
pub(super) fn has(names: &str, name: &str) -> bool {
    names.split_whitespace().any(|one| one == name)
}

// === impl Spec ===

impl Spec {
    /// Whether the property has an effect.
    pub(super) fn obeys(&self, property: &str) -> bool {
        has(self.mutable, property) || self.is_immutable(property)
    }

    pub(super) fn is_immutable(&self, property: &str) -> bool {
        has(self.immutable, property) || self.naming.is_some_and(|naming| naming.property == property)
    }
}
