//! Files of the data directory that carry a checksum, so that damage is noticed instead of believed.
//!
//! Files that earlier versions wrote have none, and are accepted as they are. JSON keeps its shape, because other programs
//! and earlier versions read it: each record gets one more field.

use std::path::Path;
use std::{fs, io};

use berth_process::checked_json;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::secret_file;

/// Starts a binary file that has a checksum. No protobuf message starts with a zero byte.
const MAGIC: &[u8] = b"\0\0berth1";
/// Added to the name of an original's second copy.
const SPARE_EXTENSION: &str = "spare";

pub(crate) fn write_bytes(path: &Path, content: &[u8]) -> io::Result<()> {
    write_synced(path, &[MAGIC, digest(&SHA256, content).as_ref(), content].concat())
}

/// Returns `None` if the file is missing or damaged.
pub(crate) fn read_bytes(path: &Path) -> Option<Vec<u8>> {
    let file = fs::read(path).ok()?;
    let Some(rest) = file.strip_prefix(MAGIC) else {
        return file.first().is_some_and(|first| *first != 0).then_some(file);
    };
    let (checksum, content) = rest.split_at_checked(SHA256_OUTPUT_LEN)?;
    (digest(&SHA256, content).as_ref() == checksum).then(|| content.to_vec())
}

/// Writes an object, or a list of objects.
pub(crate) fn write_json(path: &Path, content: &impl Serialize) -> io::Result<()> {
    let bytes = match serde_json::to_value(content)? {
        Value::Array(records) => {
            let records: Vec<Vec<u8>> =
                records.iter().map(checked_json::encode).collect::<io::Result<_>>()?;
            [b"[".to_vec(), records.join(&b','), b"]".to_vec()].concat()
        }
        record => checked_json::encode(&record)?,
    };
    write_synced(path, &bytes)
}

/// Returns `None` if the file is missing, and an error if it is damaged.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    let file = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    decode(&file).map(Some).map_err(|error| {
        io::Error::new(io::ErrorKind::InvalidData, format!("{} is damaged: {error}", path.display()))
    })
}

/// Writes JSON that exists nowhere else, and a second copy of it.
pub(crate) fn write_original(path: &Path, content: &impl Serialize) -> io::Result<()> {
    write_json(path, content)?;
    write_json(&path.with_added_extension(SPARE_EXTENSION), content)
}

/// Reads what [`write_original`] wrote, and repairs either copy from the other. Fails only if neither is whole.
pub(crate) fn read_original<T>(path: &Path) -> io::Result<Option<T>>
where
    T: DeserializeOwned + Serialize + PartialEq,
{
    let spare_path = path.with_added_extension(SPARE_EXTENSION);
    // A repair that fails, as on a full disk, is tried again at the next read.
    match (read_json::<T>(path), read_json::<T>(&spare_path)) {
        (Ok(Some(content)), spare) => {
            if spare.ok().flatten().as_ref() != Some(&content) {
                let _ = write_json(&spare_path, &content);
            }
            Ok(Some(content))
        }
        (_, Ok(Some(content))) => {
            tracing::info!(file = %path.display(), "repairing a file from its second copy");
            let _ = write_json(path, &content);
            Ok(Some(content))
        }
        (Err(error), _) | (_, Err(error)) => Err(error),
        (Ok(None), Ok(None)) => Ok(None),
    }
}

fn decode<T: DeserializeOwned>(file: &[u8]) -> io::Result<T> {
    let Value::Array(records) = serde_json::from_slice(file)? else { return checked_json::decode(file) };
    let verified = records.iter().map(|record| checked_json::decode(record.to_string().as_bytes()));
    Ok(serde_json::from_value(Value::Array(verified.collect::<io::Result<_>>()?))?)
}

fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    secret_file::write(path, bytes)?;
    fs::File::open(path.with_file_name("."))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    struct Record {
        name: String,
        epoch: u64,
    }

    fn content() -> Vec<Record> {
        vec![Record { name: "db".into(), epoch: 41 }, Record { name: "files".into(), epoch: 7 }]
    }

    /// Every shorter file, and every file with one other bit.
    fn damaged(file: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        let flipped = (0..file.len() * 8).map(|bit| {
            let mut copy = file.to_vec();
            copy[bit / 8] ^= 1 << (bit % 8);
            copy
        });
        (0..file.len()).map(|length| file[..length].to_vec()).chain(flipped)
    }

    #[test]
    fn damaged_json_is_never_read_as_other_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("records.json");
        write_json(&path, &content()).unwrap();
        for bytes in damaged(&fs::read(&path).unwrap()) {
            fs::write(&path, bytes).unwrap();
            if let Ok(read) = read_json::<Vec<Record>>(&path) {
                assert_eq!(read, Some(content()));
            }
        }
    }

    #[test]
    fn damaged_bytes_are_never_read_as_a_message() {
        use prost::Message as _;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("names");
        write_bytes(&path, b"\x08\x01").unwrap();
        assert_eq!(read_bytes(&path).unwrap(), b"\x08\x01");
        for bytes in damaged(&fs::read(&path).unwrap()) {
            fs::write(&path, bytes).unwrap();
            let read = read_bytes(&path);
            assert!(read.is_none_or(|read| berth_proto::agent::v1::Names::decode(&*read).is_err()));
        }
    }

    #[test]
    fn either_copy_of_an_original_repairs_the_other() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("records.json");
        let spare = dir.path().join("records.json.spare");
        write_original(&path, &content()).unwrap();
        for broken in [&path, &spare, &path] {
            fs::write(broken, "").unwrap();
            assert_eq!(read_original(&path).unwrap(), Some(content()));
            fs::remove_file(broken).unwrap();
            assert_eq!(read_original(&path).unwrap(), Some(content()));
        }
        fs::remove_file(&path).unwrap();
        fs::write(&spare, "").unwrap();
        assert!(read_original::<Vec<Record>>(&path).is_err());
    }

    #[test]
    fn files_of_earlier_versions_are_accepted_and_they_can_read_new_json() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, serde_json::to_vec(&content()).unwrap()).unwrap();
        assert_eq!(read_original(&path).unwrap(), Some(content()));
        write_json(&path, &content()).unwrap();
        assert_eq!(serde_json::from_slice::<Vec<Record>>(&fs::read(&path).unwrap()).unwrap(), content());
        fs::write(&path, b"\x08\x01").unwrap();
        assert_eq!(read_bytes(&path).unwrap(), b"\x08\x01");
    }
}
