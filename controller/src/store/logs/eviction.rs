//! Chooses the slices that a disk drops when the archive is too large or the file system too full.
//!
//! The group that uses the most space loses its oldest events first. The many small groups of the shared slices lose theirs
//! only when they take several times as much together.

use std::time::Duration;

use berth_proto::peer::v1 as pb;
use prost::Message as _;

use super::disk::{Files, Inner};
use super::slices::{self, Size, Sizes, total};
use super::sweep::Expiry;
use super::writer::WriteError;
use super::{Kind, key};

/// The shared slices count as a group of their size divided by this number.
const SHARED_WEIGHT: u64 = 4;

/// How far an event's time can be after its ingestion: the two hours that `PutLogEvents` accepts, and a margin.
const FUTURE: Duration = Duration::from_hours(3);

/// Drops slices if the archive is too large or the disk too full. Returns an error if the free space is still below the
/// required reserve.
pub(super) fn make_room(files: &Files, inner: &Inner) -> Result<(), WriteError> {
    let failed = |error: std::io::Error| WriteError::from(fjall::Error::from(error));
    let space = files.space().map_err(failed)?;
    let allowed = files.allowance(space, inner.slices.bytes());
    // The audit trail is one history, which has to end at the same time for all its events.
    if files.kind == Kind::Logs {
        inner.slices.separate_noisy_groups(allowed)?;
    }
    inner.slices.rotate(allowed)?;
    let mut gone = 0;
    while inner.slices.bytes() > allowed {
        let sizes = inner.slices.sizes();
        let Some((owner, own)) = largest(&sizes) else { break };
        drop_oldest(inner, owner, own)?;
        gone += 1;
    }
    if gone > 0 {
        tracing::warn!(
            archive = files.kind.name(),
            slices = gone,
            "the log archive is full; dropped the oldest events"
        );
    }
    let space = if gone > 0 { files.space().map_err(failed)? } else { space };
    let reserve = files.kind.min_free_bytes(space);
    if space.free < reserve { Err(WriteError::Full { free: space.free, reserve }) } else { Ok(()) }
}

/// Drops the slices of single groups whose events have all expired. Removing those one by one would free no space for long.
pub(super) fn drop_expired(inner: &Inner, expiry: &Expiry) -> Result<(), fjall::Error> {
    let future_ms = i64::try_from(FUTURE.as_millis()).unwrap_or(i64::MAX);
    for (owner, own) in inner.slices.sizes() {
        let Some(group) = owner else { continue };
        for (at, (number, _)) in own.iter().enumerate() {
            let Some((_, slice)) = inner.slices.first_from(*number) else { break };
            // An empty slice has no time. It is in use unless the group has no stream left.
            let is_expired = match slices::last_ingestion_ms(&slice)? {
                Some(last) => {
                    expiry.before(group, last).is_some_and(|before| last.saturating_add(future_ms) < before)
                }
                None => inner.streams_of(group, "", "").next().is_none(),
            };
            if !is_expired {
                break;
            }
            drop_oldest(inner, owner, &own[at..])?;
        }
    }
    Ok(())
}

/// Estimates how many bytes of a log stream remain on disk. Assumes that each slice before `oldest` held an equal share of
/// the stream.
pub(super) fn estimated_bytes(record: &pb::LogStreamRecord, oldest: u64) -> u64 {
    let slices = record.last_slice.saturating_sub(record.first_slice) + 1;
    let left = (record.last_slice + 1).saturating_sub(oldest.max(record.first_slice));
    record.stored_bytes.saturating_mul(left) / slices
}

/// Returns the owner that loses a slice next, with its slices. One shared slice has to stay.
fn largest(sizes: &Sizes) -> Option<(Option<u64>, &[Size])> {
    let candidates = sizes.iter().filter(|(owner, own)| owner.is_some() && total(own) > 0 || own.len() > 1);
    let weighted = |owner: &Option<u64>, own| total(own) / if owner.is_some() { 1 } else { SHARED_WEIGHT };
    let (owner, own) = candidates.max_by_key(|(owner, own)| weighted(owner, own))?;
    Some((*owner, own))
}

/// Drops the first of `own`, the slices of `owner`.
fn drop_oldest(inner: &Inner, owner: Option<u64>, own: &[Size]) -> Result<(), fjall::Error> {
    let Some(((number, bytes), later)) = own.split_first() else { return Ok(()) };
    if let Some(group) = owner {
        // What the group has written to shared slices is older still. Hide it, or its log would have a silent gap.
        for record in inner.streams_of(group, "", "") {
            let mut record = record?;
            if (1..=*number).contains(&record.first_slice) {
                let left = total(&later[..later.partition_point(|(it, _)| *it <= record.last_slice)]);
                let share =
                    u128::from(record.stored_bytes) * u128::from(left) / u128::from((left + bytes).max(1));
                record.stored_bytes = u64::try_from(share).unwrap_or_default();
                record.first_slice = number + 1;
                inner.streams.insert(key::stream(group, &record.name), record.encode_to_vec())?;
            }
        }
    }
    inner.slices.remove(*number)
}
