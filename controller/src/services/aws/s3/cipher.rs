//! Encrypts the parts of objects with AES-256-GCM, in chunks, so that a range can be read without the rest.
//!
//! A part is split into chunks of [`CHUNK`] bytes and a final shorter chunk, possibly empty. Each chunk is followed by
//! its tag. The nonce consists of the part's salt and the chunk's index, so chunks cannot be reordered. The replicated
//! state records the part's size, so chunks cannot be dropped. This is a stored format.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use async_stream::try_stream;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_process::entropy::Entropy;
use berth_types::s3::Part;
use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use crate::store::blobs::ByteStream;

const CHUNK: usize = 64 << 10;
const TAG: usize = 16;
const PLAIN: u64 = CHUNK as u64;
const SEALED: u64 = (CHUNK + TAG) as u64;

/// The encryption key of one object. Cheap to clone.
#[derive(Clone)]
pub(super) struct DataKey(Arc<(String, LessSafeKey)>);

/// Returns the byte range of a part's encrypted blob that holds the plaintext range `bytes`, which must not be empty.
pub(super) fn sealed_range(part: &Part, bytes: &Range<u64>) -> Range<u64> {
    bytes.start / PLAIN * SEALED..(bytes.end.div_ceil(PLAIN) * SEALED).min(part.blob_size)
}

fn nonce(salt: u64, index: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&salt.to_be_bytes());
    // Four bytes are enough for the chunk index: 2^32 chunks are 256 TiB.
    nonce[8..].copy_from_slice(&index.to_be_bytes()[4..]);
    Nonce::assume_unique_for_key(nonce)
}

/// Clamps `offset` to the size of one chunk.
fn clamp_to_chunk(offset: u64) -> usize {
    usize::try_from(offset.min(PLAIN)).unwrap_or(CHUNK)
}

// === impl DataKey ===

impl DataKey {
    pub(super) fn generate(entropy: &Entropy) -> Self {
        let mut bytes = [0; 32];
        entropy.fill(&mut bytes);
        Self::parse(STANDARD.encode(bytes)).expect("AES-256 takes 32 bytes")
    }

    pub(super) fn parse(text: String) -> Option<Self> {
        let key = UnboundKey::new(&AES_256_GCM, &STANDARD.decode(&text).ok()?).ok()?;
        Some(Self(Arc::new((text, LessSafeKey::new(key)))))
    }

    /// Returns the key in base64, the form in which it is encrypted for storage.
    pub(super) fn text(&self) -> &str {
        &self.0.0
    }

    /// Encrypts a part. `salt` must not have been used with this key before.
    pub(super) fn encrypt(self, salt: u64, mut plain: ByteStream) -> ByteStream {
        let sealed = try_stream! {
            let (mut chunk, mut index) = (Vec::with_capacity(CHUNK + TAG), 0);
            while let Some(mut bytes) = plain.try_next().await? {
                while !bytes.is_empty() {
                    chunk.extend_from_slice(&bytes.split_to(bytes.len().min(CHUNK - chunk.len())));
                    if chunk.len() == CHUNK {
                        yield self.seal(salt, index, std::mem::replace(&mut chunk, Vec::with_capacity(CHUNK + TAG)));
                        index += 1;
                    }
                }
            }
            yield self.seal(salt, index, chunk);
        };
        sealed.boxed()
    }

    /// Decrypts the range `bytes` of a part. `sealed` must hold the encrypted bytes that [`sealed_range`] selects for
    /// that range.
    pub(super) fn decrypt(self, part: &Part, bytes: Range<u64>, mut sealed: ByteStream) -> ByteStream {
        let (salt, size) = (part.salt, part.size);
        let plain = try_stream! {
            let mut buffer = BytesMut::new();
            for index in bytes.start / PLAIN..bytes.end.div_ceil(PLAIN) {
                let start = index * PLAIN;
                let length = clamp_to_chunk(size.saturating_sub(start)) + TAG;
                while buffer.len() < length {
                    let more = sealed.try_next().await?;
                    buffer.extend_from_slice(&more.ok_or(io::ErrorKind::UnexpectedEof)?);
                }
                let mut chunk = buffer.split_to(length);
                let opened = self.0.1.open_in_place(nonce(salt, index), Aad::empty(), &mut chunk).map(drop);
                opened.map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "the stored object is damaged"))?;
                yield chunk.freeze().slice(clamp_to_chunk(bytes.start.saturating_sub(start))..clamp_to_chunk(bytes.end - start));
            }
        };
        plain.boxed()
    }

    fn seal(&self, salt: u64, index: u64, mut chunk: Vec<u8>) -> Bytes {
        let sealed = self.0.1.seal_in_place_append_tag(nonce(salt, index), Aad::empty(), &mut chunk);
        sealed.expect("a chunk is far below the cipher's limit");
        chunk.into()
    }
}

#[cfg(test)]
mod tests {
    use berth_types::core::digest::{Algorithm, Digest};
    use futures::executor::block_on;
    use proptest::prelude::*;

    use super::*;

    fn frames(bytes: &[u8], frame: usize) -> ByteStream {
        let frames: Vec<_> = bytes.chunks(frame).map(|it| Ok(Bytes::copy_from_slice(it))).collect();
        futures::stream::iter(frames).boxed()
    }

    fn collect(stream: ByteStream) -> io::Result<Vec<u8>> {
        block_on(stream.try_collect::<Vec<_>>()).map(|all| all.concat())
    }

    fn stored(size: usize, frame: usize) -> (DataKey, Vec<u8>, Part, Vec<u8>) {
        let (key, plain) = (DataKey::generate(&Entropy::seeded(1)), b"0123456".repeat(size)[..size].to_vec());
        let sealed = collect(key.clone().encrypt(7, frames(&plain, frame))).unwrap();
        let blob = Digest::new(Algorithm::Sha256, &[0; 32]);
        (key, plain, Part { size: size as u64, blob, blob_size: sealed.len() as u64, salt: 7 }, sealed)
    }

    fn near_boundaries() -> impl Strategy<Value = usize> {
        (0..3_usize, prop_oneof![0..3_usize, 0..CHUNK, CHUNK - 2..CHUNK])
            .prop_map(|(chunks, rest)| chunks * CHUNK + rest)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn every_range_decrypts_to_the_original_bytes(points in [near_boundaries(), near_boundaries(), near_boundaries()], frame in 999..200_000_usize) {
            let mut points = points;
            points.sort_unstable();
            let [start, end, size] = points;
            let (key, plain, part, sealed) = stored(size, frame);
            prop_assert_eq!(sealed.len(), size + (size / CHUNK + 1) * TAG);
            if start < end {
                let bytes = start as u64..end as u64;
                let needed = sealed_range(&part, &bytes);
                let needed = frames(&sealed[needed.start as usize..needed.end as usize], frame);
                prop_assert!(collect(key.decrypt(&part, bytes, needed)).unwrap() == plain[start..end]);
            }
        }
    }

    #[test]
    fn changed_reordered_or_truncated_chunks_are_errors() {
        let (key, _, part, sealed) = stored(2 * CHUNK, CHUNK);
        let (mut changed, mut reordered) = (sealed.clone(), sealed.clone());
        changed[CHUNK + 100] ^= 1;
        reordered[..2 * (CHUNK + TAG)].rotate_left(CHUNK + TAG);
        for damaged in [&changed[..], &reordered, &sealed[..CHUNK + TAG]] {
            assert!(collect(key.clone().decrypt(&part, 0..part.size, frames(damaged, CHUNK))).is_err());
        }
    }
}
