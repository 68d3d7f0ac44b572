//! Differences between two versions of a persistent map, in time proportional to the difference.
//!
//! The unchanged neighbours of a changed value are compared too. `Arc` compares addresses first only if its content
//! implements `Eq`, so the values of large tables should.

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

/// A key whose value differs between two maps, with its old and its new value.
pub type Change<'a, K, V> = (&'a K, Option<&'a V>, Option<&'a V>);

/// A map whose versions share their unchanged parts.
pub trait Map {
    type Key;
    type Value;

    fn changes<'a>(&'a self, new: &'a Self) -> impl Iterator<Item = Change<'a, Self::Key, Self::Value>>;
}

/// Returns the keys whose values differ between two maps.
pub fn changes<'a, M: Map>(old: &'a M, new: &'a M) -> impl Iterator<Item = Change<'a, M::Key, M::Value>> {
    old.changes(new)
}

impl<K: Ord, V: PartialEq> Map for OrdMap<K, V> {
    type Key = K;
    type Value = V;

    fn changes<'a>(&'a self, new: &'a Self) -> impl Iterator<Item = Change<'a, K, V>> {
        let items = (!self.ptr_eq(new)).then(|| self.diff(new));
        items.into_iter().flatten().map(|item| match item {
            DiffItem::Add(key, new) => (key, None, Some(new)),
            DiffItem::Update { old, new } => (new.0, Some(old.1), Some(new.1)),
            DiffItem::Remove(key, old) => (key, Some(old), None),
        })
    }
}
