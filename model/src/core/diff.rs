//! Differences between two versions of a persistent map, in time proportional to the difference.

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

/// Returns the keys whose values differ between two maps, each with its old and new value.
pub fn changes<'a, K: Ord, V: PartialEq>(
    old: &'a OrdMap<K, V>,
    new: &'a OrdMap<K, V>,
) -> impl Iterator<Item = (&'a K, Option<&'a V>, Option<&'a V>)> {
    let items = (!old.ptr_eq(new)).then(|| old.diff(new));
    items.into_iter().flatten().map(|item| match item {
        DiffItem::Add(key, new) => (key, None, Some(new)),
        DiffItem::Update { old, new } => (new.0, Some(old.1), Some(new.1)),
        DiffItem::Remove(key, old) => (key, Some(old), None),
    })
}
