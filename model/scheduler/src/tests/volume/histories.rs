//! Tests of the store as a witness: installations write, crash, are copied and are rebuilt, and each backup keeps its history.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_proto::backup::v1::StartRestoreJobRequest;
use berth_types::backup::history::{History, Split};
use berth_types::backup::register::{OPEN_FOR, Register, Rival, Testimony};
use berth_types::core::time::Timestamp;
use berth_validation::backup::histories::{Written, check_restore, choose_for_rebuild};
use proptest::prelude::*;

const MINUTE: Duration = Duration::from_secs(60);

/// A store, and a clock that advances with each step.
struct Store {
    file: String,
    refused: Option<Rival>,
    backups: Vec<(String, u64, Timestamp)>,
    now: Timestamp,
}

#[derive(Clone)]
struct Installation {
    history: History,
    process: u64,
    /// The backups that its data descends from, which the product does not store.
    own: BTreeSet<String>,
}

/// How far a backup gets.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Reached {
    Commit,
    File,
    Snapshot,
}

impl Store {
    fn new() -> (Self, Installation) {
        let file = "cluster 0000000000000001\n".to_owned();
        let store = Self { file, refused: None, backups: Vec::new(), now: Timestamp::from_unix_ms(1 << 40) };
        (store, Installation { history: History::default().claimed_by(1), process: 2, own: BTreeSet::new() })
    }

    fn testimony(&self) -> Testimony {
        Testimony { register: Register::parse(&self.file), refused: self.refused.clone() }
    }

    fn admits(&self, installation: &Installation) -> bool {
        self.testimony().register.admits(&installation.history)
    }

    /// Returns a number that no other step gets.
    fn step(&mut self) -> u64 {
        self.now = self.now.plus(MINUTE);
        self.now.unix_ms().unsigned_abs().wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    fn boot(&mut self, disk: &Installation) -> Installation {
        Installation { process: self.step(), ..disk.clone() }
    }

    fn back_up(&mut self, installation: &mut Installation, reached: Reached) {
        self.step();
        if !self.admits(installation) {
            let history = installation.history.clone();
            self.refused =
                Some(Rival { history, address: "refused".into(), at: self.now, is_settled: false });
            return;
        }
        let owner = installation.process ^ installation.history.claim();
        let until = installation.history.next_write(owner, self.now);
        installation.history = installation.history.clone().extended(owner, Some(until));
        if reached >= Reached::File {
            self.file =
                self.testimony().register.continued(&installation.history, "owner", self.now).to_text();
        }
        if reached == Reached::Snapshot {
            let id = format!("backup-{}", self.backups.len());
            installation.own.insert(id.clone());
            self.backups.push((id, owner, self.now));
        }
    }

    fn take_over(&mut self, installation: &mut Installation) {
        let claim = self.step();
        if !self.admits(installation) {
            let register = self.testimony().register;
            self.file = register.taken_over(&installation.history, claim, "owner", self.now).to_text();
            installation.history = installation.history.clone().claimed_by(claim);
        }
    }

    fn written(&self) -> Vec<Written<'_>> {
        self.backups.iter().map(|(id, owner, at)| Written { id, owner: Some(*owner), at: *at }).collect()
    }

    fn ids_in(&self, history: &History) -> BTreeSet<String> {
        let backups = self.written().into_iter().filter(|backup| history.has(backup.owner, backup.at));
        backups.map(|backup| backup.id.to_owned()).collect()
    }

    fn rebuild(&mut self, wanted: Option<&str>, limit: Timestamp) -> Result<Installation, String> {
        let testimony = self.testimony();
        let mut backups = self.written();
        backups.retain(|backup| backup.at <= limit);
        let chosen = choose_for_rebuild(&testimony, &backups, wanted, self.now)?.unwrap().clone();
        let history = chosen.descendant(self.step(), limit);
        self.file = Register { owner: history.owner(), ..testimony.register }.to_text();
        Ok(Installation { own: self.ids_in(&history), history, process: self.step() })
    }

    fn question(&self, installation: &Installation, request: &StartRestoreJobRequest) -> Option<String> {
        let checked =
            check_restore(request, &self.written(), &self.testimony(), &installation.history, self.now);
        checked.err().map(|error| error.message)
    }
}

/// Returns a store with `backup-0` of both histories, and `backup-1` of the one that was lost, and the two installations.
fn rolled_back() -> (Store, Installation, Installation) {
    let (mut store, mut lost) = Store::new();
    store.back_up(&mut lost, Reached::Snapshot);
    let snapshot = store.boot(&lost);
    store.back_up(&mut lost, Reached::Snapshot);
    (store, lost, snapshot)
}

proptest! {
    #[test]
    fn each_installation_knows_exactly_its_own_backups(steps in prop::collection::vec((0..7_u8, 0..4_usize), 0..60)) {
        let (mut store, first) = Store::new();
        let mut all = vec![first];
        let mut has_copies = false;
        for (action, index) in steps {
            let index = index % all.len();
            match action {
                0 | 1 => store.back_up(&mut all[index], Reached::Snapshot),
                2 | 3 => {
                    store.back_up(&mut all[index], if action == 2 { Reached::Commit } else { Reached::File });
                    all[index] = store.boot(&all[index]);
                }
                4 => {
                    all.push(store.boot(&all[index]));
                    has_copies = true;
                }
                5 => {
                    store.take_over(&mut all[index]);
                    prop_assert!(store.admits(&all[index]));
                }
                _ => all[index] = store.boot(&all[index]),
            }
            prop_assert!(has_copies || store.testimony().split(&all[0].history, store.now).is_none());
            for installation in &all {
                prop_assert_eq!(&store.ids_in(&installation.history), &installation.own);
                // Whoever may write knows every backup of the history that has the store.
                let current = store.ids_in(&store.testimony().register.history);
                prop_assert!(!store.admits(installation) || current.is_subset(&installation.own));
            }
        }
    }

    #[test]
    fn any_file_is_read_and_written_back_alike(text in "[a-z ]{0,4} [0-9a-g]{0,18}\n?.{0,20}") {
        let register = Register::parse(&text);
        prop_assert_eq!(Register::parse(&register.to_text()).owner, register.owner);
    }
}

#[test]
fn a_process_that_was_rolled_back_with_its_memory_does_not_adopt_the_lost_backups() {
    let (mut store, lost, snapshot) = rolled_back();
    let mut resumed = Installation { process: lost.process, ..snapshot };
    assert!(!store.admits(&resumed));
    store.take_over(&mut resumed);
    store.back_up(&mut resumed, Reached::Snapshot);
    assert_eq!(Vec::from_iter(store.ids_in(&resumed.history)), ["backup-0", "backup-2"]);
}

#[test]
fn a_restore_asks_while_the_split_is_open_unless_its_request_decides() {
    let (mut store, _, mut kept) = rolled_back();
    let newest = StartRestoreJobRequest::default();
    let before_split = StartRestoreJobRequest { at: Some(store.backups[0].2.to_message()), ..newest.clone() };
    let by_id = StartRestoreJobRequest { recovery_point_id: "backup-1".into(), ..newest.clone() };
    assert!(store.question(&kept, &newest).unwrap().contains("the other is backup-1"));
    store.take_over(&mut kept);
    store.back_up(&mut kept, Reached::Snapshot);
    assert!(store.question(&kept, &newest).unwrap().contains("this history is backup-2"));
    assert_eq!([store.question(&kept, &before_split), store.question(&kept, &by_id)], [None, None]);

    let (_, owner, at) = store.backups[0];
    assert!(
        store.testimony().is_in_open_rival(Some(owner), at, store.now),
        "retention keeps what both share"
    );
    store.now = store.now.plus(OPEN_FOR);
    assert!(!store.testimony().is_in_open_rival(Some(owner), at, store.now));
    assert_eq!(store.question(&kept, &newest), None);
}

#[test]
fn the_owner_hears_of_a_refused_copy_while_it_runs_but_not_of_its_own_refusal() {
    let (mut store, owner, mut copy) = rolled_back();
    store.back_up(&mut copy, Reached::Snapshot);
    let split =
        |store: &Store, of: &Installation, later| store.testimony().split(&of.history, store.now.plus(later));
    assert_eq!(split(&store, &owner, MINUTE), Some(Split::Contested { address: "refused".into() }));
    assert_eq!(split(&store, &owner, 5 * MINUTE), None);
    assert_eq!(store.question(&owner, &StartRestoreJobRequest::default()), None);
    store.take_over(&mut copy);
    assert_eq!(split(&store, &copy, Duration::ZERO), None);
}

#[test]
fn a_rebuild_asks_after_a_split_and_can_take_either_history() {
    let (mut store, lost, mut kept) = rolled_back();
    store.take_over(&mut kept);
    store.back_up(&mut kept, Reached::Snapshot);
    let id = store.testimony().register.displaced[0].id();
    for wanted in [None, Some("unknown")] {
        assert!(store.rebuild(wanted, store.now).err().unwrap().contains(&format!("--history {id}")));
    }
    assert_eq!(store.rebuild(Some("current"), store.now).unwrap().own, kept.own);
    assert_eq!(store.rebuild(Some(&id), store.now).unwrap().own, lost.own);
}

#[test]
fn a_rebuild_of_an_earlier_time_is_no_split_but_its_tail_stays_within_reach() {
    let (mut store, former, _) = rolled_back();
    let times = [store.backups[0].2, store.backups[1].2];
    store.rebuild(None, times[0]).unwrap();
    let mut rebuilt = store.rebuild(None, times[0]).unwrap();
    store.back_up(&mut rebuilt, Reached::Snapshot);
    assert_eq!(Vec::from_iter(store.ids_in(&rebuilt.history)), ["backup-0", "backup-2"]);
    assert_eq!(store.testimony().split(&rebuilt.history, store.now), None);
    assert_eq!(store.question(&rebuilt, &StartRestoreJobRequest::default()), None);
    assert!(!store.admits(&former));
    assert!(store.rebuild(None, times[1]).is_err(), "the abandoned history has a newer backup of that time");
    assert_eq!(store.rebuild(None, store.now).unwrap().own, rebuilt.own);
}

#[test]
fn a_history_is_bounded_and_keeps_its_first_writer() {
    let (mut store, mut installation) = Store::new();
    for _ in 0..600 {
        installation = store.boot(&installation);
        store.back_up(&mut installation, Reached::Commit);
    }
    assert_eq!(installation.history.writers.len(), 512);
    assert!(store.admits(&installation) && installation.history.has(None, store.now));
}
