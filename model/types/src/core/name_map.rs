//! A persistent ordered map from names to values, whose tree is compiled once for all types of value.
//!
//! `imbl::OrdMap` compiles about 85 KB of code for each pair of key and value types, and most maps of the state are keyed
//! by a name. A `NameMap` stores each value behind a pointer without its type, which costs one allocation for each value. Maps
//! with other keys, among them the tasks and instances that placement reads, use `OrdMap` itself
//! (docs/design/build-and-tests.md).

use std::any::Any;
use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Index, RangeBounds};
use std::sync::Arc;

use imbl::OrdMap;
use serde::de::{MapAccess, Visitor};
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::diff::{self, Change};

/// A map from names to values of type `V`, with the methods and the encoding of `OrdMap<String, V>`. A clone is cheap.
pub struct NameMap<V>(OrdMap<String, Untyped>, PhantomData<fn() -> V>);

/// What a map needs of its values.
pub trait Value: Any + Clone + PartialEq + Send + Sync {}

impl<V: Any + Clone + PartialEq + Send + Sync> Value for V {}

/// The entries of a map, in the order of their names.
pub type Iter<'a, V> = std::iter::Map<UntypedIter<'a>, fn((&'a String, &'a Untyped)) -> (&'a String, &'a V)>;

/// A value of a map. It is public only because [`Iter`] names it.
#[derive(Clone)]
pub struct Untyped(Arc<dyn Comparable>);

type UntypedIter<'a> = imbl::ordmap::Iter<'a, String, Untyped, imbl::shared_ptr::DefaultSharedPtr>;

trait Comparable: Any + Send + Sync {
    fn equals(&self, other: &dyn Any) -> bool;
}

/// The panic message if a value has the wrong type, which cannot happen.
const ONE_TYPE: &str = "a map stores only values of its own type";

// === impl NameMap ===

impl<V> NameMap<V> {
    pub fn new() -> Self {
        Self(OrdMap::new(), PhantomData)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains_key(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &String> + ExactSizeIterator {
        self.0.keys()
    }

    /// Returns whether one map is an unchanged clone of the other, in constant time.
    pub fn ptr_eq(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0)
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }
}

impl<V: Value> NameMap<V> {
    pub fn get(&self, name: &str) -> Option<&V> {
        Some(self.0.get(name)?.typed())
    }

    pub fn get_key_value(&self, name: &str) -> Option<(&String, &V)> {
        Some(typed_entry(self.0.get_key_value(name)?))
    }

    pub fn get_mut(&mut self, name: &str) -> Option<&mut V> {
        Some(self.0.get_mut(name)?.typed_mut())
    }

    /// Returns the value of `name`, after inserting `value` if there is none.
    pub fn get_or_insert(&mut self, name: &str, value: V) -> &mut V {
        if !self.contains_key(name) {
            self.insert(name.to_owned(), value);
        }
        self.get_mut(name).expect("the name was just inserted")
    }

    /// Returns the value that was replaced, if any.
    pub fn insert(&mut self, name: String, value: V) -> Option<V> {
        Some(self.0.insert(name, Untyped(Arc::new(value)))?.typed::<V>().clone())
    }

    pub fn remove(&mut self, name: &str) -> Option<V> {
        Some(self.0.remove(name)?.typed::<V>().clone())
    }

    pub fn iter(&self) -> Iter<'_, V> {
        self.0.iter().map(typed_entry)
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + ExactSizeIterator {
        self.0.values().map(Untyped::typed)
    }

    pub fn range<R, Name>(&self, names: R) -> impl DoubleEndedIterator<Item = (&String, &V)>
    where
        R: RangeBounds<Name>,
        Name: Ord + ?Sized,
        String: Borrow<Name>,
    {
        self.0.range(names).map(typed_entry)
    }
}

fn typed_entry<'a, V: Value>((name, value): (&'a String, &'a Untyped)) -> (&'a String, &'a V) {
    (name, value.typed())
}

impl<V: Value> diff::Map for NameMap<V> {
    type Key = String;
    type Value = V;

    fn changes<'a>(&'a self, new: &'a Self) -> impl Iterator<Item = Change<'a, String, V>> {
        self.0
            .changes(&new.0)
            .map(|(name, old, new)| (name, old.map(Untyped::typed), new.map(Untyped::typed)))
    }
}

impl<V> Clone for NameMap<V> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<V> Default for NameMap<V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<V> PartialEq for NameMap<V> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<V: Eq> Eq for NameMap<V> {}

impl<V: Value + fmt::Debug> fmt::Debug for NameMap<V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self).finish()
    }
}

impl<V: Value, Name: AsRef<str> + ?Sized> Index<&Name> for NameMap<V> {
    type Output = V;

    fn index(&self, name: &Name) -> &V {
        self.0[name.as_ref()].typed()
    }
}

impl<'a, V: Value> IntoIterator for &'a NameMap<V> {
    type Item = (&'a String, &'a V);
    type IntoIter = Iter<'a, V>;

    fn into_iter(self) -> Iter<'a, V> {
        self.iter()
    }
}

impl<V: Value> FromIterator<(String, V)> for NameMap<V> {
    fn from_iter<I: IntoIterator<Item = (String, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        for (name, value) in entries {
            map.insert(name, value);
        }
        map
    }
}

impl<V: Value + Serialize> Serialize for NameMap<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len()))?;
        for (name, value) in &self.0 {
            map.serialize_key(name)?;
            map.serialize_value(value.typed::<V>())?;
        }
        map.end()
    }
}

impl<'de, V: Value + Deserialize<'de>> Deserialize<'de> for NameMap<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::new())
    }
}

/// An empty map is the visitor that fills itself.
impl<'de, V: Value + Deserialize<'de>> Visitor<'de> for NameMap<V> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<Self, A::Error> {
        while let Some(name) = entries.next_key()? {
            self.insert(name, entries.next_value()?);
        }
        Ok(self)
    }
}

// === impl Untyped ===

impl Untyped {
    fn typed<V: Value>(&self) -> &V {
        (&*self.0 as &dyn Any).downcast_ref().expect(ONE_TYPE)
    }

    /// Copies the value first if a clone of the map shares it.
    fn typed_mut<V: Value>(&mut self) -> &mut V {
        if Arc::strong_count(&self.0) > 1 {
            self.0 = Arc::new(self.typed::<V>().clone());
        }
        let value: &mut dyn Any = Arc::get_mut(&mut self.0).expect("nothing else refers to the value");
        value.downcast_mut().expect(ONE_TYPE)
    }
}

impl PartialEq for Untyped {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || (*self.0).equals(&*other.0)
    }
}

impl<V: Value> Comparable for V {
    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::diff::changes;
    use crate::core::messagepack::{from_slice, to_vec};
    use crate::fixture::SeededRng;

    #[test]
    fn a_name_map_behaves_and_is_stored_like_an_ordered_map() {
        let mut dice = SeededRng::new(1);
        let (mut named, mut map) = (NameMap::<u64>::new(), OrdMap::<String, u64>::new());
        for _ in 0..1_000 {
            let (old_named, old_map) = (named.clone(), map.clone());
            let (name, value) = (dice.below(100).to_string(), dice.below(3));
            match dice.below(4) {
                0 => assert_eq!(named.remove(&name), map.remove(&name)),
                1 => {
                    *named.get_or_insert(&name, value) += 1;
                    *map.entry(name.clone()).or_insert(value) += 1;
                }
                _ => assert_eq!(named.insert(name.clone(), value), map.insert(name.clone(), value)),
            }
            assert!(named.iter().eq(&map) && old_named.iter().eq(&old_map));
            assert!(named.range(name.clone()..).eq(map.range(name..)));
            assert!(changes(&old_named, &named).eq(changes(&old_map, &map)));
            assert_eq!(named == old_named, map == old_map);
            assert_eq!(to_vec(&named), to_vec(&map));
            assert_eq!(from_slice::<NameMap<u64>>(&to_vec(&map)).unwrap(), named);
        }
    }
}
