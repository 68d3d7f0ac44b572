//! Copies, rollbacks and new addresses: who is admitted, and what the operator hears.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use berth_proto::agent::v1::IdentityClaim;
use berth_state::backup::view;
use berth_state::command::Command;
use berth_state::fixture::{self, Machine};
use berth_types::backup::{self, history::Split};
use berth_types::core::id::{Ids, InstanceId};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::volume::{self, Action, Kind, Method, Step};
use berth_validation::host::identity::{check, judge, record};

use super::site::{DAY, HOUR, MINUTE, Site};

const SECOND: Duration = Duration::from_secs(1);

/// What an agent does, step by step, so that the power can fail between any two.
#[derive(Clone)]
struct Agent {
    id: InstanceId,
    claim: IdentityClaim,
    /// The counter that survives a power cut, and the one that a restarted agent reads.
    synced: u64,
    cached: u64,
    /// `Identity::admitted` at the start of its session.
    session: Option<u64>,
    report: IdentityClaim,
}

impl Agent {
    /// Returns the agent of a host that has run for a while.
    fn of(state: &mut Machine, id: InstanceId) -> Self {
        let mut agent = Self::new(id);
        let known = agent.host(state).identity.clone();
        if let Some(address) = known.address {
            agent.synced = known.counter;
            agent = agent.boot(&known.boot_id, address.octets()[3]);
        }
        assert!(agent.connect(state, None));
        agent.work(state);
        agent
    }

    fn new(id: InstanceId) -> Self {
        let claim = IdentityClaim::default();
        Self { id, report: claim.clone(), claim, synced: 0, cached: 0, session: None }.boot("first", 1)
    }

    /// Boots a machine from this one's disk.
    fn boot(&self, boot_id: &str, address: u8) -> Self {
        let mut next = Self { cached: self.synced, ..self.clone() };
        (next.claim.boot_id, next.claim.address) =
            (boot_id.into(), Ipv4Addr::new(10, 0, 0, address).to_string());
        next.restart();
        next
    }

    fn restart(&mut self) {
        (self.claim.counter, self.claim.challenge, self.session) = (Some(self.cached), 0, None);
        self.report = IdentityClaim { boot_id: self.claim.boot_id.clone(), ..Default::default() };
    }

    fn host(&self, state: &Machine) -> Arc<ContainerInstance> {
        state.state.instance(self.id).unwrap().clone()
    }

    fn has_session(&self, state: &Machine) -> bool {
        self.session == Some(self.host(state).identity.admitted)
    }

    fn hello(&mut self, state: &mut Machine) {
        let verdict = judge(&self.host(state), &self.claim, state.now);
        verdict.command.into_iter().for_each(|command| drop(state.apply(command).unwrap()));
        let refusal = verdict.refusal.unwrap_or_default();
        (self.claim.challenge, self.claim.is_copy) = (refusal.challenge, refusal.is_copy);
        self.session = verdict.refusal.is_none().then(|| self.host(state).identity.admitted);
        self.report.challenge = 0;
        if self.session.is_some() {
            let host =
                ContainerInstance { address: self.claim.address.parse().ok(), ..(*self.host(state)).clone() };
            state.apply(Command::RegisterInstance(Box::new(host))).unwrap();
        }
    }

    /// Tries for 12 seconds, while `other` runs.
    fn connect(&mut self, state: &mut Machine, mut other: Option<&mut Self>) -> bool {
        (0..12).any(|_| {
            self.hello(state);
            other.iter_mut().for_each(|other| other.work(state));
            state.now = state.now.plus(SECOND);
            self.session.is_some()
        })
    }

    fn write(&mut self, state: &Machine) {
        let check = check(&self.host(state).identity);
        (self.cached, self.report.challenge) = (self.cached.max(check.counter_floor) + 1, check.challenge);
        self.claim.written_at_ms = state.now.unix_ms();
    }

    fn sync(&mut self) {
        (self.synced, self.claim.counter, self.report.counter) =
            (self.cached, Some(self.cached), Some(self.cached));
    }

    fn send(&self, state: &mut Machine) {
        let command = record(&self.host(state), &self.report, state.now).filter(|_| self.has_session(state));
        command.into_iter().for_each(|command| drop(state.apply(command).unwrap()));
    }

    fn work(&mut self, state: &mut Machine) {
        self.write(state);
        self.sync();
        self.send(state);
    }
}

/// Returns a state as an upgrade leaves it: its host has no identity yet.
fn one_host() -> (Machine, InstanceId) {
    let mut state = Machine::new();
    state.must_apply(Command::RaiseLevel(berth_state::level::SUPPORTED));
    state.register(fixture::instance(1, "a", 1, 1));
    (state, InstanceId::new(1))
}

#[test]
fn one_machine_never_looks_like_a_copy_or_an_older_disk() {
    for seed in 0..1_000 {
        let ((mut state, id), mut ids) = (one_host(), Ids::from_seed(seed));
        let mut below = |count: usize| (ids.number() % count as u128) as usize;
        let (mut agent, mut backup) = (Agent::new(id), state.state.clone());
        // Earlier selves of the agent, whose messages may still arrive, and whose replies are lost.
        let mut late = vec![agent.clone()];
        for step in 0..100 {
            match below(16) {
                0 => agent = agent.boot(&step.to_string(), 1),
                1 => agent = agent.boot(&step.to_string(), 2 + below(3) as u8),
                2 => agent.restart(),
                3 => state.now = state.now.plus(SECOND * below(40) as u32),
                4 => drop(state.apply(Command::SetInstanceConnected { id, connected: false })),
                5 => late[below(late.len())].clone().hello(&mut state),
                6 => late[below(late.len())].send(&mut state),
                7 if below(2) == 0 => backup = state.state.clone(),
                // A restore restarts the controllers, which ends all connections.
                7 => {
                    (state.state, agent.session, agent.claim.challenge) = (backup.clone(), None, 0);
                    late.clear();
                }
                _ if !agent.has_session(&state) => agent.hello(&mut state),
                8..=10 => agent.write(&state),
                11..=12 => agent.sync(),
                _ => agent.send(&mut state),
            }
            late.push(agent.clone());
            let known = &agent.host(&state).identity;
            assert!(!agent.claim.is_copy && known.copies.is_empty(), "seed {seed}, step {step}");
            assert_eq!(known.rolled_back_at, None, "seed {seed}, step {step}");
        }
        assert!(agent.connect(&mut state, None), "seed {seed}");
    }
}

#[test]
fn a_reboot_is_admitted_at_once() {
    let (mut state, id) = one_host();
    let mut agent = Agent::of(&mut state, id).boot("second", 1);
    agent.hello(&mut state);
    assert!(agent.has_session(&state));
}

#[test]
fn a_copy_is_refused_even_while_the_original_is_away() {
    // The last two have the original's address, and the memory of the original.
    for (boot_id, address, is_older) in
        [("copy", 2, false), ("copy", 2, true), ("copy", 1, true), ("first", 2, true)]
    {
        let (mut state, id) = one_host();
        let mut original = Agent::of(&mut state, id);
        let mut copy = original.boot(boot_id, address);
        if is_older {
            original.work(&mut state);
        }
        assert!(!copy.connect(&mut state, Some(&mut original)) && original.has_session(&state));
        assert!(original.host(&state).identity.copies.contains_key(boot_id));
        state.must_apply(Command::SetInstanceConnected { id, connected: false });
        assert!(!copy.boot("again", address).connect(&mut state, None));
        assert!(original.boot("second", 3).connect(&mut state, None));
        assert_eq!(original.host(&state).identity.rolled_back_at, None);
    }
}

#[test]
fn an_agent_without_a_counter_is_admitted_only_if_the_host_does_not_answer() {
    let (mut state, id) = one_host();
    let mut original = Agent::of(&mut state, id);
    for is_running in [true, false] {
        let is_admitted = (0..45).any(|_| {
            let mut old = Agent { claim: IdentityClaim::default(), ..Agent::new(id) };
            old.hello(&mut state);
            if is_running {
                original.work(&mut state);
            }
            state.now = state.now.plus(SECOND);
            old.session.is_some()
        });
        assert_ne!(is_admitted, is_running);
    }
}

#[test]
fn an_original_whose_place_a_snapshot_has_taken_is_not_called_a_copy() {
    let mut site = Site::new();
    let mut original = Agent::of(&mut site, InstanceId::new(1));
    let mut snapshot = original.boot("snapshot", 2);
    original.work(&mut site);
    assert!(snapshot.connect(&mut site, None));
    assert!(!original.boot("second", 1).connect(&mut site, Some(&mut snapshot)));
    let found = site.listed().conditions.into_iter().find(|it| it.kind == "host-copied").unwrap();
    assert!(
        found.cause.contains("its original at 10.0.0.1") && found.cure.contains("turn 10.0.0.2 off"),
        "{found:?}"
    );
}

#[test]
fn the_backup_from_before_a_rollback_stays_the_newest_until_a_cure() {
    for cure in [accept, restore] {
        let mut site = Site::new();
        let newest = |site: &Site| view::entries(&site.state).last().unwrap().status.latest.clone();
        let host = InstanceId::new(site.database_host());
        roll_back(&mut site, host);
        let before = newest(&site);
        site.run(MINUTE);
        assert!(
            matches!(&site.chat[..], [it] if it.contains("older than its backup") && it.contains("restore rows")),
            "{:?}",
            site.chat
        );
        site.run(DAY);
        assert_eq!(newest(&site), before);
        cure(&mut site);
        site.run(2 * HOUR);
        assert_ne!(newest(&site), before);
        assert_eq!(site.listed().conditions, []);
    }
}

pub(super) fn boot_copy(site: &mut Site) {
    let mut original = Agent::of(site, InstanceId::new(1));
    assert!(!original.boot("copy", 2).connect(site, Some(&mut original)));
    site.run(MINUTE);
}

pub(super) fn change_address(site: &mut Site) {
    let agent = Agent::of(site, InstanceId::new(1));
    let next_address = agent.host(site).address.unwrap().octets()[3] + 1;
    let mut moved = agent.boot(&format!("after {}", agent.claim.boot_id), next_address);
    assert!(moved.connect(site, None));
    moved.work(site);
    site.run(MINUTE);
}

/// Returns the host to a snapshot from before its volume's newest backup.
pub(super) fn roll_back(site: &mut Site, id: InstanceId) {
    let mut agent = Agent::of(site, id);
    let mut snapshot = agent.boot(&format!("after {}", agent.claim.boot_id), 1);
    site.run(2 * HOUR);
    agent.work(site);
    assert!(snapshot.connect(site, None));
    site.run(MINUTE);
}

/// These conditions end by themselves.
pub(super) fn forget(site: &mut Site) {
    site.run(HOUR);
}

pub(super) fn accept(site: &mut Site) {
    change_volume(site, Action::Accept);
}

fn restore(site: &mut Site) {
    let to = InstanceId::new(site.database_host());
    change_volume(
        site,
        Action::Begin { id: 1, kind: Kind::Restore, from: Some(to), to, method: Method::Archive },
    );
    site.run(SECOND);
    for step in [Step::Copy, Step::Verify("sum".into()), Step::Rebind, Step::Finish(String::new())] {
        change_volume(site, Action::Advance(1, step));
    }
}

fn change_volume(site: &mut Site, action: Action) {
    let command = volume::Command { cluster: "default".into(), names: vec!["rows".into()], action };
    site.commit(Command::Volume(Box::new(command)));
}

pub(super) fn find_other_history(site: &mut Site) {
    let claim = site.state.backup_history().claim();
    compare(site, claim);
}

pub(super) fn take_store_over(site: &mut Site) {
    let claim = site.state.backup_history().claim() + 1;
    site.commit(Command::from(backup::Command::Claim(claim)));
}

fn compare(site: &mut Site, claim: u64) {
    let split = Some(Split::Refused { address: "10.0.0.9:7400".into(), written_at: Some(site.now) });
    site.commit(Command::from(backup::Command::Compare { url: "store".into(), claim, split }));
}

#[test]
fn an_unknown_history_names_the_volumes_and_a_late_report_does_not_undo_its_cure() {
    let mut site = Site::new();
    let claim = site.state.backup_history().claim();
    find_other_history(&mut site);
    let cause = site.listed().conditions.remove(0).cause;
    assert!(cause.contains("written by 10.0.0.9:7400") && cause.ends_with("default/rows"), "{cause}");
    take_store_over(&mut site);
    compare(&mut site, claim);
    assert_eq!(site.listed().conditions, []);
}
