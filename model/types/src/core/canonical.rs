//! Hashes the content of a stored value, independently of its encoding and of empty fields.
//!
//! A struct's field is omitted if it is `None`, zero, false, empty, or a struct of such fields. A new field with
//! `#[serde(default)]` therefore changes no digest until it is used. The hasher cannot know the default of an enum, so
//! a new field of an enum type needs `skip_serializing_if`.
//!
//! The hash is FNV-1a with 128 bits. It detects accidental differences, not attacks.

use serde::Serialize;
use serde::ser::{self, Serializer};

use super::arn::{fnv128, fnv128_from};

/// Returns the digest of a value.
pub fn digest(value: &impl Serialize) -> u128 {
    let mut hasher = Hasher { hash: fnv128(&[]), fields: Vec::new(), hashed: 0 };
    value.serialize(&mut hasher).expect("stored values can be serialized");
    hasher.hash
}

type Error = std::fmt::Error;
type HashResult = Result<(), Error>;

/// A type marker that is hashed before each item, so that different values produce different bytes.
#[derive(Clone, Copy)]
enum Tag {
    Field,
    EndOfField,
    Element,
    EndOfElement,
    Some,
    Variant,
    Integer,
    Float,
    Bytes,
}

struct Hasher {
    hash: u128,
    /// The names of the struct fields that enclose the current value, outermost first.
    fields: Vec<&'static str>,
    /// The number of names in `fields` that have been hashed. A field's name is only hashed once the field has content.
    hashed: usize,
}

// === impl Hasher ===

impl Hasher {
    fn add(&mut self, tag: Tag, bytes: &[u8]) {
        while let Some(name) = self.fields.get(self.hashed) {
            self.hash = mix(self.hash, Tag::Field, name.as_bytes());
            self.hashed += 1;
        }
        self.hash = mix(self.hash, tag, bytes);
    }

    /// Hashes a scalar, unless it is the default value of its type.
    fn scalar(&mut self, is_set: bool, tag: Tag, bytes: &[u8]) {
        if is_set {
            self.add(tag, bytes);
        }
    }

    fn field(&mut self, name: &'static str, value: &(impl Serialize + ?Sized)) -> HashResult {
        self.fields.push(name);
        value.serialize(&mut *self)?;
        self.fields.pop();
        if self.hashed > self.fields.len() {
            self.hashed = self.fields.len();
            self.add(Tag::EndOfField, &[]);
        }
        Ok(())
    }

    fn element(&mut self, value: &(impl Serialize + ?Sized)) -> HashResult {
        self.add(Tag::Element, &[]);
        value.serialize(&mut *self)?;
        self.add(Tag::EndOfElement, &[]);
        Ok(())
    }

    fn variant(&mut self, name: &str) -> &mut Self {
        self.add(Tag::Variant, name.as_bytes());
        self
    }
}

fn mix(hash: u128, tag: Tag, bytes: &[u8]) -> u128 {
    let mut hash = fnv128_from(hash, &[tag as u8]);
    if !bytes.is_empty() {
        hash = fnv128_from(fnv128_from(hash, &(bytes.len() as u64).to_le_bytes()), bytes);
    }
    hash
}

/// All integer types are hashed in the same way, so that a field can be widened without changing digests.
macro_rules! integers {
    ($($method:ident: $type:ty),+) => {
        $(fn $method(self, value: $type) -> HashResult {
            let value = i128::from(value);
            self.scalar(value != 0, Tag::Integer, &value.to_le_bytes()[..9]);
            Ok(())
        })+
    };
}

impl Serializer for &mut Hasher {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    integers!(serialize_bool: bool, serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64);
    integers!(serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64);

    fn serialize_i128(self, value: i128) -> HashResult {
        self.serialize_u128(value.cast_unsigned())
    }

    fn serialize_u128(self, value: u128) -> HashResult {
        self.scalar(value != 0, Tag::Integer, &value.to_le_bytes());
        Ok(())
    }

    fn serialize_f32(self, value: f32) -> HashResult {
        self.serialize_f64(value.into())
    }

    fn serialize_f64(self, value: f64) -> HashResult {
        // Hash all NaNs as the same value, because the bit pattern of a computed NaN depends on the processor.
        let bits = if value.is_nan() { u64::MAX } else { value.to_bits() };
        self.scalar(bits != 0, Tag::Float, &bits.to_le_bytes());
        Ok(())
    }

    fn serialize_char(self, value: char) -> HashResult {
        self.serialize_u32(value.into())
    }

    fn serialize_str(self, value: &str) -> HashResult {
        self.serialize_bytes(value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> HashResult {
        self.scalar(!value.is_empty(), Tag::Bytes, value);
        Ok(())
    }

    fn serialize_none(self) -> HashResult {
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> HashResult {
        self.add(Tag::Some, &[]);
        value.serialize(self)
    }

    fn serialize_unit(self) -> HashResult {
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> HashResult {
        Ok(())
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, name: &'static str) -> HashResult {
        self.variant(name);
        Ok(())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> HashResult {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
        value: &T,
    ) -> HashResult {
        value.serialize(self.variant(name))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Self, Error> {
        Ok(self.variant(name))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Self, Error> {
        Ok(self.variant(name))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Implements one of serde's traits for serialising the elements or fields of a compound value.
macro_rules! parts {
    ($trait:ident, $with:ident: $($method:ident($($name:ident)?)),+) => {
        impl ser::$trait for &mut Hasher {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> HashResult {
                self.$with($($name,)? value)
            })+

            fn end(self) -> HashResult {
                Ok(())
            }
        }
    };
}

parts!(SerializeSeq, element: serialize_element());
parts!(SerializeTuple, element: serialize_element());
parts!(SerializeTupleStruct, element: serialize_field());
parts!(SerializeTupleVariant, element: serialize_field());
parts!(SerializeMap, element: serialize_key(), serialize_value());
parts!(SerializeStruct, field: serialize_field(name));
parts!(SerializeStructVariant, field: serialize_field(name));

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    #[derive(Default, Serialize)]
    struct Old {
        name: String,
    }

    #[derive(Default, Serialize)]
    struct New {
        count: u32,
        name: String,
        limit: Option<u32>,
        list: Vec<Vec<u32>>,
        map: BTreeMap<String, String>,
        nested: Old,
        is_on: bool,
    }

    #[test]
    fn a_new_field_changes_the_digest_only_when_it_is_set() {
        let new = || New { name: "a".into(), ..New::default() };
        assert_eq!(digest(&Old { name: "a".into() }), digest(&new()));
        let different = [
            new(),
            New::default(),
            New { count: 1, ..new() },
            New { is_on: true, ..new() },
            New { limit: Some(0), ..new() },
            New { limit: Some(1), ..new() },
            New { list: vec![vec![]], ..new() },
            New { list: vec![vec![0]], ..new() },
            New { list: vec![vec![], vec![]], ..new() },
            New { map: [("a".into(), String::new())].into(), ..new() },
            New { map: [(String::new(), "a".into())].into(), ..new() },
            New { nested: Old { name: "a".into() }, ..New::default() },
        ];
        assert_eq!(different.iter().map(digest).collect::<BTreeSet<_>>().len(), different.len());
    }
}
