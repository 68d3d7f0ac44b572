//! A box that hides the type of its content from the compiler's proofs of `Send` and `Sync`.
//!
//! Inside an `async_trait` method, the compiler caches none of these proofs. It walks through the thousands of types in
//! a region's state once for every type that contains the state, which takes seconds for each method
//! (docs/design/build-and-tests.md). The walk ends at a trait object.

use std::borrow::BorrowMut;
use std::fmt;
use std::ops::{Deref, DerefMut};

use serde::{Deserialize, Deserializer};

/// Behaves like `Box<T>`.
pub struct Opaque<T>(Box<dyn BorrowMut<T> + Send + Sync>);

// === impl Opaque ===

impl<T: Send + Sync + 'static> Opaque<T> {
    fn new(content: T) -> Self {
        Self(Box::new(content))
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}

impl<T> DerefMut for Opaque<T> {
    fn deref_mut(&mut self) -> &mut T {
        (*self.0).borrow_mut()
    }
}

impl<T: Clone + Send + Sync + 'static> Clone for Opaque<T> {
    fn clone(&self) -> Self {
        Self::new(T::clone(self))
    }
}

impl<T: Default + Send + Sync + 'static> Default for Opaque<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T: PartialEq> PartialEq for Opaque<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: fmt::Debug> fmt::Debug for Opaque<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        T::fmt(self, formatter)
    }
}

impl<'de, T: Deserialize<'de> + Send + Sync + 'static> Deserialize<'de> for Opaque<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(Self::new)
    }
}
