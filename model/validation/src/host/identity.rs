//! Decides whether a machine may act for the host whose credential it has (docs/design/agents.md).
//!
//! * An agent syncs its counter before it reports it, so only a disk that was rolled back is behind the state.
//! * A machine is a copy only if the host's known machine has answered a challenge that was made after it appeared. A boot
//!   that has ended cannot do that.
//! * A `Hello` may arrive late, so nothing is concluded from one that does not return a current challenge.

use std::time::Duration;

use berth_proto::agent::v1::{IdentityCheck, IdentityClaim};
use berth_state::command::Command;
use berth_types::core::time::Timestamp;
use berth_types::ec2::network::BEHIND_NAT;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::identity::{self, COPY_TIMEOUT, Identity, RefusedCopy};
use berth_types::volume::Rollback;

/// The longest boot id. An agent's has about 50 bytes.
pub const BOOT_ID_BYTES: usize = 128;
/// How long the known machine has to answer. That is enough to restart its agent, or to find another controller.
const ANSWER_TIME: Duration = Duration::from_secs(10);
/// An older challenge proves nothing, because a clock has jumped or the controllers were away.
const CHALLENGE_LIFETIME: Duration = Duration::from_secs(30);
/// Further copies of a host are refused without being listed.
const LISTED_COPIES: usize = 8;
/// After a rollback the counter skips this many values, to get ahead of any that the replaced disk has not reported.
const ROLLBACK_GAP: u64 = 1_000;

#[derive(Debug, Default)]
pub struct Verdict {
    /// What the agent gets in place of a session. `None` admits it.
    pub refusal: Option<IdentityCheck>,
    /// Must be committed first.
    pub command: Option<Command>,
}

/// Judges a `Hello`. The claim of an agent that is too old to make one is empty.
pub fn judge(host: &ContainerInstance, claim: &IdentityClaim, now: Timestamp) -> Verdict {
    let known = &*host.identity;
    let copy = Some(IdentityCheck { is_copy: true, ..IdentityCheck::default() });
    if claim.is_copy {
        return Verdict { refusal: copy, command: list_copy(host, claim, now) };
    }
    let is_older = claim.counter.is_some_and(|counter| counter < known.counter);
    let has_address = !host.has_attribute(BEHIND_NAT)
        && host.address.is_some_and(|address| claim.address.parse() == Ok(address));
    let is_legacy = claim.boot_id.is_empty();
    let is_vacant = !host.connected || (is_legacy && !host.has_agent());
    if !is_older && (!known.excludes(&claim.boot_id) || has_address || is_vacant) {
        return if known.boot_id == claim.boot_id { Verdict::default() } else { admit(host, claim, None) };
    }
    let wait = |challenge| Some(IdentityCheck { challenge, ..IdentityCheck::default() });
    let challenge = if is_legacy { known.challenge } else { claim.challenge };
    let age = now.since(known.challenged_at);
    let is_fresh = age.max(known.challenged_at.since(now)) < CHALLENGE_LIFETIME;
    if challenge <= known.admitted || challenge > known.challenge || !is_fresh {
        let challenge = known.version + 1;
        let challenged = Identity { challenge, challenged_at: now, ..known.clone() };
        return Verdict { refusal: wait(challenge), command: change(host, challenged, None) };
    }
    if known.answered >= challenge {
        return Verdict { refusal: copy, command: None };
    }
    if !is_vacant && age < ANSWER_TIME {
        return Verdict { refusal: wait(challenge), command: None };
    }
    let written_at = Timestamp::from_unix_ms(claim.written_at_ms.min(now.unix_ms()).max(0));
    admit(host, claim, is_older.then_some(Rollback { noticed_at: now, written_at }))
}

/// Returns the command that stores what an agent has said in its session, and the address that its host has now.
pub fn record(host: &ContainerInstance, claim: &IdentityClaim, now: Timestamp) -> Option<Command> {
    if claim.boot_id.is_empty() || host.identity.excludes(&claim.boot_id) {
        return None;
    }
    let mut next = Identity { boot_id: claim.boot_id.clone(), ..Identity::clone(&host.identity) };
    next.counter = next.counter.max(claim.counter.unwrap_or_default());
    next.answered = next.answered.max(claim.challenge.min(next.challenge));
    next.copies.retain(|_, copy| copy.is_running(now));
    if let Some(address) = host.address.filter(|it| !it.is_loopback())
        && let Some(former) = next.address.replace(address).filter(|former| *former != address)
    {
        next.former_address = Some((former, now));
    }
    change(host, next, None)
}

/// Returns what an agent is told in its session.
pub fn check(known: &Identity) -> IdentityCheck {
    let is_open = known.challenge > known.answered.max(known.admitted);
    let gap = if known.replaced_counter == 0 { 0 } else { ROLLBACK_GAP };
    IdentityCheck {
        challenge: if is_open { known.challenge } else { 0 },
        is_copy: false,
        counter_floor: known.counter.max(known.replaced_counter.saturating_add(gap)),
    }
}

fn admit(host: &ContainerInstance, claim: &IdentityClaim, rollback: Option<Rollback>) -> Verdict {
    let mut next = Identity::clone(&host.identity);
    (next.boot_id, next.admitted) = (claim.boot_id.clone(), next.version + 1);
    next.copies.remove(&claim.boot_id);
    // A `Hello` never raises the counter: an earlier process may have written that value without syncing it.
    if let Some(rollback) = rollback {
        next.replaced_counter = next.replaced_counter.max(next.counter);
        (next.counter, next.rolled_back_at) = (claim.counter.unwrap_or_default(), Some(rollback.noticed_at));
    }
    Verdict { refusal: None, command: change(host, next, rollback) }
}

fn list_copy(host: &ContainerInstance, claim: &IdentityClaim, now: Timestamp) -> Option<Command> {
    let (mut next, address) = (Identity::clone(&host.identity), claim.address.parse().ok());
    if next.copies.get(&claim.boot_id).is_some_and(|it| it.is_running(now.plus(COPY_TIMEOUT / 2))) {
        return None;
    }
    next.copies.retain(|boot_id, copy| copy.is_running(now) && *boot_id != claim.boot_id);
    let lead = claim.counter.and_then(|counter| counter.checked_sub(next.replaced_counter));
    let has_replaced_disk = next.replaced_counter > 0 && lead.is_some_and(|lead| lead < ROLLBACK_GAP);
    if next.copies.len() < LISTED_COPIES {
        next.copies.insert(claim.boot_id.clone(), RefusedCopy { address, seen_at: now, has_replaced_disk });
    }
    change(host, next, None)
}

fn change(host: &ContainerInstance, next: Identity, rollback: Option<Rollback>) -> Option<Command> {
    (next != *host.identity).then(|| {
        let identity = Identity { version: next.version + 1, ..next };
        Command::Identity(Box::new(identity::Command { host: host.id, identity, rollback }))
    })
}
