//! Adds up the detections that wait for a batch. Each task definition family has its own limit, and takes turns with the
//! others, so that none can hide another's detections.

use std::collections::BTreeMap;

use berth_proto::agent::v1::Detection;
use berth_types::guardduty::finding::SCRIPT_VOLUME;

use crate::limits;

pub(super) const SCRIPT_PATH: &str = "scriptPath";
pub(super) const LIBRARY_PATH: &str = "libraryPath";

/// The executable of a detection, its script or library, and the principal of its session.
pub(super) type Subject = (Option<String>, Option<String>, String);

#[derive(Default)]
pub(super) struct Tally {
    /// By family, and then by container, finding type and subject.
    families: BTreeMap<String, BTreeMap<(String, String, Subject), Waiting>>,
    arrivals: u64,
}

struct Waiting {
    detection: Detection,
    is_new: bool,
    arrival: u64,
}

pub(super) fn subject(detection: &Detection) -> Subject {
    let file =
        [SCRIPT_VOLUME, SCRIPT_PATH, LIBRARY_PATH].into_iter().find_map(|name| detection.context.get(name));
    (
        detection.process.as_ref().map(|process| process.executable_path.clone()),
        file.cloned(),
        detection.principal.clone(),
    )
}

// === impl Tally ===

impl Tally {
    /// Adds a detection, and returns whether there was room. `is_new` says that its container has had none like it.
    pub(super) fn add(&mut self, detection: Detection, is_new: bool) -> bool {
        let key = (detection.runtime_id.clone(), detection.finding_type.clone(), subject(&detection));
        if let Some(known) = self.families.get_mut(&detection.family).and_then(|family| family.get_mut(&key))
        {
            let count = known.detection.count.saturating_add(detection.count);
            known.detection = Detection { count, first_seen_ms: known.detection.first_seen_ms, ..detection };
            return true;
        }
        // A family may hold as many as there are free places, so it always leaves some to the next.
        let free = limits::WAITING_DETECTIONS.saturating_sub(self.families.values().map(BTreeMap::len).sum());
        if self.families.get(&detection.family).map_or(0, BTreeMap::len) >= free {
            return false;
        }
        self.arrivals += 1;
        let family = self.families.entry(detection.family.clone()).or_default();
        family.insert(key, Waiting { detection, is_new, arrival: self.arrivals });
        true
    }

    pub(super) fn has_new(&self) -> bool {
        self.families.values().flat_map(BTreeMap::values).any(|waiting| waiting.is_new)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Detection> {
        self.families.values().flat_map(BTreeMap::values).map(|waiting| &waiting.detection)
    }

    /// Takes the detections of one batch from the families in turn: the new ones first, and then the oldest.
    pub(super) fn take_batch(&mut self) -> Vec<Detection> {
        let mut turns = Vec::new();
        for family in self.families.values() {
            let mut order: Vec<_> =
                family.values().map(|waiting| (!waiting.is_new, waiting.arrival)).collect();
            order.sort_unstable();
            turns.extend(order.into_iter().enumerate());
        }
        turns.sort_unstable();
        turns.truncate(limits::DETECTIONS_PER_BATCH);
        let mut batch = Vec::new();
        self.families.retain(|_, family| {
            let chosen = family.extract_if(.., |_, waiting| {
                turns.iter().any(|(_, (_, arrival))| *arrival == waiting.arrival)
            });
            batch.extend(chosen.map(|(_, waiting)| waiting.detection));
            !family.is_empty()
        });
        batch.sort_by_key(|detection| detection.last_seen_ms);
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detection(family: &str, container: usize, at_ms: i64) -> Detection {
        let (family, runtime_id) = (family.to_owned(), container.to_string());
        Detection {
            family,
            runtime_id,
            count: 1,
            first_seen_ms: at_ms,
            last_seen_ms: at_ms,
            ..Default::default()
        }
    }

    #[test]
    fn repeats_are_added_up() {
        let mut tally = Tally::default();
        assert!((1..=100).all(|at_ms| tally.add(detection("web", 0, at_ms), at_ms == 1)) && tally.has_new());
        assert_eq!(
            tally.take_batch(),
            [Detection { count: 100, first_seen_ms: 1, ..detection("web", 0, 100) }]
        );
        assert!(tally.take_batch().is_empty());
    }

    #[test]
    fn a_flood_neither_displaces_nor_delays_another_family() {
        let mut tally = Tally::default();
        let kept = (0..5_000).filter(|container| tally.add(detection("loud", *container, 0), true)).count();
        assert_eq!(kept, limits::WAITING_DETECTIONS / 2);
        assert!(tally.add(detection("quiet", 0, 0), true));
        let batch = tally.take_batch();
        assert_eq!(batch.len(), limits::DETECTIONS_PER_BATCH);
        assert!(batch.iter().any(|detection| detection.family == "quiet"));
    }
}
