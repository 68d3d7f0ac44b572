//! Measures a JSON or CBOR document before it is built in memory, where it can be hundreds of times larger.

use std::fmt;

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use serde_json::Value;

use crate::limits::{REQUEST_STRUCTURES, REQUEST_VALUES};

/// The running size of a document. Deserialising into this type only counts, and fails when a limit is exceeded. The
/// parsers limit the depth.
#[derive(Debug, Default)]
pub(crate) struct Size {
    structures: usize,
    values: usize,
}

/// The error for a document that exceeds a size limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("The request has more than {0} {1}")]
pub(crate) struct TooLarge(usize, &'static str);

/// Parses JSON within the limits.
pub(crate) fn json(bytes: &[u8]) -> Result<Value, serde_json::Error> {
    // Measure only long documents, because a short one cannot reach a limit.
    if bytes.len() > 2 * REQUEST_STRUCTURES {
        serde_json::from_slice::<Size>(bytes)?;
    }
    serde_json::from_slice(bytes)
}

// === impl Size ===

impl Size {
    pub(crate) fn add_structure(&mut self) -> Result<(), TooLarge> {
        self.structures += 1;
        check_limit(self.structures, REQUEST_STRUCTURES, "structures")
    }

    pub(crate) fn add_value(&mut self) -> Result<(), TooLarge> {
        self.values += 1;
        check_limit(self.values, REQUEST_VALUES, "values")
    }
}

fn check_limit(count: usize, limit: usize, unit: &'static str) -> Result<(), TooLarge> {
    if count <= limit { Ok(()) } else { Err(TooLarge(limit, unit)) }
}

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut size = Self::default();
        deserializer.deserialize_any(&mut size)?;
        Ok(size)
    }
}

impl<'de> DeserializeSeed<'de> for &mut Size {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        self.add_value().map_err(Error::custom)?;
        deserializer.deserialize_any(self)
    }
}

/// Generates visitor methods for scalars, which are already counted and contain no nested values.
macro_rules! scalars {
    ($($method:ident($($kind:ty)?)),*) => {
        $(fn $method<E: Error>(self $(, _: $kind)?) -> Result<(), E> { Ok(()) })*
    };
}

impl<'de> Visitor<'de> for &mut Size {
    type Value = ();

    scalars!(visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64));
    scalars!(visit_i128(i128), visit_u128(u128), visit_str(&str), visit_none(), visit_unit());

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a value that JSON can represent")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(&mut *self)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        self.add_structure().map_err(Error::custom)?;
        while members.next_key_seed(&mut *self)?.is_some() {
            members.next_value_seed(&mut *self)?;
        }
        Ok(())
    }

    /// Measures a tagged CBOR value.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<(), A::Error> {
        tagged.variant::<IgnoredAny>()?.1.newtype_variant_seed(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_parsed_up_to_the_limits() {
        let list = |item: &str, count| json(format!("[{}]", vec![item; count].join(",")).as_bytes());
        assert!(list("{}", REQUEST_STRUCTURES).is_ok());
        assert!(list("{}", REQUEST_STRUCTURES + 1).unwrap_err().to_string().contains("50000 structures"));
        assert!(list("0", REQUEST_VALUES + 1).unwrap_err().to_string().contains("500000 values"));
        assert!(json(&vec![b'['; 200_000]).unwrap_err().to_string().contains("recursion limit"));
    }
}
