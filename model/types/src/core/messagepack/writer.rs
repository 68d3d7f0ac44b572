//! Encodes MessagePack. There is one serializer type, so each stored type's encoder is compiled once.

use std::fmt::Display;
use std::io;

use rmp::{Marker, encode};
use serde::ser::{self, Serialize, Serializer};

pub(super) enum Writer<'a> {
    /// Appends the encoding.
    Bytes(&'a mut Vec<u8>),
    /// Only adds up the length of the encoding.
    Length(&'a mut u64),
}

/// The error type of [`Writer`]. It has no values, so the encoders of stored types contain no code for failures.
#[derive(Debug, thiserror::Error)]
pub(super) enum Infallible {}

type Result<T = ()> = std::result::Result<T, Infallible>;

// === impl Infallible ===

impl ser::Error for Infallible {
    fn custom<T: Display>(message: T) -> Self {
        panic!("a stored type cannot be encoded: {message}")
    }
}

// === impl Writer ===

impl Writer<'_> {
    fn list(&mut self, length: Option<usize>) -> Result<&mut Self> {
        written(encode::write_array_len(self, header_length(length)))?;
        Ok(self)
    }

    fn map(&mut self, length: Option<usize>) -> Result<&mut Self> {
        written(encode::write_map_len(self, header_length(length)))?;
        Ok(self)
    }

    fn text(&mut self, text: &str) -> Result {
        written(encode::write_str(self, text))
    }

    /// Starts a variant with content, which is a map from its name to that content.
    fn variant(&mut self, name: &str) -> Result<&mut Self> {
        self.map(Some(1))?.text(name)?;
        Ok(self)
    }
}

impl io::Write for Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    // Inlined, the copy of a marker or an integer has a constant length, and needs no call of `memcpy`.
    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Bytes(output) => output.extend_from_slice(bytes),
            Self::Length(length) => **length += bytes.len() as u64,
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Converts the result of one of `rmp`'s functions, which fail only if the output does.
fn written<T, E: Display>(result: std::result::Result<T, E>) -> Result {
    result.map(drop).map_err(ser::Error::custom)
}

fn header_length(length: Option<usize>) -> u32 {
    let length = length.expect("stored lists and maps announce their length");
    u32::try_from(length).expect("the size of the state is limited")
}

/// Every integer gets the shortest encoding of its value, whatever its type.
macro_rules! integers {
    ($write:ident: $($method:ident($type:ty)),+) => {
        $(fn $method(self, number: $type) -> Result {
            written(encode::$write(self, number.into()))
        })+
    };
}

impl Serializer for &mut Writer<'_> {
    type Ok = ();
    type Error = Infallible;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    integers!(write_sint: serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64));
    integers!(write_uint: serialize_u16(u16), serialize_u32(u32), serialize_u64(u64));

    /// Byte strings are stored as lists of integers, so this is the most frequent call.
    #[inline]
    fn serialize_u8(self, number: u8) -> Result {
        let needs_marker = number > 0x7f;
        match self {
            Writer::Bytes(output) if needs_marker => output.extend_from_slice(&[Marker::U8.to_u8(), number]),
            Writer::Bytes(output) => output.push(number),
            Writer::Length(length) => **length += 1 + u64::from(needs_marker),
        }
        Ok(())
    }

    fn serialize_i128(self, number: i128) -> Result {
        self.serialize_bytes(&number.to_be_bytes())
    }

    fn serialize_u128(self, number: u128) -> Result {
        self.serialize_bytes(&number.to_be_bytes())
    }

    fn serialize_bool(self, value: bool) -> Result {
        written(encode::write_bool(self, value))
    }

    fn serialize_f32(self, number: f32) -> Result {
        written(encode::write_f32(self, number))
    }

    fn serialize_f64(self, number: f64) -> Result {
        written(encode::write_f64(self, number))
    }

    fn serialize_char(self, letter: char) -> Result {
        self.text(letter.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, text: &str) -> Result {
        self.text(text)
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result {
        written(encode::write_bin(self, bytes))
    }

    fn serialize_none(self) -> Result {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result {
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result {
        written(encode::write_nil(self))
    }

    fn serialize_unit_struct(self, _: &str) -> Result {
        self.list(Some(0)).map(drop)
    }

    fn serialize_unit_variant(self, _: &str, _: u32, name: &str) -> Result {
        self.text(name)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Result {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        name: &str,
        value: &T,
    ) -> Result {
        value.serialize(self.variant(name)?)
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Self> {
        self.list(length)
    }

    fn serialize_tuple(self, length: usize) -> Result<Self> {
        self.list(Some(length))
    }

    fn serialize_tuple_struct(self, _: &str, length: usize) -> Result<Self> {
        self.list(Some(length))
    }

    fn serialize_tuple_variant(self, _: &str, _: u32, name: &str, length: usize) -> Result<Self> {
        self.variant(name)?.list(Some(length))
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Self> {
        self.map(length)
    }

    fn serialize_struct(self, _: &str, length: usize) -> Result<Self> {
        self.map(Some(length))
    }

    fn serialize_struct_variant(self, _: &str, _: u32, name: &str, length: usize) -> Result<Self> {
        self.variant(name)?.map(Some(length))
    }

    // Serde's own versions of these two methods compile a chain of iterator adapters for each type of collection.
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, elements: I) -> Result {
        let elements = elements.into_iter();
        self.list(exact(elements.size_hint()))?;
        for element in elements {
            element.serialize(&mut *self)?;
        }
        Ok(())
    }

    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(self, entries: I) -> Result {
        let entries = entries.into_iter();
        self.map(exact(entries.size_hint()))?;
        for (key, value) in entries {
            key.serialize(&mut *self)?;
            value.serialize(&mut *self)?;
        }
        Ok(())
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Returns the length of an iterator, if its size hint is exact.
fn exact((least, most): (usize, Option<usize>)) -> Option<usize> {
    most.filter(|most| *most == least)
}

/// Implements one of serde's traits for the elements or fields of a compound value, whose header is already written.
macro_rules! parts {
    ($trait:ident: $($method:ident($($name:ident)?)),+) => {
        impl ser::$trait for &mut Writer<'_> {
            type Ok = ();
            type Error = Infallible;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Result {
                $(self.text($name)?;)?
                value.serialize(&mut **self)
            })+

            fn end(self) -> Result {
                Ok(())
            }
        }
    };
}

parts!(SerializeSeq: serialize_element());
parts!(SerializeTuple: serialize_element());
parts!(SerializeTupleStruct: serialize_field());
parts!(SerializeTupleVariant: serialize_field());
parts!(SerializeMap: serialize_key(), serialize_value());
parts!(SerializeStruct: serialize_field(name));
parts!(SerializeStructVariant: serialize_field(name));
