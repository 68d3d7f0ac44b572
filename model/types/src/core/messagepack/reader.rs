//! Decodes MessagePack, with a limit on its nesting depth.
//!
//! Each generic method is compiled once for every stored type. So it leaves the work to a plain function, and calls only
//! the one method of the visitor that the type asks for.

#![expect(clippy::wildcard_enum_match_arm, reason = "every unexpected marker or token is an error")]

use std::fmt::Display;

use rmp::Marker;
use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, Error as _, Unexpected, Visitor};

/// The maximum nesting depth of lists and maps. Stored types need far less. Enum variants do not count, so a recursive
/// type must recurse through a struct or a list.
const MAX_DEPTH: usize = 47;

const U8_MARKER: u8 = Marker::U8.to_u8();

/// The reason why bytes are not the encoding of the requested type.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(Box<str>);

type Result<T> = std::result::Result<T, Malformed>;

pub(super) struct Reader<'de> {
    rest: &'de [u8],
    depth: usize,
    /// Whether a list or map had more items than its type. Whatever was read after that came from the wrong position.
    has_surplus: bool,
    /// The name of the field or variant that was read last.
    name: &'de str,
    /// The first field whose value was skipped.
    pub(super) unknown_field: Option<&'de str>,
}

/// A scalar, or the header of a list or map.
#[derive(Clone, Copy)]
enum Token<'de> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Single(f32),
    Double(f64),
    Text(&'de str),
    Bytes(&'de [u8]),
    List(usize),
    Map(usize),
}

/// The elements of a list or the entries of a map.
struct Items<'a, 'de> {
    reader: &'a mut Reader<'de>,
    left: usize,
}

/// An enum value: the variant's name alone, or a map from the name to the variant's content.
struct Variant<'a, 'de> {
    reader: &'a mut Reader<'de>,
    has_content: bool,
}

// === impl Malformed ===

impl de::Error for Malformed {
    fn custom<T: Display>(message: T) -> Self {
        Self(message.to_string().into())
    }
}

// === impl Reader ===

impl<'de> Reader<'de> {
    pub(super) fn new(bytes: &'de [u8]) -> Self {
        Self { rest: bytes, depth: 0, has_surplus: false, name: "", unknown_field: None }
    }

    /// Checks that the value that was decoded has consumed all items of its lists and maps.
    pub(super) fn check_no_surplus(&self) -> Result<()> {
        if self.has_surplus {
            Err(Malformed::custom("a list or map has more items than its type"))
        } else {
            Ok(())
        }
    }

    fn take(&mut self, length: usize) -> Result<&'de [u8]> {
        let Some((taken, rest)) = self.rest.split_at_checked(length) else {
            return Err(Malformed::custom("the data ends inside a value"));
        };
        self.rest = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    /// Reads a big-endian length of `width` bytes, at most four.
    fn length(&mut self, width: usize) -> Result<usize> {
        Ok(self.take(width)?.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)))
    }

    fn counted(&mut self, width: usize) -> Result<&'de [u8]> {
        let length = self.length(width)?;
        self.take(length)
    }

    fn token(&mut self) -> Result<Token<'de>> {
        let text = |bytes| str::from_utf8(bytes).map(Token::Text).map_err(Malformed::custom);
        Ok(match Marker::from_u8(self.take(1)?[0]) {
            Marker::Null => Token::Nil,
            Marker::False => Token::Bool(false),
            Marker::True => Token::Bool(true),
            Marker::FixPos(number) => Token::Unsigned(number.into()),
            Marker::U8 => Token::Unsigned(u8::from_be_bytes(self.array()?).into()),
            Marker::U16 => Token::Unsigned(u16::from_be_bytes(self.array()?).into()),
            Marker::U32 => Token::Unsigned(u32::from_be_bytes(self.array()?).into()),
            Marker::U64 => Token::Unsigned(u64::from_be_bytes(self.array()?)),
            Marker::FixNeg(number) => Token::Signed(number.into()),
            Marker::I8 => Token::Signed(i8::from_be_bytes(self.array()?).into()),
            Marker::I16 => Token::Signed(i16::from_be_bytes(self.array()?).into()),
            Marker::I32 => Token::Signed(i32::from_be_bytes(self.array()?).into()),
            Marker::I64 => Token::Signed(i64::from_be_bytes(self.array()?)),
            Marker::F32 => Token::Single(f32::from_be_bytes(self.array()?)),
            Marker::F64 => Token::Double(f64::from_be_bytes(self.array()?)),
            Marker::FixStr(length) => return text(self.take(length.into())?),
            Marker::Str8 => return text(self.counted(1)?),
            Marker::Str16 => return text(self.counted(2)?),
            Marker::Str32 => return text(self.counted(4)?),
            Marker::Bin8 => Token::Bytes(self.counted(1)?),
            Marker::Bin16 => Token::Bytes(self.counted(2)?),
            Marker::Bin32 => Token::Bytes(self.counted(4)?),
            Marker::FixArray(length) => Token::List(length.into()),
            Marker::Array16 => Token::List(self.length(2)?),
            Marker::Array32 => Token::List(self.length(4)?),
            Marker::FixMap(length) => Token::Map(length.into()),
            Marker::Map16 => Token::Map(self.length(2)?),
            Marker::Map32 => Token::Map(self.length(4)?),
            other => return Err(Malformed::custom(format_args!("the marker {other:?} is not supported"))),
        })
    }

    /// Consumes the next byte if it is `marker`.
    fn skip_if(&mut self, marker: Marker) -> bool {
        let Some(rest) = self.rest.strip_prefix(&[marker.to_u8()]) else { return false };
        self.rest = rest;
        true
    }

    fn text(&mut self) -> Result<&'de str> {
        match self.token()? {
            Token::Text(text) => Ok(text),
            other => Err(other.instead_of("a string")),
        }
    }

    /// Reads a 128-bit integer, which is stored as 16 big-endian bytes.
    fn wide_integer(&mut self) -> Result<u128> {
        match self.token()? {
            Token::Unsigned(number) => Ok(number.into()),
            Token::Signed(number) => Ok(i128::from(number).cast_unsigned()),
            Token::Bytes(bytes) => bytes.try_into().map(u128::from_be_bytes).map_err(Malformed::custom),
            other => Err(other.instead_of("a 128-bit integer")),
        }
    }

    fn list(&mut self) -> Result<Items<'_, 'de>> {
        match self.token()? {
            Token::List(length) => self.items(length),
            other => Err(other.instead_of("a list")),
        }
    }

    fn map(&mut self) -> Result<Items<'_, 'de>> {
        match self.token()? {
            Token::Map(length) => self.items(length),
            other => Err(other.instead_of("a map")),
        }
    }

    fn items(&mut self, left: usize) -> Result<Items<'_, 'de>> {
        if self.depth == MAX_DEPTH {
            return Err(Malformed::custom("depth limit exceeded"));
        }
        // Every item has at least one byte, so a false length cannot make a visitor allocate much.
        if left > self.rest.len() {
            return Err(Malformed::custom("the data ends inside a list or map"));
        }
        self.depth += 1;
        Ok(Items { reader: self, left })
    }

    fn variant(&mut self) -> Variant<'_, 'de> {
        Variant { has_content: self.skip_if(Marker::FixMap(1)), reader: self }
    }
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Malformed;

    // Few types ask for these, so compiling every method of their visitors costs little.
    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u16 u32 u64 f32 f64 char str string bytes byte_buf unit
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.token()? {
            Token::Nil => visitor.visit_unit(),
            Token::Bool(value) => visitor.visit_bool(value),
            Token::Unsigned(number) => visitor.visit_u64(number),
            Token::Signed(number) => visitor.visit_i64(number),
            Token::Single(number) => visitor.visit_f32(number),
            Token::Double(number) => visitor.visit_f64(number),
            Token::Text(text) => visitor.visit_borrowed_str(text),
            Token::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            Token::List(length) => visitor.visit_seq(self.items(length)?),
            Token::Map(length) => visitor.visit_map(self.items(length)?),
        }
    }

    /// Byte strings are stored as lists of integers, so this is the most frequent call.
    #[inline]
    fn deserialize_u8<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.rest {
            [number @ ..=0x7f, rest @ ..] | [U8_MARKER, number, rest @ ..] => {
                self.rest = rest;
                visitor.visit_u8(*number)
            }
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_i128(self.wide_integer()?.cast_signed())
    }

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_u128(self.wide_integer()?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.skip_if(Marker::Null) { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        if self.skip_if(Marker::FixArray(0)) { visitor.visit_unit() } else { self.deserialize_any(visitor) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(self.list()?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(self.list()?)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &str, _: usize, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(self.list()?)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_map(self.map()?)
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value> {
        visitor.visit_map(self.map()?)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value> {
        visitor.visit_enum(self.variant())
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.name = self.text()?;
        visitor.visit_str(self.name)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.unknown_field.get_or_insert(self.name);
        self.deserialize_any(visitor)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

// === impl Token ===

impl Token<'_> {
    #[cold]
    fn instead_of(self, expected: &str) -> Malformed {
        let found = match self {
            Self::Nil => Unexpected::Unit,
            Self::Bool(value) => Unexpected::Bool(value),
            Self::Unsigned(number) => Unexpected::Unsigned(number),
            Self::Signed(number) => Unexpected::Signed(number),
            Self::Single(_) | Self::Double(_) => Unexpected::Other("a floating-point number"),
            Self::Text(_) => Unexpected::Other("a string"),
            Self::Bytes(_) => Unexpected::Other("bytes"),
            Self::List(_) => Unexpected::Seq,
            Self::Map(_) => Unexpected::Map,
        };
        Malformed::invalid_type(found, &expected)
    }
}

// === impl Items ===

impl Items<'_, '_> {
    /// Counts off one item. Returns false if none is left.
    fn advance(&mut self) -> bool {
        let has_item = self.left > 0;
        self.left -= usize::from(has_item);
        has_item
    }
}

impl Drop for Items<'_, '_> {
    fn drop(&mut self) {
        self.reader.depth -= 1;
        self.reader.has_surplus |= self.left > 0;
    }
}

impl<'de> de::SeqAccess<'de> for Items<'_, 'de> {
    type Error = Malformed;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.advance() { Ok(Some(seed.deserialize(&mut *self.reader)?)) } else { Ok(None) }
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, 'de> {
    type Error = Malformed;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(&mut *self.reader)
    }

    // Serde's own versions of these two methods compile two more functions for each struct and each type of field.
    fn next_key<K: Deserialize<'de>>(&mut self) -> Result<Option<K>> {
        if self.advance() { Ok(Some(K::deserialize(&mut *self.reader)?)) } else { Ok(None) }
    }

    fn next_value<V: Deserialize<'de>>(&mut self) -> Result<V> {
        V::deserialize(&mut *self.reader)
    }
}

// === impl Variant ===

impl<'a, 'de> Variant<'a, 'de> {
    fn content(self) -> Result<&'a mut Reader<'de>> {
        if self.has_content {
            Ok(self.reader)
        } else {
            Err(Malformed::invalid_type(Unexpected::UnitVariant, &"a variant with content"))
        }
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Malformed;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self)> {
        Ok((seed.deserialize(&mut *self.reader)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Malformed;

    fn unit_variant(self) -> Result<()> {
        if self.has_content { <()>::deserialize(self.reader) } else { Ok(()) }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        seed.deserialize(self.content()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(self.content()?.list()?)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &[&str], visitor: V) -> Result<V::Value> {
        visitor.visit_map(self.content()?.map()?)
    }
}
