//! JSON objects with a checksum, for small stored files in which a changed digit would still parse.
//!
//! The checksum is one more member of the object, which earlier releases and scripts ignore. An object without it is
//! accepted, because those releases write none.

use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

const MEMBER: &str = "checksum";

/// Encodes `value`, which must be a struct or a map.
pub fn encode(value: &impl Serialize) -> io::Result<Vec<u8>> {
    Ok(seal(serde_json::to_value(value)?))
}

/// Decodes `bytes`, and fails if they do not match their checksum.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    Ok(serde_json::from_value(verify(bytes)?)?)
}

fn seal(mut document: Value) -> Vec<u8> {
    let checksum = checksum(&mut document);
    if let Some(members) = document.as_object_mut() {
        members.insert(MEMBER.to_owned(), checksum.into());
    }
    document.to_string().into_bytes()
}

fn verify(bytes: &[u8]) -> io::Result<Value> {
    let mut document: Value = serde_json::from_slice(bytes)?;
    match document.as_object_mut().and_then(|members| members.remove(MEMBER)) {
        Some(stored) if stored != checksum(&mut document) => {
            Err(io::Error::new(io::ErrorKind::InvalidData, "the content does not match its checksum"))
        }
        _ => Ok(document),
    }
}

fn checksum(document: &mut Value) -> u32 {
    document.sort_all_objects();
    crc32fast::hash(document.to_string().as_bytes())
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Stored {
        generation: u64,
        address: String,
    }

    #[test]
    fn no_flipped_bit_gives_another_value() {
        let stored = Stored { generation: 2, address: "10.0.0.1".to_owned() };
        let bytes = encode(&stored).unwrap();
        assert_eq!(decode::<Stored>(&bytes).unwrap(), stored);
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(decode::<Stored>(&damaged).ok().is_none_or(|read| read == stored), "bit {bit}");
        }
    }

    #[test]
    fn earlier_releases_read_and_write_the_same_files() {
        let stored = Stored { generation: 2, address: "10.0.0.1".to_owned() };
        assert_eq!(decode::<Stored>(&serde_json::to_vec(&stored).unwrap()).unwrap(), stored);
        assert_eq!(serde_json::from_slice::<Stored>(&encode(&stored).unwrap()).unwrap(), stored);
    }
}
