//! Tests the rule that decides whether a copy of the log archive is complete. A random simulation has controllers join,
//! leave, miss writes and copy from each other.

use std::collections::{BTreeMap, BTreeSet};

use berth_process::entropy::Entropy;

use super::*;

fn complete_mark(voters: u32) -> Mark {
    Mark { is_whole: true, voters, voters_since: 0 }
}

#[test]
fn a_read_needs_one_more_disk_than_can_miss_a_write() {
    let new = Mark::default();
    let rows: [(&[Mark], usize, usize, bool); 8] = [
        (&[complete_mark(3), complete_mark(3)], 3, 1, true),
        (&[complete_mark(3), new], 3, 1, false),
        (&[complete_mark(3), new, new], 3, 0, true),
        (&[complete_mark(1)], 1, 0, true),
        (&[complete_mark(5), complete_mark(3)], 3, 1, false),
        (&[complete_mark(5), complete_mark(3), complete_mark(3)], 3, 0, true),
        (&[complete_mark(5); 3], 5, 2, true),
        (&[complete_mark(2)], 5, 4, false),
    ];
    for (heard, voters, silent, expected) in rows {
        assert_eq!(is_read_quorum(heard, voters, silent), expected, "{heard:?} of {voters}");
    }
}

/// An in-memory model of a controller's disk.
#[derive(Clone, Default)]
struct Disk {
    mark: Mark,
    events: BTreeSet<u64>,
    copied: BTreeMap<u64, Mark>,
}

struct Simulation {
    entropy: Entropy,
    disks: BTreeMap<u64, Disk>,
    acknowledged: BTreeSet<u64>,
    next: u64,
    /// Whether to simulate a deliberately wrong rule, in which any majority of the disks is enough to read the log
    /// archive.
    counts_everybody: bool,
}

impl Simulation {
    fn new(seed: u64, counts_everybody: bool) -> Self {
        let first = Disk { mark: complete_mark(1), ..Disk::default() };
        Self {
            entropy: Entropy::seeded(seed),
            disks: BTreeMap::from([(0, first)]),
            acknowledged: BTreeSet::new(),
            next: 1,
            counts_everybody,
        }
    }

    fn any(&self, of: usize) -> usize {
        usize::try_from(self.entropy.below(u64::try_from(of).unwrap())).unwrap()
    }

    fn some(&self) -> u64 {
        *self.disks.keys().nth(self.any(self.disks.len())).unwrap()
    }

    fn step(&mut self) {
        match self.any(10) {
            0..4 => self.write(),
            4 if self.disks.len() < 5 => {
                self.next += 1;
                self.disks.insert(self.next, Disk::default());
            }
            5 if self.disks.len() > 1 => {
                let gone = self.some();
                self.disks.remove(&gone);
                self.disks.values_mut().for_each(|disk| disk.copied.retain(|id, _| *id != gone));
                // If no remaining disk holds an event, no quorum rule could recover it, so stop expecting it.
                let left: BTreeSet<u64> = self.disks.values().flat_map(|disk| disk.events.clone()).collect();
                self.acknowledged.retain(|event| left.contains(event));
            }
            _ => self.copy(),
        }
        let voters = self.disks.len();
        for disk in self.disks.values_mut() {
            disk.mark = updated_mark(&disk.mark, voters).unwrap_or(disk.mark);
        }
    }

    fn write(&mut self) {
        self.next += 1;
        let majority = self.disks.len() / 2 + 1;
        let mut missing = self.any(self.disks.len() - majority + 1);
        let ids: Vec<u64> = self.disks.keys().copied().collect();
        for (at, id) in ids.iter().enumerate() {
            let left = ids.len() - at;
            if missing > 0 && (missing == left || self.any(2) == 0) {
                missing -= 1;
            } else {
                self.disks.get_mut(id).unwrap().events.insert(self.next);
            }
        }
        self.acknowledged.insert(self.next);
    }

    fn copy(&mut self) {
        let (to, from) = (self.some(), self.some());
        let voters = self.disks.len();
        let source = self.disks[&from].clone();
        let disk = self.disks.get_mut(&to).unwrap();
        if !is_behind(&disk.mark, voters) {
            return;
        }
        if disk.mark.voters_since == 0 {
            disk.mark.voters_since = u32::try_from(voters).unwrap();
        }
        if from != to {
            disk.events.extend(source.events);
            disk.copied.insert(from, source.mark);
        }
        if is_read_quorum(disk.copied.values(), voters, voters - 1 - disk.copied.len()) {
            disk.mark = complete_mark(disk.mark.voters_since);
            disk.copied.clear();
        }
    }

    /// Returns an acknowledged event that a read could miss, because some set of disks counts as sufficient for a read
    /// although none of them has the event.
    fn lost(&self) -> Option<u64> {
        let disks: Vec<&Disk> = self.disks.values().collect();
        let majority = disks.len() / 2 + 1;
        for chosen in 1_u32..1 << disks.len() {
            let heard: Vec<&Disk> =
                (0..disks.len()).filter(|at| chosen & 1 << at != 0).map(|at| disks[at]).collect();
            let marks = heard.iter().map(|disk| &disk.mark);
            let is_read = heard.len() >= majority
                && (self.counts_everybody || is_read_quorum(marks, disks.len(), disks.len() - heard.len()));
            let lost = |event: &&u64| is_read && !heard.iter().any(|disk| disk.events.contains(event));
            if let Some(lost) = self.acknowledged.iter().find(lost) {
                return Some(*lost);
            }
        }
        None
    }
}

#[test]
fn a_complete_read_has_every_event_despite_membership_changes() {
    for seed in 0..400 {
        let mut simulation = Simulation::new(seed, false);
        for step in 0..120 {
            simulation.step();
            assert_eq!(simulation.lost(), None, "seed {seed}, step {step}");
        }
    }
}

#[test]
fn the_simulation_catches_a_read_that_counts_incomplete_disks() {
    let is_found = |seed| {
        let mut simulation = Simulation::new(seed, true);
        (0..120).any(|_| {
            simulation.step();
            simulation.lost().is_some()
        })
    };
    assert!((0..5).any(is_found));
}
